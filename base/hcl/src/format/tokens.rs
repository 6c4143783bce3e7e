//! Splits valid HCL 2 into tokens. Only spaces and tabs between them are dropped.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TokenKind {
    Name,
    Number,
    /// An operator or a separator.
    Symbol,
    /// A bracket, or the start of `${..}` or `%{..}`.
    Open,
    /// A bracket.
    Close,
    /// The end of `${..}` or `%{..}`.
    CloseSequence,
    /// A string or heredoc, up to its end or its first sequence.
    TemplateStart,
    /// The text after a sequence, which may be empty.
    TemplateRest,
    Comment,
    Newline,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'t> {
    pub(super) kind: TokenKind,
    pub(super) text: &'t str,
}

/// How a template ends.
#[derive(Clone, Copy)]
enum TemplateEnd<'t> {
    Quote,
    Line(&'t str),
}

const LONG_SYMBOLS: [&str; 9] = ["...", "::", "==", "!=", "<=", ">=", "&&", "||", "=>"];

pub(super) fn split(text: &str) -> Vec<Token<'_>> {
    let mut lexer = Lexer { rest: text, open: Vec::new(), tokens: Vec::new() };
    loop {
        lexer.rest = lexer.rest.trim_start_matches([' ', '\t']);
        let Some(first) = lexer.rest.chars().next() else { return lexer.tokens };
        lexer.read(first);
    }
}

struct Lexer<'t> {
    rest: &'t str,
    /// For each open bracket: the template that goes on after it, if it has begun a sequence.
    open: Vec<Option<TemplateEnd<'t>>>,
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
            '"' => self.template(TokenKind::TemplateStart, 1, TemplateEnd::Quote),
            '<' if rest.starts_with("<<") => {
                let end = TemplateEnd::Line(line().trim_start_matches(['<', '-']).trim_end());
                self.template(TokenKind::TemplateStart, line().len(), end);
            }
            '{' | '[' | '(' => {
                self.open.push(None);
                self.take(TokenKind::Open, 1);
            }
            '}' | ']' | ')' | '~' => match self.open.pop().flatten() {
                Some(end) => {
                    self.take(TokenKind::CloseSequence, 1 + usize::from(rest.starts_with("~}")));
                    self.template(TokenKind::TemplateRest, 0, end);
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
        self.tokens.push(Token { kind, text });
        self.rest = rest;
    }

    /// Takes the text of a template up to its end or its next sequence, which is not before `at`.
    fn template(&mut self, kind: TokenKind, mut at: usize, end: TemplateEnd<'t>) {
        let rest = self.rest;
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
                ([b'$' | b'%', b'{', inner @ ..], _) => {
                    self.take(kind, at);
                    self.open.push(Some(end));
                    return self.take(TokenKind::Open, 2 + usize::from(inner.starts_with(b"~")));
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
