//! Why allocations could not be placed, and how the scheduler scored the nodes.

use std::collections::BTreeSet;

use orch_api::{AllocMetric, Evaluation};
use orch_model::evaluation::EvalStatus;

use crate::output::{Style, Table};

/// A group whose allocations could not all be placed, with the reasons below it. The last line has no line end.
pub(crate) fn failed_group(group: &str, metric: &AllocMetric, indent: &str) -> String {
    // The metric describes the first failure; further failures of the group are only counted.
    let count = metric.coalesced_failures + 1;
    let plural = if count == 1 { "" } else { "s" };
    let reasons = reasons(metric, &format!("{indent}  "));
    format!("{indent}Task Group {group:?} (failed to place {count} allocation{plural}):\n{reasons}")
}

/// A line for each reason why nodes were ruled out. The last line has no line end.
pub(crate) fn reasons(metric: &AllocMetric, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    if metric.nodes_evaluated == 0 {
        lines.push("No nodes were eligible for evaluation".to_owned());
    }
    for (datacenter, available) in &metric.nodes_available {
        if *available == 0 {
            lines.push(format!("No nodes are available in datacenter {datacenter:?}"));
        }
    }
    for (class, count) in &metric.class_filtered {
        lines.push(format!("Class {class:?}: {} excluded by filter", nodes(*count)));
    }
    for (constraint, count) in &metric.constraint_filtered {
        lines.push(format!("Constraint {constraint:?}: {} excluded by filter", nodes(*count)));
    }
    if metric.nodes_exhausted > 0 {
        lines.push(format!("Resources exhausted on {}", nodes(metric.nodes_exhausted)));
    }
    for (class, count) in &metric.class_exhausted {
        lines.push(format!("Class {class:?} exhausted on {}", nodes(*count)));
    }
    for (dimension, count) in &metric.dimension_exhausted {
        lines.push(format!("Dimension {dimension:?} exhausted on {}", nodes(*count)));
    }
    for quota in &metric.quota_exhausted {
        lines.push(format!("Quota limit hit {quota:?}"));
    }
    lines.iter().map(|line| format!("{indent}* {line}")).collect::<Vec<_>>().join("\n")
}

fn nodes(count: u64) -> String {
    if count == 1 { "1 node".to_owned() } else { format!("{count} nodes") }
}

/// The column "Placement Failures" of an evaluation.
pub(crate) fn has_failures(eval: &Evaluation) -> String {
    match eval.status {
        EvalStatus::Blocked => "N/A - In Progress".to_owned(),
        EvalStatus::Pending | EvalStatus::Complete | EvalStatus::Failed | EvalStatus::Canceled => {
            (!eval.failed_tg_allocs.is_empty()).to_string()
        }
    }
}

/// A table with the scores of the best nodes; `None` if the scheduler scored none.
pub(crate) fn scores(metric: &AllocMetric, style: Style) -> Option<String> {
    if metric.score_meta_data.is_empty() {
        return None;
    }
    let names: BTreeSet<&str> =
        metric.score_meta_data.iter().flat_map(|node| node.scores.keys().map(String::as_str)).collect();
    let mut table = Table::new(["Node"].into_iter().chain(names.iter().copied()).chain(["final score"]));
    for node in &metric.score_meta_data {
        let mut row = vec![node.node_id.clone()];
        row.extend(names.iter().map(|name| number(node.scores.get(*name).copied().unwrap_or(0.0))));
        row.push(number(node.norm_score));
        table.row(row);
    }
    Some(table.render(style))
}

fn number(score: f64) -> String {
    let text = format!("{score:.3}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_reason_is_a_line_below_its_group() {
        let metric = AllocMetric {
            nodes_evaluated: 4,
            nodes_available: [("dc1".to_owned(), 4), ("dc9".to_owned(), 0)].into(),
            constraint_filtered: [("${attr.kernel.name} = plan9".to_owned(), 3)].into(),
            nodes_exhausted: 1,
            dimension_exhausted: [("memory".to_owned(), 1)].into(),
            coalesced_failures: 1,
            ..AllocMetric::default()
        };
        assert_eq!(
            failed_group("web", &metric, ""),
            "Task Group \"web\" (failed to place 2 allocations):\n  \
             * No nodes are available in datacenter \"dc9\"\n  \
             * Constraint \"${attr.kernel.name} = plan9\": 3 nodes excluded by filter\n  \
             * Resources exhausted on 1 node\n  \
             * Dimension \"memory\" exhausted on 1 node"
        );
        assert_eq!(reasons(&AllocMetric::default(), ""), "* No nodes were eligible for evaluation");
    }
}
