//! `orch eval …`.

mod delete;
mod list;
pub(crate) mod status;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum EvalCommand {
    /// List evaluations
    List(list::EvalListArgs),
    /// Show the status of an evaluation, or monitor it
    Status(status::EvalStatusArgs),
    /// Delete evaluations, after `orch operator scheduler set-config -pause-eval-broker=true`
    Delete(delete::EvalDeleteArgs),
}

pub(crate) async fn run(context: &Context, command: EvalCommand) -> CommandResult {
    match command {
        EvalCommand::List(args) => list::run(context, args).await,
        EvalCommand::Status(args) => status::run(context, args).await,
        EvalCommand::Delete(args) => delete::run(context, args).await,
    }
}
