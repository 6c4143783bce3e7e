//! Selects the metrics that sinks get.

/// Rules by the prefix of a metric's name. The longest matching prefix decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PrefixFilter {
    /// Prefixes, and whether they are allowed. Between equal prefixes, a denial wins.
    pub rules: Vec<(String, bool)>,
    /// Whether names without a rule are allowed.
    pub allows_others: bool,
}

impl PrefixFilter {
    pub fn allows(&self, name: &str) -> bool {
        let matching = self.rules.iter().filter(|(prefix, _)| name.starts_with(prefix));
        let deciding = matching.max_by_key(|(prefix, is_allowed)| (prefix.len(), !is_allowed));
        deciding.map_or(self.allows_others, |(_, is_allowed)| *is_allowed)
    }
}
