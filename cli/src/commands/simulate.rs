//! `orch simulate`.

use std::path::PathBuf;
use std::sync::Arc;

use orch_api::simulation::{AddedNodes, ClusterLoad, SimulatedGroup, SimulationRequest, SimulationResult};

use super::job::file::JobFileArgs;
use crate::context::Context;
use crate::exit::{CommandResult, NOT_PLACED, SUCCESS};
use crate::output::{DataFormat, Style, Table, printable};
use crate::terminal;

/// Nodes that are named in a row of the table.
const MAX_NAMES: u64 = 3;

#[derive(Debug, clap::Args)]
pub(crate) struct SimulateArgs {
    /// Let nodes fail: a node's name or ID, or datacenter=NAME, pool=NAME, class=NAME or meta.KEY=VALUE; repeatable
    #[arg(long, value_name = "nodes")]
    lose: Vec<String>,
    /// Drain nodes, named as for -lose; repeatable
    #[arg(long, value_name = "nodes")]
    drain: Vec<String>,
    /// Add one node, or so many, like the named ones, as in 3:pool=workers; repeatable
    #[arg(long, value_name = "[n:]nodes")]
    add: Vec<String>,
    /// Run this job file; repeatable
    #[arg(long, value_name = "path")]
    job: Vec<PathBuf>,
    /// Set a variable of the job files; repeatable
    #[arg(long = "var", value_name = "key=value")]
    var: Vec<String>,
    /// Read variables of the job files from a file; repeatable
    #[arg(long = "var-file", value_name = "path")]
    var_file: Vec<PathBuf>,
    #[command(flatten)]
    format: DataFormat,
}

pub(crate) async fn run(context: &Context, args: SimulateArgs) -> CommandResult {
    let SimulateArgs { lose, drain, add, job, var, var_file, format } = args;
    let read = |path: &PathBuf| JobFileArgs::of(path.clone(), &var, &var_file, job.len() == 1).read();
    let jobs = job.iter().map(|path| Ok(Arc::new(read(path)?.job))).collect::<anyhow::Result<_>>()?;
    let request = SimulationRequest { lose, drain, add: add.iter().map(|text| added(text)).collect(), jobs };
    let result = context.client.simulate(&request).await?;
    terminal::out(if format.is_requested() { format.render(&result)? } else { render(&result, context.style) });
    Ok(if result.no_room > 0 { NOT_PLACED } else { SUCCESS })
}

fn added(text: &str) -> AddedNodes {
    let counted = text.split_once(':').and_then(|(count, like)| Some((count.parse().ok()?, like)));
    let (count, like) = counted.unwrap_or((1, text));
    AddedNodes { like: like.to_owned(), count }
}

fn render(result: &SimulationResult, style: Style) -> String {
    let verdict = match result.no_room {
        0 if result.groups.is_empty() && result.hidden_groups == 0 => "No allocation would be affected.".to_owned(),
        0 => "All allocations would have a node.".to_owned(),
        number => style.red(&format!("{} would find no room.", count(number, "allocation"))),
    };
    let mut text = format!("{verdict}\n");
    if !result.groups.is_empty() {
        text.push_str(&format!("\n{}", group_table(&result.groups).render(style)));
    }
    if result.hidden_groups > 0 {
        text.push_str(&format!("Not shown: {} that you may not read.\n", count(result.hidden_groups, "group")));
    }
    let failures: String = result.groups.iter().filter(|group| group.no_room > 0).map(failure).collect();
    if !failures.is_empty() {
        text.push_str(&format!("\n{}\n{failures}", style.bold("No room")));
    }
    let mut loads = Table::new(["Cluster", "Eligible Nodes", "CPU Reserved", "Memory Reserved"]);
    loads.row(load_row("now", &result.before));
    loads.row(load_row("afterwards", &result.after));
    format!("{text}\n{}", loads.render(style))
}

/// Columns that no group uses are left out.
fn group_table(groups: &[SimulatedGroup]) -> Table {
    type Column = (&'static str, fn(&SimulatedGroup) -> u64);
    let columns: [Column; 7] = [
        ("Moved", |group| group.moved),
        ("Updated", |group| group.updated),
        ("Started", |group| group.started),
        ("Stopped", |group| group.stopped),
        ("Evicted", |group| group.evicted),
        ("Stranded", |group| group.stranded),
        ("No Room", |group| group.no_room),
    ];
    let used: Vec<_> = columns.iter().filter(|(_, of)| groups.iter().any(|group| of(group) > 0)).collect();
    let mut table =
        Table::new(["Job", "Task Group"].into_iter().chain(used.iter().map(|column| column.0)).chain(["To"]));
    for group in groups {
        let nodes = if group.node_count > MAX_NAMES { count(group.node_count, "node") } else { group.nodes.join(", ") };
        let numbers = used.iter().map(|(_, of)| of(group).to_string());
        table.row([job_name(group), group.group.clone()].into_iter().chain(numbers).chain([nodes]));
    }
    table
}

fn job_name(group: &SimulatedGroup) -> String {
    if group.namespace == "default" { group.job_id.clone() } else { format!("{}@{}", group.job_id, group.namespace) }
}

fn failure(group: &SimulatedGroup) -> String {
    let reasons = group.excluded.iter().map(|nodes| format!("{} ({})", nodes.reason, count(nodes.nodes, "node")));
    let reasons = if group.excluded.is_empty() {
        "no node, or no quota, is left".to_owned()
    } else {
        reasons.collect::<Vec<_>>().join(", ")
    };
    let already =
        if group.no_room_before > 0 { format!("; {} already now", group.no_room_before) } else { String::new() };
    printable(format!("* {}.{}: {reasons}{already}", job_name(group), group.group)) + "\n"
}

fn load_row(name: &str, load: &ClusterLoad) -> [String; 4] {
    let share = |part: u64, all: u64, unit| format!("{}% of {all} {unit}", (part * 100).checked_div(all).unwrap_or(0));
    let cpu = share(load.reserved_cpu, load.cpu, "MHz");
    let memory = share(load.reserved_memory_mb, load.memory_mb, "MiB");
    [name.to_owned(), load.nodes.to_string(), cpu, memory]
}

fn count(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}
