//! `orch eval delete`.

use orch_api::evaluation::EvalDeleteRequest;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct EvalDeleteArgs {
    /// ID of the evaluation, or a unique prefix of it
    #[arg(required_unless_present = "filter", conflicts_with = "filter")]
    evaluation: Option<String>,
    /// Delete the evaluations of all namespaces that match this filter expression
    #[arg(long, value_name = "expression")]
    filter: Option<String>,
    /// Do not ask for confirmation of -filter
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(context: &Context, args: EvalDeleteArgs) -> CommandResult {
    let mut request = EvalDeleteRequest { filter: args.filter.unwrap_or_default(), ..EvalDeleteRequest::default() };
    if let Some(prefix) = &args.evaluation {
        request.eval_ids.push(resolve::evaluation(context, prefix).await?.id);
    } else if !args.yes && !terminal::confirm("Delete all evaluations that match the filter?")? {
        terminal::line("Cancelling eval deletion");
        return Ok(SUCCESS);
    }
    match context.client.delete_evaluations(&request).await?.count {
        0 => terminal::line("No evaluations were deleted"),
        1 => terminal::line("Successfully deleted 1 evaluation"),
        count => terminal::line(format!("Successfully deleted {count} evaluations")),
    }
    Ok(SUCCESS)
}
