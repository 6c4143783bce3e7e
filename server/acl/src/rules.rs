//! Rules for names: exact ones, and globs with `*`.

use std::collections::HashMap;

use crate::capability::{Capability, CapabilitySet};

/// Capabilities by name. An exact name takes precedence over globs; of several globs, the closest counts.
#[derive(Debug, Clone)]
pub(crate) struct Rules<C: Capability> {
    exact: HashMap<Box<str>, CapabilitySet<C>>,
    /// By their text, so that the result does not depend on the order of policies.
    globs: Vec<(Glob, CapabilitySet<C>)>,
}

impl<C: Capability> Default for Rules<C> {
    fn default() -> Self {
        Self { exact: HashMap::new(), globs: Vec::new() }
    }
}

impl<C: Capability> Rules<C> {
    /// Adds a rule. Capabilities of rules for the same name are united.
    pub(crate) fn add(&mut self, name: &str, capabilities: CapabilitySet<C>) {
        if !name.contains('*') {
            return self.exact.entry(name.into()).or_default().merge(capabilities);
        }
        match self.globs.binary_search_by(|(glob, _)| glob.text.as_ref().cmp(name)) {
            Ok(at) => self.globs[at].1.merge(capabilities),
            Err(at) => self.globs.insert(at, (Glob::new(name), capabilities)),
        }
    }

    /// The capabilities of a rule for exactly this name.
    pub(crate) fn exact(&self, name: &str) -> Option<CapabilitySet<C>> {
        self.exact.get(name).copied()
    }

    /// The capabilities of the closest glob that matches `name`.
    pub(crate) fn closest(&self, name: &str) -> Option<CapabilitySet<C>> {
        let matching = self.globs.iter().filter(|(glob, _)| glob.matches(name));
        matching.min_by_key(|(glob, _)| glob.distance(name)).map(|(_, capabilities)| *capabilities)
    }

    /// The capabilities for `name`.
    pub(crate) fn of(&self, name: &str) -> CapabilitySet<C> {
        self.exact(name).or_else(|| self.closest(name)).unwrap_or_default()
    }

    /// All rules.
    pub(crate) fn all(&self) -> impl Iterator<Item = CapabilitySet<C>> {
        self.exact.values().copied().chain(self.globs.iter().map(|(_, capabilities)| *capabilities))
    }
}

/// A pattern in which each `*` stands for any text.
#[derive(Debug, Clone)]
pub struct Glob {
    text: Box<str>,
    stars: usize,
    /// Length of the text before the first star.
    prefix: usize,
    /// Length of the text behind the last star.
    suffix: usize,
}

impl Glob {
    pub fn new(text: &str) -> Self {
        let prefix = text.find('*').unwrap_or(text.len());
        let suffix = text.rfind('*').map_or(0, |last| text.len() - last - 1);
        Self { text: text.into(), stars: text.matches('*').count(), prefix, suffix }
    }

    /// Number of characters of `name` that the stars stand for.
    fn distance(&self, name: &str) -> usize {
        (name.len() + self.stars).saturating_sub(self.text.len())
    }

    /// Whether `name` has the form of the pattern.
    pub fn matches(&self, name: &str) -> bool {
        let pattern = self.text.as_bytes();
        let name = name.as_bytes();
        // Most globs differ here already, and most have one star.
        let fits = name.len() >= self.prefix + self.suffix
            && name.starts_with(&pattern[..self.prefix])
            && name.ends_with(&pattern[pattern.len() - self.suffix..]);
        if !fits || self.stars == 1 {
            return fits;
        }
        let mut at = 0;
        let mut read = 0;
        // Where to resume after a mismatch: behind the last star, which then stands for one more character.
        let mut resume = None;
        while read < name.len() {
            if pattern.get(at) == Some(&b'*') {
                at += 1;
                resume = Some((at, read));
            } else if pattern.get(at) == Some(&name[read]) {
                at += 1;
                read += 1;
            } else if let Some((behind_star, tried)) = resume {
                at = behind_star;
                read = tried + 1;
                resume = Some((behind_star, read));
            } else {
                return false;
            }
        }
        pattern[at..].iter().all(|byte| *byte == b'*')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_star_stands_for_any_text_at_any_place() {
        for (glob, yes, no) in [
            ("*", vec!["", "a"], vec![]),
            ("a*", vec!["a", "ab"], vec!["", "ba"]),
            ("*a", vec!["a", "aba"], vec!["ab"]),
            ("a*b*c", vec!["abc", "abbc", "axbxbc"], vec!["ab", "acb", "abcd"]),
            ("**a**", vec!["a", "bab"], vec!["b"]),
        ] {
            let glob = Glob::new(glob);
            for name in yes {
                assert!(glob.matches(name), "{glob:?} {name}");
            }
            for name in no {
                assert!(!glob.matches(name), "{glob:?} {name}");
            }
        }
        assert_eq!((Glob::new("prod-*").distance("prod-eu"), Glob::new("*-eu").distance("prod-eu")), (2, 4));
    }
}
