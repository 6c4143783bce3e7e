//! Upper and lower case as in Go, where each character stays one character.

fn upper_char(c: char) -> char {
    let mut upper = c.to_uppercase();
    if upper.len() == 1 { upper.next().unwrap_or(c) } else { c }
}

fn lower_char(c: char) -> char {
    c.to_lowercase().next().unwrap_or(c)
}

pub(super) fn upper(s: &str) -> String {
    s.chars().map(upper_char).collect()
}

pub(super) fn lower(s: &str) -> String {
    s.chars().map(lower_char).collect()
}

pub(super) fn swapped(s: &str) -> String {
    s.chars().map(|c| if c.is_uppercase() { lower_char(c) } else { upper_char(c) }).collect()
}

/// Applies `change` to the first character of each word. `separates` recognises the characters between words.
fn change_initials(s: &str, separates: fn(char) -> bool, change: fn(char) -> char) -> String {
    let before = std::iter::once(' ').chain(s.chars());
    s.chars().zip(before).map(|(c, before)| if separates(before) { change(c) } else { c }).collect()
}

/// Sprig's `title`: `O'Neil 1st`.
pub(super) fn initials_upper(s: &str) -> String {
    change_initials(s, |c| !c.is_alphanumeric() && c != '_', upper_char)
}

/// Sprig's `untitle`.
pub(super) fn initials_lower(s: &str) -> String {
    change_initials(s, char::is_whitespace, lower_char)
}

/// consul-template's `toTitle`, which capitalises the first letter of each word: `O'neil 1St`.
pub(super) fn title(s: &str) -> String {
    let mut has_letter = false;
    let change = |c: char| {
        let changed = if has_letter { c } else { upper_char(c) };
        has_letter = c.is_alphabetic() || (has_letter && (c.is_numeric() || matches!(c, '_' | '\'' | '.' | ':')));
        changed
    };
    s.chars().map(change).collect()
}

fn is_connector(c: char) -> bool {
    matches!(c, '-' | '_') || c.is_whitespace()
}

/// Lower case with `separator` between words: `HTTPServer2nd` becomes `http_server_2nd`.
pub(super) fn separated(s: &str, separator: char) -> String {
    let mut out = String::new();
    let mut before = ' ';
    for (at, c) in s.char_indices() {
        let mut after = s[at + c.len_utf8()..].chars();
        let starts_word = if c.is_uppercase() {
            !before.is_uppercase() || after.next().is_some_and(char::is_lowercase)
        } else {
            c.is_numeric() && !before.is_numeric() && after.find(|c| !c.is_numeric()).is_some_and(char::is_lowercase)
        };
        if starts_word && before.is_alphanumeric() {
            out.push(separator);
        }
        out.push(if is_connector(c) { separator } else { lower_char(c) });
        before = c;
    }
    out
}

/// Joins capitalised words: `http_server` becomes `HttpServer`. Only one connector between two words is dropped.
pub(super) fn camel(s: &str) -> String {
    let mut out = String::new();
    let mut has_word = false;
    for part in s.split_inclusive(is_connector) {
        let word = part.trim_end_matches(is_connector);
        let mut letters = word.chars();
        if let Some(first) = letters.next() {
            if std::mem::replace(&mut has_word, true) {
                out.pop();
            }
            out.push(upper_char(first));
            let is_acronym = !word.contains(char::is_lowercase);
            out.extend(letters.map(|c| if is_acronym { lower_char(c) } else { c }));
        }
        out.push_str(&part[word.len()..]);
    }
    out
}
