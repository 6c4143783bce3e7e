//! `orch job retry`.

use super::follow;
use crate::context::Context;
use crate::exit::CommandResult;
use crate::output::Verbose;
use crate::resolve;

#[derive(Debug, clap::Args)]
pub(crate) struct JobRetryArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobRetryArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let response = context.client.retry_job(&found.id).await?;
    follow(&context, &response.eval_id, args.detach, args.verbose).await
}
