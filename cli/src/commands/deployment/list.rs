//! `orch deployment list`.

use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Verbose};
use crate::terminal;
use crate::views::deployments;

#[derive(Debug, clap::Args)]
pub(crate) struct DeploymentListArgs {
    /// Show only deployments that match this filter expression
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: DeploymentListArgs) -> CommandResult {
    let options = QueryOptions { filter: args.filter, ..QueryOptions::default() };
    show(context, &options, &args.format, args.verbose).await
}

/// Prints the deployments that `options` select.
pub(super) async fn show(
    context: &Context,
    options: &QueryOptions,
    format: &DataFormat,
    verbose: Verbose,
) -> CommandResult {
    let (deployments, _) = context.client.deployments(options).await?;
    if format.is_requested() {
        terminal::out(format.render(&deployments)?);
    } else if deployments.is_empty() {
        terminal::line("No deployments found");
    } else {
        terminal::out(deployments::table(deployments, verbose, context.all_namespaces()).render(context.style));
    }
    Ok(SUCCESS)
}
