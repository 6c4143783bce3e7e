//! Finds YAML whose brackets are nested too deeply, before the parser sees it.
//!
//! For each token, the parser looks at all open brackets, and it checks their number only at the end. So a megabyte of `[`
//! would take it ten minutes.

/// The parser refuses deeper documents.
const MAX_DEPTH: usize = 128;
/// Limit on the open brackets beyond [`MAX_DEPTH`], summed over all characters: about a tenth of a second.
const MAX_WORK: usize = 100_000_000;

/// The kind of token that a character between brackets belongs to.
#[derive(Debug, Clone, Copy)]
enum Token {
    /// The space between tokens.
    None,
    Plain,
    SingleQuoted,
    DoubleQuoted,
    Escape,
    Comment,
    Tag,
    Anchor,
}

impl Token {
    const ALL: [Self; 8] = [
        Self::None,
        Self::Plain,
        Self::SingleQuoted,
        Self::DoubleQuoted,
        Self::Escape,
        Self::Comment,
        Self::Tag,
        Self::Anchor,
    ];

    /// The tokens that may be open after `letter`: more than one where that depends on further text.
    fn after(self, letter: char, follows_space: bool) -> &'static [Self] {
        match (self, letter) {
            (Self::SingleQuoted, '\'') | (Self::DoubleQuoted, '"') => &[Self::None],
            (Self::SingleQuoted, _) => &[Self::SingleQuoted],
            (Self::DoubleQuoted, '\\') => &[Self::Escape],
            (Self::DoubleQuoted | Self::Escape, _) => &[Self::DoubleQuoted],
            (Self::Comment, _) if is_line_break(letter) => &[Self::None],
            (Self::Comment, _) => &[Self::Comment],
            (Self::Tag, _) if is_space(letter) => &[Self::None],
            (Self::Tag, ',' | '[' | ']') => &[Self::Tag, Self::None],
            (Self::Tag, _) => &[Self::Tag],
            (_, ',' | '[' | ']' | '{' | '}') => &[Self::None],
            (Self::Plain, '#') if follows_space => &[Self::Comment],
            (Self::Plain, ':' | '?') | (Self::None, '\u{feff}') => &[Self::Plain, Self::None],
            (Self::Plain, _) => &[Self::Plain],
            (Self::Anchor, 'a'..='z' | 'A'..='Z' | '0'..='9' | '_' | '-') | (_, '&' | '*') => &[Self::Anchor],
            (_, '\'') => &[Self::SingleQuoted],
            (_, '"') => &[Self::DoubleQuoted],
            (_, '#') => &[Self::Comment],
            (_, '!') => &[Self::Tag],
            (_, _) if is_space(letter) || matches!(letter, ':' | '?') => &[Self::None],
            (_, _) => &[Self::Plain],
        }
    }
}

const fn is_line_break(letter: char) -> bool {
    matches!(letter, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}')
}

const fn is_space(letter: char) -> bool {
    matches!(letter, ' ' | '\t') || is_line_break(letter)
}

/// Whether the parser could take long to find out that `text` is nested too deeply.
///
/// Only the parser knows whether a bracket in an indented block begins a list or is text. So each bracket is assumed to
/// begin a list, and of the readings that are in the same kind of token, the deepest is followed.
pub(crate) fn are_too_deep(text: &str) -> bool {
    let opened = text.bytes().filter(|byte| matches!(byte, b'[' | b'{')).count();
    if opened.saturating_sub(MAX_DEPTH).saturating_mul(text.len()) <= MAX_WORK {
        return false;
    }
    let mut depths = [0_usize; Token::ALL.len()];
    let mut work = 0;
    let mut follows_space = false;
    for letter in text.chars() {
        let mut next = [0; Token::ALL.len()];
        next[Token::None as usize] = usize::from(matches!(letter, '[' | '{'));
        for (token, depth) in Token::ALL.into_iter().zip(depths).filter(|(_, depth)| *depth > 0) {
            for after in token.after(letter, follows_space) {
                let depth = match (after, letter) {
                    (Token::None, '[' | '{') => depth + 1,
                    (Token::None, ']' | '}') => depth - 1,
                    (_, _) => depth,
                };
                next[*after as usize] = next[*after as usize].max(depth);
            }
        }
        (depths, follows_space) = (next, is_space(letter));
        work += depths.into_iter().max().unwrap_or(0).saturating_sub(MAX_DEPTH);
        if work > MAX_WORK {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brackets_in_strings_comments_and_tags_close_nothing() {
        for level in ["[", "{a: ", r#"["]","#, r#"["\"]","#, "[']',", "[a', ']',", "[a #]\n,", "[!<]> ", "[&a ']',"] {
            // The parser agrees that they stay open.
            let small = format!("{}{}", level.repeat(200), if level.starts_with('[') { "]" } else { "}" }.repeat(200));
            assert!(crate::yaml(&small, usize::MAX).unwrap_err().to_string().contains("recursion limit"), "{level}");
            assert!(are_too_deep(&format!("it's: {}", level.repeat(20_000))), "{level}");
        }
    }

    #[test]
    fn large_documents_with_many_brackets_pass() {
        for line in [r#"- {"a": ["[x]", "it's"], b: c#d}"#, "- echo \"${A[1]}\" # [", "- [a, 'b''c', !t d]"] {
            let count = if line.ends_with('[') { 1000 } else { 5000 };
            assert!(!are_too_deep(&format!("{line}\n").repeat(count)), "{line}");
        }
    }
}
