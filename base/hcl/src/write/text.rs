//! Strings as literals. Values mean the same in HCL 1, in which files other than jobs are read.

/// Markers of heredocs, in the order of preference.
const MARKERS: [&str; 3] = ["EOT", "EOF", "END_OF_TEXT"];

/// Whether `name` can be that of an attribute or block. HCL allows more letters, on which parsers disagree.
pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|letter: char| letter.is_ascii_alphabetic() || letter == '_')
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || matches!(letter, '_' | '-'))
}

/// Whether `name` is an identifier that is no keyword at the start of an expression.
pub(super) fn is_plain_name(name: &str) -> bool {
    // Some parsers take `for-each` for the keyword, too.
    is_identifier(name) && !matches!(name.split('-').next(), Some("for" | "true" | "false" | "null"))
}

/// A label, or the key of a map, in quotes.
pub(super) fn name(name: &str) -> String {
    format!("\"{}\"", with_backslashes(name).replace("${", "$${").replace("%{", "%%{"))
}

/// A value in quotes.
pub(super) fn quoted(text: &str) -> String {
    // After `${`, even if it is escaped, HCL 1 ignores backslashes and quotes up to the matching brace.
    let can_escape = |after: &str| in_braces(after).is_some();
    format!("\"{}\"", without_sequences(&with_backslashes(text), can_escape))
}

/// A value as a heredoc that begins in a line at `depth`; `None` if no heredoc has exactly this text.
pub(super) fn heredoc(text: &str, depth: usize) -> Option<String> {
    let is_blank = |line: &str| line.trim().is_empty();
    let has_invisible = text.contains(|letter: char| is_invisible(letter) && !matches!(letter, '\n' | '\t'));
    if !text.ends_with('\n') || is_blank(text) || has_invisible {
        return None;
    }
    let marker = MARKERS.iter().find(|marker| !text.lines().any(|line| line.trim_start().starts_with(**marker)))?;
    let escaped = without_sequences(text, |_| true);
    // `<<-` also removes the indentation that the text itself has in all lines. And only HCL 1 shortens blank lines.
    let has_unindented_line = text.lines().any(|line| line.starts_with(|letter: char| !letter.is_whitespace()));
    if !has_unindented_line || text.lines().any(|line| !line.is_empty() && is_blank(line)) {
        return Some(format!("<<{marker}\n{escaped}{marker}"));
    }
    let indent = "  ".repeat(depth);
    let indented = |line: &str| if line.is_empty() { "\n".to_owned() } else { format!("{indent}  {line}\n") };
    Some(format!("<<-{marker}\n{}{indent}{marker}", escaped.lines().map(indented).collect::<String>()))
}

fn is_invisible(letter: char) -> bool {
    letter.is_control() || (letter.is_whitespace() && letter != ' ')
}

fn with_backslashes(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for letter in text.chars() {
        match letter {
            '"' | '\\' => escaped.extend(['\\', letter]),
            '\n' => escaped += "\\n",
            '\r' => escaped += "\\r",
            '\t' => escaped += "\\t",
            _ if is_invisible(letter) => escaped += &format!("\\u{:04x}", u32::from(letter)),
            _ => escaped.push(letter),
        }
    }
    escaped
}

/// Keeps `${` and `%{` from beginning an interpolation or a directive.
///
/// `can_escape` gets the text after a `${`, and tells whether `$${` will do.
fn without_sequences(text: &str, can_escape: fn(&str) -> bool) -> String {
    let text = text.replace("%{", "%%{");
    let mut escaped = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some((before, after)) = rest.split_once("${") {
        escaped += before;
        // After a dollar, the reference would be read as an escape, and lose that dollar.
        if !before.ends_with('$') && in_braces(after).is_some_and(is_kept_reference) {
            escaped += "${";
        } else if can_escape(after) {
            escaped += "$${";
        } else {
            let dollars = escaped.split_off(escaped.trim_end_matches('$').len());
            escaped += &format!("${{\"{dollars}$\"}}{{");
        }
        rest = after;
    }
    escaped + rest
}

/// The text up to the closing brace, unless it has another brace or a backslash.
fn in_braces(after: &str) -> Option<&str> {
    let (inside, rest) = after.split_at(after.find(['{', '}', '\\'])?);
    rest.starts_with('}').then_some(inside)
}

/// Whether the evaluation leaves `${reference}` as it is, for a node to interpolate.
fn is_kept_reference(reference: &str) -> bool {
    !matches!(reference.split('.').next(), Some("var" | "local")) && reference.split('.').all(is_plain_name)
}
