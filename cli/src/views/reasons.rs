//! Why jobs and allocations are in their present state.

use orch_api::AllocMetric;
use orch_api::why::{AllocReasons, DependencyState, ExcludedNodes, GroupReasons, JobReasons, Reason};

use super::placement;
use crate::output::{Style, Table, Verbose, from_now, printable};

/// A reason with the time until which it holds.
pub(crate) fn sentence(reason: &Reason) -> String {
    let Reason { text, until, .. } = reason;
    let text = printable(text.clone());
    // A time in the past has no text: what it announced is about to happen.
    match from_now(until.0.0) {
        due if due.is_empty() => text,
        due => format!("{text} (until {due})"),
    }
}

/// The line that suggests a command; empty if there is none.
pub(crate) fn next_step(command: &str) -> String {
    if command.is_empty() { String::new() } else { format!("Next: {}\n", printable(command.to_owned())) }
}

/// The reasons of a job, by group.
pub(crate) fn render_job(reasons: &JobReasons, verbose: Verbose, style: Style) -> String {
    let groups: String = reasons.groups.iter().map(|group| render_group(group, verbose, style)).collect();
    let revert = reasons.revert.iter().map(|revert| {
        format!("\n{}\n{}\n{}", style.bold("Reverted"), printable(revert.text.clone()), next_step(&revert.command))
    });
    let revert: String = revert.collect();
    format!("{}\n{}{revert}{groups}", sentence(&reasons.summary), next_step(&reasons.summary.command))
}

/// The groups of a job with `depends_on`, under a heading; empty for other jobs.
pub(crate) fn dependencies(reasons: &JobReasons, style: Style) -> String {
    let mut table = Table::new(["Task Group", "Stage", "Depends On"]);
    for group in reasons.groups.iter().filter(|group| !group.stage.is_empty()) {
        let named = |dependency: &DependencyState| match (dependency.job.as_str(), dependency.group.as_str()) {
            ("", group) => format!("{group} ({})", dependency.condition),
            (job, "") => format!("job {job} ({})", dependency.condition),
            (job, group) => format!("{group} of job {job} ({})", dependency.condition),
        };
        let targets: Vec<_> = group.depends_on.iter().map(named).collect();
        table.row([group.name.clone(), group.stage.clone(), targets.join(", ")]);
    }
    if table.is_empty() { String::new() } else { format!("\n{}\n{}", style.bold("Dependencies"), table.render(style)) }
}

fn render_group(group: &GroupReasons, verbose: Verbose, style: Style) -> String {
    let GroupReasons { name, desired, running, reasons, excluded, near_misses, placement, .. } = group;
    let title = style.bold(&format!("Group \"{name}\": {running} of {desired} running"));
    let mut text = format!("\n{title}\n{}{}", list(reasons), excluded_nodes(excluded, style));
    if !near_misses.is_empty() {
        let mut table = Table::new(["Nodes", "Would Fit"]);
        near_misses.iter().for_each(|near_miss| table.row([near_miss.nodes.to_string(), near_miss.change.clone()]));
        text.push_str(&format!("\n{}", table.render(style)));
    }
    text.push_str(&scores(placement.as_ref().filter(|_| verbose.on), style));
    text
}

/// The reasons of an allocation.
pub(crate) fn render_alloc(reasons: &AllocReasons, verbose: Verbose, style: Style) -> String {
    let AllocReasons { summary, reasons, excluded, placement, cause: _, readiness: _ } = reasons;
    let next = next_step(&summary.command);
    let scores = scores(placement.as_ref().filter(|_| verbose.on), style);
    format!("{}{next}{}{scores}", list(reasons), excluded_nodes(excluded, style))
}

fn list(reasons: &[Reason]) -> String {
    reasons.iter().map(|reason| format!("* {}\n", sentence(reason))).collect()
}

fn excluded_nodes(excluded: &[ExcludedNodes], style: Style) -> String {
    if excluded.is_empty() {
        return String::new();
    }
    let mut table = Table::new(["Nodes", "Excluded Because"]);
    excluded.iter().for_each(|group| table.row([group.nodes.to_string(), group.reason.clone()]));
    format!("\n{}", table.render(style))
}

/// The scores of the best nodes at the last placement.
fn scores(placement: Option<&AllocMetric>, style: Style) -> String {
    let scores = placement.and_then(|metric| placement::scores(metric, style));
    scores.map(|scores| format!("\n{}\n{scores}", style.bold("Best nodes when it was placed"))).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use orch_api::why::NearMiss;

    use super::*;

    #[test]
    fn a_group_without_nodes_shows_who_excludes_it_and_what_would_help() {
        let reason = Reason { text: "2 allocations have no node".into(), ..Reason::default() };
        let group = GroupReasons {
            name: "web".into(),
            desired: 3,
            running: 1,
            unplaced: 2,
            reasons: vec![reason.clone()],
            excluded: vec![ExcludedNodes { reason: "not enough memory".into(), nodes: 4, examples: Vec::new() }],
            near_misses: vec![NearMiss { change: "with 120 MiB less memory".into(), nodes: 3 }],
            ..GroupReasons::default()
        };
        let shown = render_job(
            &JobReasons { summary: reason, groups: vec![group], ..Default::default() },
            Verbose { on: false },
            Style::Plain,
        );
        let expected = "2 allocations have no node\n\n\
                        Group \"web\": 1 of 3 running\n\
                        * 2 allocations have no node\n\n\
                        Nodes  Excluded Because\n4      not enough memory\n\n\
                        Nodes  Would Fit\n3      with 120 MiB less memory\n";
        assert_eq!(shown, expected);
    }

    #[test]
    fn scores_are_shown_only_with_verbose() {
        let placement = AllocMetric { score_meta_data: vec![Default::default()], ..AllocMetric::default() };
        let group = GroupReasons { placement: Some(placement), ..GroupReasons::default() };
        for on in [false, true] {
            assert_eq!(render_group(&group, Verbose { on }, Style::Plain).contains("final score"), on);
            let alloc = AllocReasons { placement: group.placement.clone(), ..AllocReasons::default() };
            assert_eq!(render_alloc(&alloc, Verbose { on }, Style::Plain).contains("final score"), on);
        }
    }
}
