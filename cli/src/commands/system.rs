//! `orch system …`.

use clap::Subcommand;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum SystemCommand {
    /// Run garbage collection now: remove dead jobs, lost nodes, and finished evaluations and allocations
    Gc,
    /// Recompute derived data
    Reconcile {
        #[command(subcommand)]
        command: ReconcileCommand,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ReconcileCommand {
    /// Recount the allocations in the summaries of all jobs
    Summaries,
}

pub(crate) async fn run(context: &Context, command: SystemCommand) -> CommandResult {
    match command {
        SystemCommand::Gc => {
            context.client.system_gc().await?;
            terminal::line("System GC requested");
        }
        SystemCommand::Reconcile { command: ReconcileCommand::Summaries } => {
            context.client.reconcile_summaries().await?;
            terminal::line("Job summaries reconciled");
        }
    }
    Ok(SUCCESS)
}
