//! `orch node …`.

mod approve;
mod config;
pub(crate) mod drain;
mod eligibility;
mod intro;
mod join_token;
mod meta;
mod pool;
mod purge;
mod revoke;
pub(crate) mod status;
mod upgrade;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum NodeCommand {
    /// List nodes, or show the status of one
    #[command(aliases = ["list", "ls"])]
    Status(status::NodeStatusArgs),
    /// Show or change the servers that a client knows
    Config(config::NodeConfigArgs),
    /// Allow or forbid new allocations on a node
    Eligibility(eligibility::NodeEligibilityArgs),
    /// Move the allocations of a node elsewhere, for maintenance
    Drain(drain::NodeDrainArgs),
    /// Show and change the metadata of a node
    Meta {
        #[command(subcommand)]
        command: meta::NodeMetaCommand,
    },
    /// Remove a node that will not return
    Purge(purge::NodePurgeArgs),
    /// Create a token with which agents join the cluster
    JoinToken(join_token::NodeJoinTokenArgs),
    /// Admit one client that has no valid join token
    Approve(approve::NodeApproveArgs),
    /// Roll out a new orch binary to clients
    Upgrade(upgrade::NodeUpgradeArgs),
    /// Create the key that signs upgrades, and print its public part
    UpgradeKey(upgrade::NodeUpgradeKeyArgs),
    /// Create tokens with which clients join, as in Nomad
    Intro {
        #[command(subcommand)]
        command: intro::NodeIntroCommand,
    },
    /// Refuse the connections of a node or server from now on
    Revoke(revoke::NodeRevokeArgs),
    /// Manage node pools
    Pool {
        #[command(subcommand)]
        command: pool::NodePoolCommand,
    },
}

pub(crate) async fn run(context: &Context, command: NodeCommand) -> CommandResult {
    match command {
        NodeCommand::Status(args) => status::run(context, args).await,
        NodeCommand::Config(args) => config::run(context, &args).await,
        NodeCommand::Eligibility(args) => eligibility::run(context, args).await,
        NodeCommand::Drain(args) => drain::run(context, args).await,
        NodeCommand::Meta { command } => meta::run(context, command).await,
        NodeCommand::Purge(args) => purge::run(context, args).await,
        NodeCommand::JoinToken(args) => join_token::run(context, args).await,
        NodeCommand::Approve(args) => approve::run(context, args).await,
        NodeCommand::Upgrade(args) => upgrade::run(context, args).await,
        NodeCommand::UpgradeKey(args) => upgrade::create_key(&args),
        NodeCommand::Intro { command } => intro::run(context, command).await,
        NodeCommand::Revoke(args) => revoke::run(context, args).await,
        NodeCommand::Pool { command } => pool::run(context, command).await,
    }
}
