//! `orch deployment fail`, `pause`, `resume`, `promote` and `unblock`.

use orch_api::client::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Verbose;
use crate::terminal;
use crate::{monitor, resolve};

#[derive(Debug, clap::Args)]
pub(crate) struct DeploymentChangeArgs {
    /// ID of the deployment, or a unique prefix of it
    deployment: String,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeploymentPauseArgs {
    /// ID of the deployment, or a unique prefix of it
    deployment: String,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct DeploymentPromoteArgs {
    /// ID of the deployment, or a unique prefix of it
    deployment: String,
    /// Promote only the canaries of this group; repeatable
    #[arg(long = "group", value_name = "group")]
    groups: Vec<String>,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn fail(context: &Context, args: DeploymentChangeArgs) -> CommandResult {
    let found = resolve::deployment(context, &args.deployment).await?;
    let context = context.in_namespace(&found.namespace);
    let response = context.client.fail_deployment(&found.id).await?;
    let id = args.verbose.id(&found.id);
    match response.reverted_job_version {
        Some(version) => {
            terminal::line(format!("Deployment \"{id}\" failed; rolling back to job version {version}"));
        }
        None => terminal::line(format!("Deployment \"{id}\" failed")),
    }
    follow(&context, &response.eval_id, args.detach, args.verbose).await
}

pub(super) async fn pause(context: &Context, args: DeploymentPauseArgs) -> CommandResult {
    let found = resolve::deployment(context, &args.deployment).await?;
    let context = context.in_namespace(&found.namespace);
    context.client.pause_deployment(&found.id, true).await?;
    terminal::line(format!("Deployment \"{}\" paused", args.verbose.id(&found.id)));
    Ok(SUCCESS)
}

pub(super) async fn resume(context: &Context, args: DeploymentChangeArgs) -> CommandResult {
    let found = resolve::deployment(context, &args.deployment).await?;
    let context = context.in_namespace(&found.namespace);
    let response = context.client.pause_deployment(&found.id, false).await?;
    terminal::line(format!("Deployment \"{}\" resumed", args.verbose.id(&found.id)));
    follow(&context, &response.eval_id, args.detach, args.verbose).await
}

pub(super) async fn promote(context: &Context, args: DeploymentPromoteArgs) -> CommandResult {
    let found = resolve::deployment(context, &args.deployment).await?;
    let context = context.in_namespace(&found.namespace);
    let response = context.client.promote_deployment(&found.id, &args.groups).await?;
    follow(&context, &response.eval_id, args.detach, args.verbose).await
}

pub(super) async fn unblock(context: &Context, args: DeploymentChangeArgs) -> CommandResult {
    let found = resolve::deployment(context, &args.deployment).await?;
    let context = context.in_namespace(&found.namespace);
    context.client.unblock_deployment(&found.id).await?;
    terminal::line(format!("Deployment \"{}\" unblocked", args.verbose.id(&found.id)));
    if args.detach {
        return Ok(SUCCESS);
    }
    let (deployment, _) = context.client.deployment(&found.id, &QueryOptions::default()).await?;
    monitor::region_changes(&context, &deployment.job_id).await
}

/// Monitors the evaluation `eval` and its deployment; with `detach`, only prints the ID. Does nothing if `eval` is
/// empty.
async fn follow(context: &Context, eval: &str, detach: bool, verbose: Verbose) -> CommandResult {
    if eval.is_empty() {
        return Ok(SUCCESS);
    }
    if detach {
        terminal::line(format!("Evaluation ID: {}", verbose.id_for_scripts(eval)));
        return Ok(SUCCESS);
    }
    terminal::line("");
    monitor::rollout(context, eval, verbose).await
}
