//! `orch eval list`.

use orch_api::client::QueryOptions;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, Verbose, to_json};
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
    /// Show only evaluations that match this filter expression
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    /// Number of evaluations per page; 0 shows all
    #[arg(long, value_name = "n", default_value_t = 0)]
    per_page: u32,
    /// Start of the page: the token that the previous page printed
    #[arg(long, value_name = "token", default_value = "", hide_default_value = true)]
    page_token: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

pub(crate) async fn run(context: &Context, args: EvalListArgs) -> CommandResult {
    let params = [("job", &args.job), ("status", &args.status)];
    let options = QueryOptions {
        filter: args.filter.clone(),
        per_page: args.per_page,
        next_token: args.page_token.clone(),
        params: params.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value.clone()?))).collect(),
        ..QueryOptions::default()
    };
    let (evals, meta) = context.client.evaluations(&options).await?;
    args.ui.open(context, Page::Evaluations);
    if args.json {
        terminal::out(to_json(&evals)?);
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
    if let Some(token) = meta.next_token {
        terminal::line(format!(
            "\nResults have been paginated. To get the next page run:\n\norch eval list -per-page {} -page-token {token}",
            args.per_page
        ));
    }
    Ok(SUCCESS)
}
