//! Fills the tables into `page.md`.
//!
//! A line `%table PREFIX…` stands for the metrics whose names begin with one of the prefixes. The longest prefix wins.

use std::collections::{BTreeMap, BTreeSet};

use super::sources::Metric;

const PAGE: &str = include_str!("page.md");

pub(super) fn render(metrics: &BTreeMap<String, Metric>) -> String {
    let used: BTreeSet<&str> = metrics.values().flat_map(|metric| &metric.labels).map(String::as_str).collect();
    assert_eq!(explained_labels(), used, "the labels in page.md, and those of the metrics");
    let lines = PAGE.lines().map(|line| {
        if !line.starts_with("%table ") {
            return format!("{line}\n");
        }
        let rows: String = metrics.values().filter(|metric| table_of(metric) == line).map(row).collect();
        assert!(!rows.is_empty(), "no metric belongs to {line}");
        format!("| name | type | unit | labels | meaning |\n|---|---|---|---|---|\n{rows}")
    });
    lines.collect()
}

/// The line of `page.md` that stands for the table with this metric.
fn table_of(metric: &Metric) -> &'static str {
    let tables = PAGE.lines().filter(|line| line.starts_with("%table "));
    let prefixes = tables.flat_map(|line| line.split(' ').map(move |prefix| (prefix, line)));
    let found = prefixes.filter(|(prefix, _)| metric.name.starts_with(prefix)).max_by_key(|(prefix, _)| prefix.len());
    found.unwrap_or_else(|| panic!("page.md has no table for {}", metric.name)).1
}

fn row(metric: &Metric) -> String {
    let Metric { name, kind, unit, labels, meaning, help: _ } = metric;
    let (meaning, unit) = match (meaning.strip_suffix(", in MHz"), unit.as_str()) {
        // The recorder has no such unit.
        (Some(meaning), _) => (meaning, "MHz"),
        (None, "count") => (meaning.as_str(), ""),
        (None, "mebibytes") => (meaning.as_str(), "MiB"),
        (None, unit) => (meaning.as_str(), unit),
    };
    let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
    let name = name.replace('{', "<").replace('}', ">");
    format!("| `{name}` | {kind} | {unit} | {} | {meaning} |\n", labels.join(", "))
}

fn explained_labels() -> BTreeSet<&'static str> {
    let rows = PAGE.lines().skip_while(|line| *line != "## Labels");
    let cells = rows.filter_map(|line| line.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}
