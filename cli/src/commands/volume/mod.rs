//! `orch volume …`.

mod claim;
mod delete;
mod init;
mod spec;
mod status;
mod write;

use anyhow::bail;
use clap::Subcommand;

use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum VolumeCommand {
    /// Create a host volume on a node
    Create(write::VolumeWriteArgs),
    /// Register an existing directory of a node as a host volume
    Register(write::VolumeWriteArgs),
    /// List host volumes, or show one
    Status(status::VolumeStatusArgs),
    /// Delete an unused host volume with all its data
    Delete(delete::VolumeDeleteArgs),
    /// Write an example specification of a host volume
    Init(init::VolumeInitArgs),
    /// Manage the claims of jobs on host volumes
    Claim {
        #[command(subcommand)]
        command: claim::VolumeClaimCommand,
    },
}

pub(crate) async fn run(context: &Context, command: VolumeCommand) -> CommandResult {
    match command {
        VolumeCommand::Create(args) => write::create(context, args).await,
        VolumeCommand::Register(args) => write::register(context, args).await,
        VolumeCommand::Status(args) => status::run(context, args).await,
        VolumeCommand::Delete(args) => delete::run(context, args).await,
        VolumeCommand::Init(args) => init::run(&args),
        VolumeCommand::Claim { command } => claim::run(context, command).await,
    }
}

/// Checks a volume type; only `host` is supported.
fn check_type(given: &str) -> anyhow::Result<()> {
    match given {
        "host" => Ok(()),
        "csi" => bail!("CSI volumes are not supported yet; use -type host"),
        other => bail!("unknown volume type {other:?}; use \"host\""),
    }
}
