//! Syntax of names and paths.

/// Whether `text` is 1 to 128 letters, digits, `-` and `_`.
pub(super) fn is_identifier(text: &str) -> bool {
    is_word(text) || (text.contains('-') && is_word(&text.replace('-', "_")))
}

/// The error for a name that [`is_identifier`] refuses.
pub(super) fn invalid_name(name: &str) -> String {
    format!("{name:?} is not a valid name: use up to 128 letters, digits, - and _")
}

/// Whether `text` is 1 to 128 letters, digits and `_`.
pub(super) fn is_word(text: &str) -> bool {
    (1..=128).contains(&text.len()) && text.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_')
}

/// Whether the text has `${…}`, which the client replaces before the task starts.
pub(super) fn is_interpolated(text: &str) -> bool {
    text.contains("${")
}

/// `text` with each `${…}` replaced by a letter, so that the rest can be checked.
pub(super) fn without_interpolation(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, tail)) = rest.split_once("${") {
        out.push_str(before);
        match tail.split_once('}') {
            Some((_, after)) => {
                out.push('x');
                rest = after;
            }
            None => {
                rest = "";
                out.push_str("${");
                out.push_str(tail);
            }
        }
    }
    out.push_str(rest);
    out
}

/// Whether a relative path leaves its base directory.
///
/// A part with `${…}` counts as one name: the client checks the path again after replacing it.
pub(super) fn escapes(path: &str) -> bool {
    climbs(path, 0)
}

/// Whether a path relative to the task's directory leaves the allocation directory, which is its parent.
pub(super) fn escapes_allocation(path: &str) -> bool {
    climbs(path, 1)
}

/// Whether a path leaves the root when it starts `depth` levels below.
fn climbs(path: &str, mut depth: i32) -> bool {
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => depth -= 1,
            _ => depth += 1,
        }
        if depth < 0 {
            return true;
        }
    }
    false
}

/// Splits a path relative to the task's directory into the subdirectory of the allocation directory that it is in (`.`
/// for the task's own) and the next part.
pub(super) fn place_in_allocation(path: &str) -> (&str, &str) {
    let mut parts = vec!["."];
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let mut parts = parts.into_iter();
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

/// The path without empty parts, `.` and `..`, to compare it with others.
pub(super) fn cleaned(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::naming::is_dns_label;

    #[test]
    fn paths_that_leave_their_directory_are_recognised() {
        for (path, expected) in [("../../x", true), ("a/../../x", true), ("local/../x", false), ("/abs/x", false)] {
            assert_eq!(escapes(path), expected, "{path}");
        }
        for (path, expected) in
            [("../alloc/x", false), ("local/../../alloc/x", false), ("../../x", true), ("../a/../../x", true)]
        {
            assert_eq!(escapes_allocation(path), expected, "{path}");
        }
        assert_eq!(cleaned("./local//a/../b"), "local/b");
        for (path, expected) in [
            ("/local//x", (".", "local")),
            ("../alloc/data", ("alloc", "data")),
            ("private/../../db/./private/x", ("db", "private")),
            ("..", ("", "")),
        ] {
            assert_eq!(place_in_allocation(path), expected, "{path}");
        }
    }

    #[test]
    fn interpolated_parts_of_names_are_not_checked() {
        assert!(is_dns_label(&without_interpolation("web-${NOMAD_ALLOC_INDEX}")));
        assert!(!is_dns_label(&without_interpolation("web_${x}")));
    }
}
