//! `orch operator …`.

mod api;
mod audit;
mod autopilot;
mod brake;
pub(super) mod debug;
mod gossip;
mod keyring;
mod metrics;
mod reset_clock;
mod restore_preview;
mod scheduler;
mod secure;
mod snapshot;

use anyhow::{Context as _, bail};
use clap::Subcommand;
use orch_api::operator::TransferLeadership;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Table;
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum OperatorCommand {
    /// Send a request to the HTTP API and print the response body
    Api(api::OperatorApiArgs),
    /// Check audit logs
    Audit {
        #[command(subcommand)]
        command: audit::AuditCommand,
    },
    /// Show the health of the servers
    Autopilot {
        #[command(subcommand)]
        command: autopilot::AutopilotCommand,
    },
    /// Manage the brake that limits how many nodes are marked down at once
    Brake {
        #[command(subcommand)]
        command: brake::BrakeCommand,
    },
    /// Record the cluster's state and the logs of its agents in one archive, for a bug report
    Debug(debug::OperatorDebugArgs),
    /// Make the secret by which new servers recognise each other
    Gossip {
        #[command(subcommand)]
        command: gossip::GossipCommand,
    },
    /// Create and use the recovery key, which opens the secrets in backups
    Keyring {
        #[command(subcommand)]
        command: keyring::RecoveryCommand,
    },
    /// Show the metrics of the agent
    Metrics(metrics::OperatorMetricsArgs),
    /// Manage the Raft peers
    Raft {
        #[command(subcommand)]
        command: RaftCommand,
    },
    /// Take the cluster's time back to that of the servers' clocks, after it was ahead
    ResetClock,
    /// Manage the keys that encrypt variables
    Root {
        #[command(subcommand)]
        command: keyring::RootCommand,
    },
    /// Print the owner's token of a private cluster, for other machines and programs; run it on a server
    OwnerToken,
    /// Secure the cluster: policies divide the rights among tokens from then on; run it on a server
    Secure,
    /// Show and change the scheduler configuration
    Scheduler {
        #[command(subcommand)]
        command: scheduler::SchedulerCommand,
    },
    /// Save, restore and inspect backups of the cluster state
    Snapshot {
        #[command(subcommand)]
        command: snapshot::SnapshotCommand,
    },
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RaftCommand {
    /// List the Raft peers
    ListPeers {
        /// Read from this server even if it has no leader
        #[arg(long)]
        stale: bool,
    },
    /// Remove a server from the Raft peers
    RemovePeer {
        /// Raft ID of the server, as in list-peers
        #[arg(long, value_name = "id")]
        peer_id: String,
    },
    /// Transfer the leadership to another server
    TransferLeadership {
        /// Raft ID of the new leader [default: any server]
        #[arg(long, value_name = "id")]
        peer_id: Option<String>,
        /// Its address instead, as in list-peers
        #[arg(long, value_name = "host:port", conflicts_with = "peer_id")]
        peer_address: Option<String>,
    },
}

pub(crate) async fn run(context: &Context, command: OperatorCommand) -> CommandResult {
    match command {
        OperatorCommand::Api(args) => api::run(context, args).await,
        OperatorCommand::Audit { command } => audit::run(command),
        OperatorCommand::Autopilot { command } => autopilot::run(context, command).await,
        OperatorCommand::Brake { command } => brake::run(context, command).await,
        OperatorCommand::ResetClock => reset_clock::run(context).await,
        OperatorCommand::Debug(args) => debug::run(context, args).await,
        OperatorCommand::Gossip { command } => gossip::run(command),
        OperatorCommand::Keyring { command } => keyring::run_recovery(context, command).await,
        OperatorCommand::Metrics(args) => metrics::run(context, args).await,
        OperatorCommand::Raft { command } => raft(context, command).await,
        OperatorCommand::Root { command } => keyring::run(context, command).await,
        OperatorCommand::OwnerToken => secure::owner_token(context).await,
        OperatorCommand::Secure => secure::close(context).await,
        OperatorCommand::Scheduler { command } => scheduler::run(context, command).await,
        OperatorCommand::Snapshot { command } => snapshot::run(context, command).await,
    }
}

async fn raft(context: &Context, command: RaftCommand) -> CommandResult {
    match command {
        RaftCommand::ListPeers { stale } => {
            let configuration = context.client.raft_configuration(stale).await?;
            let mut table = Table::new(["Node", "ID", "Address", "State", "Voter", "RaftProtocol"]);
            for server in &configuration.servers {
                let state = if server.leader { "leader" } else { "follower" };
                table.row([
                    &server.node,
                    &server.id,
                    &server.address,
                    state,
                    &server.voter.to_string(),
                    &server.raft_protocol,
                ]);
            }
            terminal::out(table.render(context.style));
        }
        RaftCommand::RemovePeer { peer_id } => {
            context.client.remove_raft_peer(&peer_id).await?;
            terminal::line(format!("Removed peer with id \"{peer_id}\""));
        }
        RaftCommand::TransferLeadership { mut peer_id, peer_address } => {
            if let Some(address) = peer_address {
                let servers = context.client.raft_configuration(false).await?.servers;
                let found = servers.into_iter().find(|server| server.address == address);
                peer_id = Some(found.with_context(|| format!("no Raft peer has the address {address}"))?.id);
            }
            let TransferLeadership { to, noop, err, .. } =
                context.client.transfer_leadership(peer_id.as_deref()).await?;
            if let Some(error) = err.filter(|error| !error.is_empty()) {
                bail!("leadership was not transferred: {error}");
            }
            let name = if to.node.is_empty() { to.id } else { to.node };
            terminal::line(if noop {
                format!("{name} is the leader already")
            } else {
                format!("Leadership transferred to {name}")
            });
        }
    }
    Ok(SUCCESS)
}
