//! `orch mesh …`.

use anyhow::{Context as _, bail};
use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::mesh::{CheckStep, CheckStepKind, MeshCheckRequest, MeshGraph, MeshName};
use orch_model::allocation::ClientStatus;
use orch_model::units::float;

use crate::context::Context;
use crate::exit::{CALL_FAILS, CommandResult, SUCCESS};
use crate::output::{DataFormat, Style, Table, printable, size};
use crate::{resolve, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum MeshCommand {
    /// Show the calls of the last minute by caller and callee, with rates, errors and denials
    Status(MeshStatusArgs),
    /// Open a connection as an allocation, and show its steps: name, rule, link, listener; exits with 2 if one fails
    Check(MeshCheckArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct MeshStatusArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct MeshCheckArgs {
    /// The caller: a service, else a job, else the ID of an allocation; job:ID is always a job
    source: String,
    /// Host and port as the caller's tasks use them, such as db:5432
    #[arg(value_parser = parse_destination)]
    destination: MeshCheckRequest,
}

fn parse_destination(text: &str) -> Result<MeshCheckRequest, &'static str> {
    let parts = text.split_once(':').and_then(|(host, port)| Some((host.to_owned(), port.parse().ok()?)));
    parts.map(|(host, port)| MeshCheckRequest { host, port }).ok_or("expected HOST:PORT, such as db:5432")
}

pub(crate) async fn run(context: &Context, command: MeshCommand) -> CommandResult {
    match command {
        MeshCommand::Status(args) => status(context, args).await,
        MeshCommand::Check(args) => check(context, args).await,
    }
}

async fn status(context: &Context, args: MeshStatusArgs) -> CommandResult {
    let graph = context.client.mesh_graph().await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&graph)?);
    } else if graph.edges.is_empty() {
        terminal::line("No calls in the last minute");
    } else {
        terminal::out(table(&graph).render(context.style));
    }
    if !graph.missing_nodes.is_empty() {
        terminal::err(format!("These nodes did not report their calls: {}", graph.missing_nodes.join(", ")));
    }
    Ok(SUCCESS)
}

fn table(graph: &MeshGraph) -> Table {
    let rate = |count| format!("{:.2}", float(count) / f64::from(graph.seconds));
    let mut table = Table::new(["Source", "Destination", "Connections/s", "Requests/s", "Errors", "Denials", "Data"]);
    for edge in &graph.edges {
        table.row([
            edge.source.to_string(),
            edge.destination.to_string(),
            rate(edge.connections),
            rate(edge.requests),
            edge.errors.to_string(),
            edge.denials.to_string(),
            size(edge.bytes),
        ]);
    }
    table
}

async fn check(context: &Context, args: MeshCheckArgs) -> CommandResult {
    let alloc = calling_alloc(context, &args.source).await?;
    // Several jobs can have a service of that name.
    terminal::err(format!("Calling from allocation {alloc:.8}"));
    let steps = context.client.check_mesh(&alloc, &args.destination).await?;
    steps.iter().for_each(|step| terminal::line(step_line(step, context.style)));
    Ok(if steps.iter().all(|step| step.passed) { SUCCESS } else { CALL_FAILS })
}

fn step_line(step: &CheckStep, style: Style) -> String {
    let name = match step.step {
        CheckStepKind::Name => "name",
        CheckStepKind::Rule => "rule",
        CheckStepKind::Link => "link",
        CheckStepKind::Listener => "listener",
    };
    let outcome = if step.passed { style.green("ok    ") } else { style.red("failed") };
    format!("{name:<8}  {outcome}  {}", printable(step.detail.clone()))
}

/// The ID of the allocation that `source` stands for.
async fn calling_alloc(context: &Context, source: &str) -> anyhow::Result<String> {
    let name = MeshName::destination(source, context.namespace());
    let client = context.client.in_namespace(&name.namespace);
    let options = QueryOptions::default();
    // `MeshName` has the name in lower case.
    let written = name.job().unwrap_or_else(|| source.split_once('/').map_or(source, |(_, rest)| rest));
    if name.job().is_none() {
        let (instances, _) = client.service(written, &options).await?;
        if let Some(newest) = instances.into_iter().max_by_key(|instance| instance.create_index) {
            return Ok(newest.alloc_id);
        }
    }
    let (mut allocs, _) = client.job_allocations(written, false, &options).await?;
    // A pending allocation may wait for just this call in a prestart task.
    allocs.retain(|alloc| !alloc.client_status.is_terminal());
    if allocs.is_empty() {
        let unknown = || format!("no service or job {source:?} is running");
        // The name of a stopped service, such as `db`, must not select an allocation by chance.
        if source.len() < 4 || !source.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
            bail!(unknown());
        }
        return Ok(resolve::allocation(context, source).await.with_context(unknown)?.id);
    }
    let (job, _) = client.job(written, &options).await?;
    allocs.retain(|alloc| job.task_groups.iter().any(|group| group.name == alloc.task_group && group.is_in_mesh()));
    let best =
        allocs.into_iter().max_by_key(|alloc| (alloc.client_status == ClientStatus::Running, alloc.create_index));
    let outside = || format!("job {written:?} runs no group in the mesh: set `network {{ mode = \"mesh\" }}`");
    Ok(best.with_context(outside)?.id)
}

#[cfg(test)]
mod tests {
    use orch_api::mesh::MeshEdge;

    use super::*;

    #[test]
    fn calls_are_shown_as_rates_and_failures_as_counts() {
        let [source, destination] = ["@ingress", "web"].map(|name| MeshName::new("shop", name));
        let edge = MeshEdge { source, destination, connections: 1, requests: 90, errors: 2, denials: 3, bytes: 7 };
        let text = table(&MeshGraph { seconds: 60, edges: vec![edge], ..MeshGraph::default() }).render(Style::Plain);
        let cells: Vec<_> = text.lines().last().unwrap().split_whitespace().collect();
        assert_eq!(cells, ["@ingress", "shop/web", "0.02", "1.50", "2", "3", "7", "B"]);
    }

    #[test]
    fn a_destination_needs_a_port() {
        assert_eq!(parse_destination("db:5432"), Ok(MeshCheckRequest { host: "db".into(), port: 5432 }));
        for wrong in ["db", "db:65536", "http://db:80"] {
            assert!(parse_destination(wrong).is_err(), "{wrong}");
        }
    }
}
