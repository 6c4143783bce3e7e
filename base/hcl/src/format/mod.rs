//! The canonical layout of HCL 2. It changes spaces between tokens, and never a line break or a value.

mod tokens;

use tokens::{Token, TokenKind};

use crate::diagnostics::Diagnostics;
use crate::source::Source;
use crate::syntax::{parse, parse_hcl1};

/// Indents by two spaces, and aligns the `=` and the comments of adjacent lines. JSON stays as it is, and so does a
/// text that is only valid as HCL 1.
///
/// # Errors
///
/// If the text has syntax errors.
pub fn format(source: &Source) -> Result<String, Diagnostics> {
    if let Err(errors) = parse(source.clone()) {
        return parse_hcl1(source.clone()).map(|_| source.text().to_owned()).map_err(|_| errors);
    }
    if source.text().trim_start().starts_with('{') {
        return Ok(source.text().to_owned());
    }
    Ok(lay_out(source.text()))
}

/// Formats a text that is valid HCL 2.
pub(crate) fn lay_out(text: &str) -> String {
    let tokens = tokens::split(text);
    let mut nesting = Nesting::default();
    let rows = tokens.split_inclusive(|token| token.kind == TokenKind::Newline);
    let mut lines: Vec<Line<'_>> = rows.map(|tokens| Line::new(tokens, &mut nesting)).collect();
    for column in [ASSIGNMENT, COMMENT] {
        align(&mut lines, column);
    }
    lines.iter().flat_map(|line| [line.text.as_str(), line.end]).collect()
}

const ASSIGNMENT: usize = 0;
const COMMENT: usize = 1;

/// Lines are not aligned with one that is wider than this, so that the padding does not grow with the product of two sizes.
const MAX_ALIGNED_WIDTH: usize = 200;

struct Line<'t> {
    text: String,
    /// The parts that `align` has yet to append to `text`; empty where the line has none.
    columns: [String; 2],
    end: &'t str,
}

impl<'t> Line<'t> {
    fn new(tokens: &[Token<'t>], nesting: &mut Nesting) -> Self {
        let (tokens, end) = match tokens {
            [others @ .., Token { kind: TokenKind::Newline, text, .. }] => (others, *text),
            all => (all, ""),
        };
        let (tokens, comment) = match tokens {
            [others @ .., Token { kind: TokenKind::Comment, text, .. }] if !others.is_empty() => (others, *text),
            all => (all, ""),
        };
        // A value that goes on in the next line is not aligned.
        let equals = tokens.iter().position(|token| token.kind == TokenKind::Symbol && token.text == "=");
        let equals = equals.filter(|at| *at > 0 && opened_by(&tokens[*at..]) == 0);
        let (name, value) = tokens.split_at(equals.unwrap_or(tokens.len()));
        let level = if tokens.is_empty() { 0 } else { nesting.level_of(opened_by(tokens)) };
        Self { text: "  ".repeat(level) + &join(name), columns: [join(value), comment.to_owned()], end }
    }
}

/// For each open bracket, the level of the lines inside it. Brackets that open in one line share a level.
#[derive(Default)]
struct Nesting(Vec<usize>);

impl Nesting {
    /// The level of the next line, which opens so many more brackets than it closes.
    fn level_of(&mut self, opened: isize) -> usize {
        let count = self.0.len().saturating_add_signed(opened);
        self.0.truncate(count);
        let level = self.0.last().copied().unwrap_or(0);
        self.0.resize(count, level + 1);
        level
    }
}

fn opened_by(tokens: &[Token<'_>]) -> isize {
    tokens
        .iter()
        .map(|token| isize::from(token.kind == TokenKind::Open) - isize::from(token.kind == TokenKind::Close))
        .sum()
}

fn align(lines: &mut [Line<'_>], column: usize) {
    for run in lines.split_mut(|line| line.columns[column].is_empty()) {
        let widths = run.iter().map(|line| line.text.chars().count());
        let width = widths.filter(|width| *width <= MAX_ALIGNED_WIDTH).max().unwrap_or(0);
        for line in run {
            line.text += &" ".repeat(width.saturating_sub(line.text.chars().count()) + 1);
            line.text += &line.columns[column];
        }
    }
}

fn join(tokens: &[Token<'_>]) -> String {
    let spaced = |(at, token): (usize, &Token<'_>)| if has_space(&tokens[..at], *token) { " " } else { "" };
    tokens.iter().enumerate().flat_map(|(at, token)| [spaced((at, token)), token.text]).collect()
}

/// Whether a space stands between `next` and the tokens before it in its line.
fn has_space(before: &[Token<'_>], next: Token<'_>) -> bool {
    use TokenKind::{Close, Name, Number, Open, Symbol};

    let [earlier @ .., last] = before else { return false };
    let earlier = earlier.last().map(|token| token.kind);
    match ((last.kind, last.text), (next.kind, next.text)) {
        (_, (Symbol, "." | "::" | "," | "...")) => false,
        ((Symbol, "." | "::" | "!"), _) | ((Name, _), (Open, "(")) | ((Open, "{"), (Close, "}")) => false,
        // The keyword of a `for`, which is no value to index.
        ((Name, "in"), (Open, "[")) => earlier == Some(Name),
        ((Name | Number | Close, _), (Open, "[")) => false,
        // A sign, unless it follows a value.
        ((Symbol, "-"), _) => !matches!(earlier, None | Some(Open | Symbol)),
        ((Symbol, ",") | (Open, "{"), _) | (_, (Close, "}")) => true,
        ((Open, _), _) | (_, (Close, _)) => false,
        _ => true,
    }
}
