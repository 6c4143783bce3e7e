//! Splits valid HCL 2 into tokens. Only spaces and tabs between them are dropped.
//!
//! Text that can become a value as it is written is one token: a string or heredoc, whose sequences HCL 1 does not
//! evaluate, and a reference, which is passed on if its name is unknown.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    /// A name, with all that follows it in a reference.
    Name,
    Number,
    /// An operator or a separator.
    Symbol,
    /// A bracket.
    Open,
    Close,
    /// A string or heredoc.
    Template,
    Comment,
    Newline,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'t> {
    pub(super) kind: TokenKind,
    pub(super) text: &'t str,
    /// Offset in the source.
    start: usize,
}

/// How a template ends.
#[derive(Clone, Copy)]
enum TemplateEnd<'t> {
    Quote,
    Line(&'t str),
}

const LONG_SYMBOLS: [&str; 9] = ["...", "::", "==", "!=", "<=", ">=", "&&", "||", "=>"];

pub(super) fn split(text: &str) -> Vec<Token<'_>> {
    let mut lexer = Lexer { source: text, rest: text, open: Vec::new(), tokens: Vec::new() };
    loop {
        lexer.rest = lexer.rest.trim_start_matches([' ', '\t']);
        let Some(first) = lexer.rest.chars().next() else { return join_references(text, &lexer.tokens) };
        lexer.read(first);
    }
}

fn join_references<'t>(source: &'t str, tokens: &[Token<'t>]) -> Vec<Token<'t>> {
    let mut joined: Vec<Token<'t>> = Vec::new();
    let mut rest = tokens;
    while let [first, after @ ..] = rest {
        let is_keyword = first.text == "in" && joined.last().is_some_and(|last| last.kind == TokenKind::Name);
        let is_root = matches!(first.kind, TokenKind::Name | TokenKind::Number) && !is_keyword;
        let (steps, others) = after.split_at(if is_root { steps_length(after) } else { 0 });
        let last = steps.last().unwrap_or(first);
        joined.push(Token { text: &source[first.start..last.start + last.text.len()], ..*first });
        rest = others;
    }
    joined
}

/// The number of tokens in the steps, such as `.name` and `[0]`, that `tokens` begin with.
fn steps_length(tokens: &[Token<'_>]) -> usize {
    let is_code = |(_, token): &(usize, &Token<'_>)| !matches!(token.kind, TokenKind::Comment | TokenKind::Newline);
    let mut code = tokens.iter().enumerate().filter(is_code);
    let mut length = 0;
    loop {
        let mut depth = 1;
        let last = match code.next().map(|(_, token)| token.text) {
            Some(".") => code.next(),
            Some("[") => code.find(|(_, token)| {
                depth += i32::from(token.kind == TokenKind::Open) - i32::from(token.kind == TokenKind::Close);
                depth == 0
            }),
            Some(_) | None => None,
        };
        let Some((at, _)) = last else { return length };
        length = at + 1;
    }
}

struct Lexer<'t> {
    source: &'t str,
    rest: &'t str,
    /// For each open bracket: if it has begun a sequence, the position of the template's token and its end.
    open: Vec<Option<(usize, TemplateEnd<'t>)>>,
    tokens: Vec<Token<'t>>,
}

impl<'t> Lexer<'t> {
    fn read(&mut self, first: char) {
        let rest = self.rest;
        let line = || rest.lines().next().unwrap_or_default();
        match first {
            '\n' => self.take(TokenKind::Newline, 1),
            '\r' if rest.starts_with("\r\n") => self.take(TokenKind::Newline, 2),
            '#' => self.take(TokenKind::Comment, line().len()),
            '/' if rest.starts_with("//") => self.take(TokenKind::Comment, line().len()),
            '/' if rest.starts_with("/*") => {
                self.take(TokenKind::Comment, rest[2..].find("*/").map_or(rest.len(), |at| at + 4));
            }
            '"' => self.template(1, TemplateEnd::Quote),
            '<' if rest.starts_with("<<") => {
                let end = TemplateEnd::Line(line().trim_start_matches(['<', '-']).trim_end());
                self.template(line().len(), end);
            }
            '{' | '[' | '(' => {
                self.open.push(None);
                self.take(TokenKind::Open, 1);
            }
            '}' | ']' | ')' => match self.open.pop().flatten() {
                Some((first, end)) => {
                    // The template's token replaces the tokens of its sequence.
                    let start = self.tokens[first].start;
                    self.tokens.truncate(first);
                    self.rest = &self.source[start..];
                    self.template(self.rest.len() - rest.len() + 1, end);
                }
                None => self.take(TokenKind::Close, 1),
            },
            '0'..='9' => self.take(TokenKind::Number, number_length(rest.as_bytes())),
            _ if first != '-' && is_in_name(first) => {
                self.take(TokenKind::Name, rest.find(|letter| !is_in_name(letter)).unwrap_or(rest.len()));
            }
            _ => {
                let long = LONG_SYMBOLS.iter().find(|symbol| rest.starts_with(**symbol));
                self.take(TokenKind::Symbol, long.map_or(1, |symbol| symbol.len()));
            }
        }
    }

    fn take(&mut self, kind: TokenKind, length: usize) {
        let (text, rest) = self.rest.split_at(length);
        self.tokens.push(Token { kind, text, start: self.source.len() - self.rest.len() });
        self.rest = rest;
    }

    /// Takes the text of a template up to its end or into its next sequence, which is not before `at`.
    fn template(&mut self, mut at: usize, end: TemplateEnd<'t>) {
        let rest = self.rest;
        let kind = TokenKind::Template;
        loop {
            at += match (&rest.as_bytes()[at..], end) {
                ([], _) => return self.take(kind, at),
                ([b'"', ..], TemplateEnd::Quote) => return self.take(kind, at + 1),
                ([b'\\', _, ..], TemplateEnd::Quote) => 2,
                ([b'\n', ..], TemplateEnd::Line(marker)) => match rest[at + 1..].lines().next() {
                    Some(line) if line.trim() == marker => return self.take(kind, at + 1 + line.len()),
                    Some(_) | None => 1,
                },
                ([b'$', b'$', b'{', ..] | [b'%', b'%', b'{', ..], _) => 3,
                ([b'$' | b'%', b'{', ..], _) => {
                    self.open.push(Some((self.tokens.len(), end)));
                    return self.take(kind, at + 2);
                }
                _ => 1,
            };
        }
    }
}

fn is_in_name(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-') || !letter.is_ascii()
}

fn number_length(text: &[u8]) -> usize {
    let mut length = 0;
    loop {
        length += match text[length..] {
            [b'0'..=b'9', ..] | [b'.' | b'e' | b'E', b'0'..=b'9', ..] => 1,
            [b'e' | b'E', b'+' | b'-', b'0'..=b'9', ..] => 2,
            _ => return length,
        };
    }
}
