//! `orch job deployments`.

use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Verbose};
use crate::views::deployments;
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobDeploymentsArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Show only the latest deployment, in detail
    #[arg(long, conflicts_with = "all")]
    latest: bool,
    /// Include deployments of purged jobs with the same ID
    #[arg(long)]
    all: bool,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobDeploymentsArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let options = QueryOptions::default();
    if args.latest {
        let (latest, _) = context.client.job_latest_deployment(&found.id, &options).await?;
        match latest {
            _ if args.format.is_requested() => terminal::out(args.format.render(&latest)?),
            Some(latest) => terminal::out(deployments::detail(&latest, args.verbose, context.style)),
            None => terminal::line("No deployment found"),
        }
        return Ok(SUCCESS);
    }
    let (deployments, _) = context.client.job_deployments(&found.id, args.all, &options).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&deployments)?);
    } else if deployments.is_empty() {
        terminal::line("No deployments found");
    } else {
        terminal::out(deployments::table(deployments, args.verbose, false).render(context.style));
    }
    Ok(SUCCESS)
}
