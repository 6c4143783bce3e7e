//! `orch setup`: prepares other services for the cluster.

mod vault;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum SetupCommand {
    /// Let tasks log in to Vault or OpenBao with their identities
    Vault(vault::SetupVaultArgs),
}

pub(super) async fn run(context: &Context, command: SetupCommand) -> CommandResult {
    let SetupCommand::Vault(args) = command;
    vault::run(context, args).await
}
