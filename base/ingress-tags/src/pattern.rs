//! Regular expressions of rules and middlewares.

use std::borrow::Cow;
use std::hash::{Hash, Hasher};
use std::sync::OnceLock;

use orch_go_syntax::regexp::Checked;
use regex::{Regex, RegexBuilder};

/// Memory that each thread may use to match one pattern faster, in bytes.
const CACHE_BYTES: usize = 256 << 10;

/// Maximum of a pattern's states times the bytes that it searches. The proxy's thread serves no other route meanwhile.
const MAX_STEPS: usize = 8_000_000;
/// Maximum length of a text after replacements.
const MAX_REPLACED: usize = 256 << 10;

/// A text is too long for a pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TooLong;

/// A regular expression that is compiled at its first use. Servers compile only small ones for host names.
#[derive(Debug, Clone)]
pub struct Pattern {
    source: String,
    size: usize,
    compiled: OnceLock<Regex>,
}

impl Pattern {
    pub(crate) fn new(checked: Checked) -> Self {
        Self { source: checked.translated, size: checked.size, compiled: OnceLock::new() }
    }

    /// Roughly the states of its automaton.
    pub(crate) fn size(&self) -> usize {
        self.size
    }

    /// The expression for searching texts with so many bytes together.
    ///
    /// # Errors
    /// The search could take long.
    pub fn for_length(&self, bytes: usize) -> Result<&Regex, TooLong> {
        if bytes.saturating_mul(self.size) > MAX_STEPS { Err(TooLong) } else { Ok(self.regex()) }
    }

    /// Replaces all matches; `$1` in `replacement` is a group. The result is borrowed if nothing matches.
    ///
    /// # Errors
    /// The searches could take long, or the result is too long.
    pub fn replace_all<'t>(&self, text: &'t str, replacement: &str) -> Result<Cow<'t, str>, TooLong> {
        let mut replaced = None;
        let mut copied = 0;
        let mut searched = text.len();
        let groups = replacement.matches('$').count();
        for found in self.for_length(searched)?.captures_iter(text) {
            let Some(whole) = found.get(0) else { continue };
            // Each search may read to the end of the text.
            searched += text.len() - whole.end();
            self.for_length(searched)?;
            let replaced = replaced.get_or_insert_with(String::new);
            replaced.push_str(&text[copied..whole.start()]);
            if replaced.len() + replacement.len() + groups.saturating_mul(whole.len()) > MAX_REPLACED {
                return Err(TooLong);
            }
            found.expand(replacement, replaced);
            copied = whole.end();
        }
        Ok(replaced.map_or(Cow::Borrowed(text), |replaced| Cow::Owned(replaced + &text[copied..])))
    }

    /// The expression for texts that are known to be short.
    pub fn regex(&self) -> &Regex {
        self.compiled.get_or_init(|| {
            let compiled = RegexBuilder::new(&self.source).size_limit(usize::MAX).dfa_size_limit(CACHE_BYTES).build();
            compiled.expect("its syntax and size were checked")
        })
    }
}

impl PartialEq for Pattern {
    fn eq(&self, other: &Self) -> bool {
        self.source == other.source
    }
}

impl Hash for Pattern {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.source.hash(state);
    }
}

#[cfg(test)]
mod tests {
    use crate::limits::Budget;

    use super::*;

    #[test]
    fn replacements_are_limited_in_steps_and_in_their_result() {
        let replace = |pattern: &str, text: &str, replacement: &str| {
            Budget::default().pattern(pattern).unwrap().replace_all(text, replacement).map(Cow::into_owned)
        };
        assert_eq!(replace("(a)b", "/ab/ab/c", "${1}x").as_deref(), Ok("/ax/ax/c"));
        assert_eq!(replace("a.*b|a", &"a".repeat(10_000), "x"), Err(TooLong));
        assert_eq!(replace("a", &"a".repeat(100), &"x".repeat(10_000)), Err(TooLong));
        assert_eq!(replace("a+", &"a".repeat(10_000), &"$0".repeat(100)), Err(TooLong));
    }
}
