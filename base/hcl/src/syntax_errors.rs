//! Turns the parser's errors into diagnostics with a better location, message and help text.

use hcl_edit::parser;

use crate::diagnostics::{Diagnostic, Diagnostics};
use crate::repeated_keys;
use crate::scan;
use crate::source::{Source, Span};

/// Limit of reported syntax errors per document.
const MAX_SYNTAX_ERRORS: usize = 5;

/// All independent syntax errors of a document that the parser rejected with `first`.
///
/// The parser stops at the first error. To find the next one, the line of the error is blanked, provided that other
/// lines do not depend on it, and the document is parsed again.
pub(crate) fn explain_document(source: &Source, first: &parser::Error) -> Diagnostics {
    if let Some(diagnostic) = yaml(source).or_else(|| explaining_defect(source, first)) {
        return diagnostic.into();
    }
    let diagnostics = Diagnostics::new();
    let mut text = source.text().to_owned();
    let mut error = first.clone();
    let mut last_line = 0;
    for _ in 0..MAX_SYNTAX_ERRORS {
        let diagnostic = explain(source, &error);
        let line = diagnostic.line;
        if line <= last_line {
            break;
        }
        last_line = line;
        diagnostics.push(diagnostic);
        // This line is the header of a block: without it, the lines of its body would all be errors.
        if error.message() == "expected `{`" || !blank_line(&mut text, error.location().offset()) {
            break;
        }
        match repeated_keys::parse_body(&text) {
            Ok(_) => break,
            Err(next) => error = next,
        }
    }
    diagnostics
}

/// The one error of a file for Docker Compose or Kubernetes, whose every line would be a syntax error.
fn yaml(source: &Source) -> Option<Diagnostic> {
    let text = source.text();
    // YAML inside a template comes after a block has begun.
    let head = text.split_inclusive('\n').take_while(|line| !line.trim_end().ends_with('{') && !line.contains("<<"));
    let mut start = 0;
    for line in head {
        if let Some(key) = ["services:", "apiVersion:"].into_iter().find(|key| line.starts_with(key)) {
            let help = "write a `job` with a `group` for each service, and in it a `task` with `driver = \"docker\"`; \
                        `orch job init` writes an example";
            let span = Span::new(start, start + key.len());
            return Some(Diagnostic::error(source, span, "this file is YAML, not HCL").with_help(help));
        }
        start += line.len();
    }
    None
}

/// The syntax error of a single expression.
pub(crate) fn explain_expression(source: &Source, error: &parser::Error) -> Diagnostic {
    explaining_defect(source, error).unwrap_or_else(|| explain(source, error))
}

/// Returns `found`, or the unclosed bracket, string or comment that caused it. Parsers fail far behind it.
pub(crate) fn earliest(source: &Source, found: Diagnostic) -> Diagnostic {
    let place = |diagnostic: &Diagnostic| (diagnostic.line, diagnostic.column);
    let defect = scan::first_defect(source.text()).map(|defect| defect_diagnostic(source, defect));
    defect.filter(|defect| place(defect) <= place(&found)).unwrap_or(found)
}

/// The unclosed or unmatched bracket, string or comment that caused the parser's error, if any.
fn explaining_defect(source: &Source, error: &parser::Error) -> Option<Diagnostic> {
    let defect = scan::first_defect(source.text()).filter(|defect| explains(source, defect, error))?;
    Some(defect_diagnostic(source, defect))
}

/// Whether a defect caused the parser's error.
///
/// The parser reports a defect at the end of the text or, after backtracking, at the start of the statement without a
/// reason.
fn explains(source: &Source, defect: &scan::Defect, error: &parser::Error) -> bool {
    let offset = error.location().offset();
    let rest = source.text().get(offset..).unwrap_or_default();
    defect.span.start <= offset
        || rest.trim().is_empty()
        || error.message() == "unexpected token"
        || source.position(defect.span.start).line == source.position(offset).line
}

fn defect_diagnostic(source: &Source, defect: scan::Defect) -> Diagnostic {
    let mut diagnostic = Diagnostic::error(source, defect.span, defect.message);
    diagnostic.help = defect.help.map(str::to_owned);
    diagnostic
}

/// Replaces a line with spaces. Does nothing and returns false if it opens or closes something that other lines need.
fn blank_line(text: &mut String, offset: usize) -> bool {
    let offset = (0..=offset.min(text.len())).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
    let start = text[..offset].rfind('\n').map_or(0, |at| at + 1);
    let end = text[start..].find('\n').map_or(text.len(), |at| start + at);
    let line = &text[start..end];
    if line.trim().is_empty() || scan::first_defect(line).is_some() {
        return false;
    }
    text.replace_range(start..end, &" ".repeat(end - start));
    true
}

