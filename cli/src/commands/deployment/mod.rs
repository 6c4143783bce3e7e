//! `orch deployment …`.

mod change;
mod list;
pub(crate) mod status;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum DeploymentCommand {
    /// List deployments
    List(list::DeploymentListArgs),
    /// Show the status of a deployment, or monitor it
    Status(status::DeploymentStatusArgs),
    /// Mark a deployment as failed; groups with auto_revert roll the job back
    Fail(change::DeploymentChangeArgs),
    /// Pause a deployment: place no further allocations and suspend its deadlines
    Pause(change::DeploymentPauseArgs),
    /// Resume a paused deployment
    Resume(change::DeploymentChangeArgs),
    /// Promote the canaries of a deployment, which then replace the old allocations
    Promote(change::DeploymentPromoteArgs),
    /// Let a multiregion job go on to its other regions, although this deployment has failed
    Unblock(change::DeploymentChangeArgs),
}

pub(crate) async fn run(context: &Context, command: DeploymentCommand) -> CommandResult {
    match command {
        DeploymentCommand::List(args) => list::run(context, args).await,
        DeploymentCommand::Status(args) => status::run(context, args).await,
        DeploymentCommand::Fail(args) => change::fail(context, args).await,
        DeploymentCommand::Pause(args) => change::pause(context, args).await,
        DeploymentCommand::Resume(args) => change::resume(context, args).await,
        DeploymentCommand::Promote(args) => change::promote(context, args).await,
        DeploymentCommand::Unblock(args) => change::unblock(context, args).await,
    }
}
