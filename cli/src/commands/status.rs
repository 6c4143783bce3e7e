//! `orch status`: finds an object by its ID and shows its status.

use anyhow::bail;
use orch_api::search::SearchRequest;

use super::{alloc, deployment, eval, job, node};
use crate::browser::UiFlag;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE};
use crate::output::Verbose;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    /// ID of a job, allocation, evaluation, node or deployment, or a prefix of it; lists the jobs if omitted
    id: Option<String>,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

pub(crate) async fn run(context: &Context, args: StatusArgs) -> CommandResult {
    let verbose = args.verbose;
    let ui = args.ui;
    let Some(id) = args.id else {
        return job::status::run(context, job::status::JobStatusArgs::list(verbose, ui)).await;
    };
    let request = SearchRequest { prefix: id.clone(), context: "all".to_owned(), ..SearchRequest::default() };
    let response = context.client.search(&request).await?;
    let all: Vec<(&str, &String)> =
        response.matches.iter().flat_map(|(kind, ids)| ids.iter().map(move |id| (kind.as_str(), id))).collect();
    let exact: Vec<_> = all.iter().copied().filter(|(_, found)| **found == id).collect();
    let (kind, id) = match (exact.as_slice(), all.as_slice()) {
        ([one], _) | (_, [one]) => *one,
        (_, []) => bail!("Unable to resolve ID: {id:?}"),
        _ => {
            let mut text = format!("Multiple matches found for id {id:?}\n");
            for (kind, ids) in &response.matches {
                if !ids.is_empty() {
                    text.push_str(&format!("\n{}:\n{}\n", heading(kind), ids.join(", ")));
                }
            }
            if response.truncations.values().any(|is_truncated| *is_truncated) {
                text.push_str("\nThere may be more matches; use a longer prefix\n");
            }
            terminal::err(text.trim_end());
            return Ok(FAILURE);
        }
    };
    match kind {
        "jobs" => job::status::run(context, job::status::JobStatusArgs::of(id, verbose, ui)).await,
        "allocs" => alloc::status::run(context, alloc::status::AllocStatusArgs::of(id, verbose, ui)).await,
        "evals" => eval::status::run(context, eval::status::EvalStatusArgs::of(id, verbose, ui)).await,
        "nodes" => node::status::run(context, node::status::NodeStatusArgs::of(id, verbose, ui)).await,
        "deployment" => {
            deployment::status::run(context, deployment::status::DeploymentStatusArgs::of(id, verbose, ui)).await
        }
        other => bail!("{id:?} is in the {other}, which have no status command yet"),
    }
}

fn heading(kind: &str) -> &str {
    match kind {
        "jobs" => "Jobs",
        "allocs" => "Allocations",
        "evals" => "Evaluations",
        "nodes" => "Nodes",
        "deployment" => "Deployments",
        other => other,
    }
}
