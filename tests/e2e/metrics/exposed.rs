//! Compares the output of an agent with the descriptions.

use std::collections::{BTreeMap, BTreeSet};

use super::sources::Metric;

/// The metrics in Prometheus' text format that have no description, or differ from it in type, labels or help.
pub(super) fn differences(text: &str, metrics: &BTreeMap<String, Metric>) -> Vec<String> {
    let mut differences = Vec::new();
    for (name, kind) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        let Some(metric) = metrics.values().find(|metric| matches(&metric.name, name)) else {
            differences.push(format!("{name} has no description"));
            continue;
        };
        let help = text.lines().find_map(|line| line.strip_prefix(&format!("# HELP {name} "))).unwrap_or_default();
        let samples = text.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix('{'));
        let labels: BTreeSet<String> =
            samples.flat_map(label_names).filter(|label| label != "quantile" && label != "host").collect();
        let exposed = (kind, &labels, help);
        let described = (metric.kind, &metric.labels, metric.help.as_str());
        if exposed != described {
            differences.push(format!("{name} is exposed as {exposed:?}, but described as {described:?}"));
        }
    }
    differences
}

/// Whether `name` fits a pattern in which a part in braces stands for any text.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split(['{', '}']).collect::<Vec<_>>()[..] {
        [prefix, _, suffix] => name.starts_with(prefix) && name.ends_with(suffix),
        _ => pattern == name,
    }
}

/// The names in `a="1",b="2"} 5`.
fn label_names(sample: &str) -> Vec<String> {
    sample.split("\",").filter_map(|label| label.split_once("=\"")).map(|(name, _)| name.to_owned()).collect()
}
