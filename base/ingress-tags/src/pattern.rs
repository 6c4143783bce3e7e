//! Regular expressions of rules and middlewares.

use std::hash::{Hash, Hasher};
use std::sync::OnceLock;

use orch_go_syntax::regexp::Checked;
use regex::{Regex, RegexBuilder};

/// Memory that each thread may use to match one pattern faster, in bytes.
const CACHE_BYTES: usize = 256 << 10;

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
