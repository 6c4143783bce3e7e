//! The summary of a fleet.

use orch_api::fleet::{FleetSummary, GroupProgress, NodeCounts, NodeTraffic};

use super::deployments::{STAGE_HEADING, stage_rows};
use crate::output::{Pairs, Style, Table, Verbose, or_none, size};

pub(crate) fn render(fleet: &FleetSummary, verbose: Verbose, style: Style) -> String {
    let mut pairs = Pairs::new();
    let NodeCounts { ready, away, bytes, .. } = fleet.total;
    pairs.add("Nodes", ready + away).add("Ready", ready).add("Away", away).add("Traffic", size(bytes));
    pairs.add_some("Labels", &fleet.label_keys.join(", "));
    pairs.add_some("Servers Without Report", &fleet.silent_servers.join(", "));
    let tables = [
        counts("Pool", &fleet.pools),
        counts(&format!("Label {}", fleet.label), &fleet.labels),
        counts("Agent Version", &fleet.agent_versions),
        counts("Last Contact", &fleet.last_contact),
        traffic(&fleet.top_traffic, verbose),
        versions(&fleet.rollouts),
        stages(&fleet.rollouts),
    ];
    let tables = tables.iter().filter(|table| !table.is_empty()).map(|table| table.render(style));
    [pairs.render()].into_iter().chain(tables).collect::<Vec<_>>().join("\n")
}

fn counts(subject: &str, rows: &[NodeCounts]) -> Table {
    let mut table = Table::new([subject, "Ready", "Away", "Traffic", "Per Day"]);
    for NodeCounts { name, ready, away, bytes, bytes_per_day } in rows {
        table.row([or_none(name).to_owned(), ready.to_string(), away.to_string(), size(*bytes), rate(*bytes_per_day)]);
    }
    table
}

fn traffic(nodes: &[NodeTraffic], verbose: Verbose) -> Table {
    let mut table = Table::new(["Most Traffic", "ID", "Traffic", "Per Day"]);
    for node in nodes {
        table.row([node.name.clone(), verbose.id(&node.id), size(node.bytes), rate(node.bytes_per_day)]);
    }
    table
}

/// A rate of 0 means that the rate is not known yet.
fn rate(bytes_per_day: u64) -> String {
    if bytes_per_day == 0 { "-".to_owned() } else { size(bytes_per_day) }
}

fn versions(groups: &[GroupProgress]) -> Table {
    let mut table = Table::new(["Job", "Task Group", "Version", "Deployment", "Instances by Version"]);
    for group in groups {
        let counts: Vec<_> = group.versions.iter().map(|of| format!("v{}: {}", of.version, of.instances)).collect();
        let status = or_none(&group.deployment_status).to_owned();
        table.row([
            job_name(group),
            group.task_group.clone(),
            group.job_version.to_string(),
            status,
            counts.join(", "),
        ]);
    }
    table
}

fn stages(groups: &[GroupProgress]) -> Table {
    let mut table = Table::new(["Job", "Task Group"].into_iter().chain(STAGE_HEADING));
    for group in groups {
        for cells in stage_rows(&group.stages) {
            table.row([job_name(group), group.task_group.clone()].into_iter().chain(cells));
        }
    }
    table
}

fn job_name(group: &GroupProgress) -> String {
    if group.namespace == "default" { group.job_id.clone() } else { format!("{} ({})", group.job_id, group.namespace) }
}
