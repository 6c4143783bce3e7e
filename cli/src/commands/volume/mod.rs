//! `orch volume …`.

mod archive;
mod bucket;
mod claim;
mod csi_status;
mod delete;
mod detach;
mod init;
mod lookup;
mod relocate;
mod snapshot;
mod status;
mod trash;
mod write;

use clap::{Subcommand, ValueEnum};

pub(super) use self::csi_status::topology;
pub(super) use self::delete::{erasing_command, is_erased_by_deletion};
use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum VolumeCommand {
    /// Create a volume, or update and expand one
    Create(write::VolumeCreateArgs),
    /// Register an existing directory of a node, or an existing volume of a CSI plugin
    Register(write::VolumeWriteArgs),
    /// List volumes, or show one
    #[command(aliases = ["list", "ls"])]
    Status(status::VolumeStatusArgs),
    /// Delete an unused volume; the data of `mkdir` and `loop` volumes goes into the trash, and other data needs -now
    Delete(delete::VolumeDeleteArgs),
    /// Forget an unused CSI volume, and keep its data
    Deregister(delete::VolumeDeregisterArgs),
    /// Take a CSI volume from a node that does not release it; make sure first that the node cannot write to it
    Detach(detach::VolumeDetachArgs),
    /// Write the files of a host volume to an archive: tar with zstd
    Export(archive::VolumeExportArgs),
    /// Fill an empty, unused host volume from a tar archive
    Import(archive::VolumeImportArgs),
    /// Move a host volume to another node, with its data and the allocations that use it
    Move(relocate::VolumeMoveArgs),
    /// Write an example specification of a volume
    Init(init::VolumeInitArgs),
    /// Manage the claims of jobs on host volumes
    Claim {
        #[command(subcommand)]
        command: claim::VolumeClaimCommand,
    },
    /// List, restore or erase the deleted volumes and sticky disks that nodes keep
    Trash {
        #[command(subcommand)]
        command: trash::VolumeTrashCommand,
    },
    /// Manage snapshots of CSI volumes
    Snapshot {
        #[command(subcommand)]
        command: snapshot::VolumeSnapshotCommand,
    },
}

pub(crate) async fn run(context: &Context, command: VolumeCommand) -> CommandResult {
    match command {
        VolumeCommand::Create(args) => write::create(context, args).await,
        VolumeCommand::Register(args) => write::register(context, args).await,
        VolumeCommand::Status(args) => status::run(context, args).await,
        VolumeCommand::Delete(args) => delete::run(context, args).await,
        VolumeCommand::Deregister(args) => delete::deregister(context, args).await,
        VolumeCommand::Detach(args) => detach::run(context, args).await,
        VolumeCommand::Export(args) => archive::export(context, args).await,
        VolumeCommand::Import(args) => archive::import(context, args).await,
        VolumeCommand::Move(args) => relocate::run(context, args).await,
        VolumeCommand::Init(args) => init::run(&args),
        VolumeCommand::Claim { command } => claim::run(context, command).await,
        VolumeCommand::Trash { command } => trash::run(context, command).await,
        VolumeCommand::Snapshot { command } => snapshot::run(context, command).await,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum VolumeKind {
    Host,
    Csi,
}

// The flag `-secret` of the commands that call a CSI plugin.
#[derive(Debug, clap::Args)]
pub(crate) struct Secrets {
    /// Secret for the CSI plugin; can be repeated
    #[arg(long = "secret", value_name = "key=value", value_parser = parse_secret)]
    pairs: Vec<(String, String)>,
}

impl Secrets {
    fn into_map(self) -> std::collections::BTreeMap<String, String> {
        self.pairs.into_iter().collect()
    }
}

fn parse_pair(text: &str) -> Result<(String, String), &'static str> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).ok_or("write it as key=value")
}

/// Secrets travel in a header, with commas between them.
fn parse_secret(text: &str) -> Result<(String, String), &'static str> {
    if text.contains(',') {
        Err("a secret with a comma can only be given in the volume's file")
    } else {
        parse_pair(text)
    }
}