/// Converts an error of the parser into a diagnostic.
fn explain(source: &Source, error: &parser::Error) -> Diagnostic {
    let mut at = error.location().offset();
    // At the end of the text there is nothing to underline: point at the last character.
    let text = source.text();
    if at >= text.len() && !text.is_empty() {
        at = text.len() - 1;
    }
    if error.message().contains("escape sequence") {
        at = text[..at].rfind('\\').unwrap_or(at);
    }
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    let rest = &text[at..];
    let line_start = text[..at].rfind('\n').map_or(0, |i| i + 1);
    let line = text[line_start..].split('\n').next().unwrap_or_default().trim();
    let width = rest.chars().next().map_or(1, char::len_utf8);
    let span = Span::new(at, at + width);
    if repeated_keys::is_repeated_key(error.message()) {
        return Diagnostic::error(source, span, "this key is in the map already")
            .with_help("remove one of the entries");
    }
    if let Some(key) = quoted_key(line) {
        let start = line_start + text[line_start..].find('"').unwrap_or(0);
        let key_span = Span::new(start, start + key.len() + 2);
        let block = enclosing_block(&text[..line_start]).unwrap_or("meta");
        return Diagnostic::error(source, key_span, "a quoted key is not allowed in a block")
            .with_help(format!("use a map instead: `{block} = {{ \"{key}\" = \"x\" }}`"));
    }
    let diagnostic = Diagnostic::error(source, span, describe_error(error.message(), rest));
    match advice(error.message(), line, &text[line_start..at], rest) {
        Some(help) => diagnostic.with_help(help),
        None => diagnostic,
    }
}

/// Rewords the parser's message to describe what was found.
fn describe_error(message: &str, rest: &str) -> String {
    let found = match rest.chars().next() {
        None | Some('\n' | '\r') => "the end of the line".to_owned(),
        Some(c) => format!("`{c}`"),
    };
    if message.contains("nesting depth") {
        return "this is nested deeper than 64 levels".to_owned();
    }
    if message.contains("chained binary operators") {
        return "more than 128 operators are chained here".to_owned();
    }
    if message.contains("redefined attribute") {
        let name: String = rest.chars().take_while(|c| c.is_alphanumeric() || "_-".contains(*c)).collect();
        return format!("`{name}` is set twice in this block");
    }
    if message.contains("escape sequence") {
        return format!("`{}` is not an escape sequence", rest.chars().take(2).collect::<String>());
    }
    if message.starts_with("invalid expression") {
        return format!("a value is expected here, not {found}");
    }
    if message.starts_with("invalid structure") {
        return format!("a name must be followed by `=` and a value, or by `{{`, not by {found}");
    }
    if message == "expected newline or eof" {
        return format!("the line should end here, but {found} follows");
    }
    if message.starts_with("invalid block body") {
        return format!("`}}` is expected here, not {found}");
    }
    if message == "unexpected token" {
        return format!("an attribute or a block is expected here, not {found}");
    }
    match message.rsplit_once("expected ") {
        Some((_, expected)) => format!("{expected} is expected here, not {found}"),
        None => format!("{message} at {found}"),
    }
}

/// The name of the innermost block that is open at the end of `text`.
fn enclosing_block(text: &str) -> Option<&str> {
    let mut closed = 0;
    for (at, c) in text.char_indices().rev() {
        match c {
            '}' => closed += 1,
            '{' if closed > 0 => closed -= 1,
            '{' => return text[..at].lines().next_back()?.split_whitespace().next(),
            _ => {}
        }
    }
    None
}

/// The quoted key of a line such as `"a.b" = "x"`.
fn quoted_key(line: &str) -> Option<&str> {
    let (key, rest) = line.strip_prefix('"')?.split_once('"')?;
    let rest = rest.trim_start();
    (rest.starts_with('=') && !rest.starts_with("==")).then_some(key)
}

/// Help for a syntax error, if its cause can be recognised.
fn advice(message: &str, line: &str, before: &str, rest: &str) -> Option<&'static str> {
    let next = rest.chars().next()?;
    if message == "unexpected token" && line.contains("%{") {
        return Some("each `%{ if }` needs its `%{ endif }`, and each `%{ for }` its `%{ endfor }`");
    }
    if message.contains("object item") {
        return Some("put a comma between the entries of a map");
    }
    if message.contains("escape sequence") {
        return Some("write `\\\\` for a backslash, and `$${` for a literal `${`");
    }
    if message == "expected newline or eof" && next.is_alphabetic() && before.ends_with(|c: char| c.is_ascii_digit()) {
        return Some("put a value with a unit into quotes: \"30s\"");
    }
    if message == "expected `{`" && matches!(next, '\n' | '\r') {
        return Some("write the `{` on the line of the block's name");
    }
    match next {
        '\'' => return Some("strings are written in double quotes"),
        ';' => return Some("remove the `;`: an attribute ends with its line"),
        ':' | '#' | '%' if before.rfind("${") > before.rfind('}') => {
            return Some("orch reads `${…}` itself: for a shell in a task, write `$$${…}`");
        }
        ':' => return Some("attributes are written with `=`"),
        ',' if line.contains('=') && !before.contains('[') => {
            return Some("write each attribute on a line of its own, without a comma");
        }
        _ => {}
    }
    let one_line_block = line.ends_with('}') && line.contains('{');
    if one_line_block && line.matches('{').count() > 1 {
        return Some("a block on one line cannot hold another block; write each on lines of its own");
    }
    if one_line_block && line.matches('=').count() > 1 {
        return Some("a block on one line holds one attribute at most; write each on a line of its own");
    }
    None
}
