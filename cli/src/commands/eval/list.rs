//! `orch eval list`.

use orch_api::client::QueryOptions;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Paging, Table, Verbose, announce_next_page, next_page};
use crate::terminal;
use crate::views::placement;

#[derive(Debug, clap::Args)]
pub(crate) struct EvalListArgs {
    /// Show only evaluations of this job
    #[arg(long, value_name = "id")]
    job: Option<String>,
    /// Show only evaluations with this status
    #[arg(long, value_name = "status")]
    status: Option<String>,
    #[command(flatten)]
    paging: Paging,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

pub(crate) async fn run(context: &Context, args: EvalListArgs) -> CommandResult {
    let params = [("job", &args.job), ("status", &args.status)];
    let options = QueryOptions {
        params: params.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect(),
        ..args.paging.options()
    };
    let (evals, meta) = context.client.evaluations(&options).await?;
    args.ui.open(context, Page::Evaluations);
    if args.format.is_requested() {
        terminal::out(args.format.render(&evals)?);
        announce_next_page(&meta);
        return Ok(SUCCESS);
    }
    if evals.is_empty() {
        terminal::line("No evals found");
        return Ok(SUCCESS);
    }
    let mut table = Table::new([
        "ID",
        "Priority",
        "Triggered By",
        "Job ID",
        "Namespace",
        "Node ID",
        "Status",
        "Placement Failures",
    ]);
    for eval in &evals {
        table.row([
            args.verbose.id(&eval.id),
            eval.priority.to_string(),
            eval.triggered_by.clone(),
            eval.job_id.clone(),
            eval.namespace.clone(),
            args.verbose.id(&eval.node_id),
            eval.status.to_string(),
            placement::has_failures(eval),
        ]);
    }
    terminal::out(table.render(context.style));
    next_page(&meta).into_iter().for_each(terminal::line);
    Ok(SUCCESS)
}
