//! `orch volume delete` and `orch volume deregister`.

use anyhow::ensure;

use super::lookup::{self, FoundVolume};
use super::{Secrets, VolumeKind};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeDeleteArgs {
    /// ID of a CSI volume; ID or name of a host volume, or a unique prefix of it
    volume: String,
    /// Volume type [default: either]
    #[arg(long = "type", value_name = "type")]
    kind: Option<VolumeKind>,
    /// Delete a host volume even if jobs have claims on it or its node does not respond
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    secrets: Secrets,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeDeregisterArgs {
    /// ID of the volume
    volume: String,
    /// Also forget its attachments, without a call to the plugin
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(context: &Context, args: VolumeDeleteArgs) -> CommandResult {
    let id = match lookup::find(context, args.kind, &args.volume).await? {
        FoundVolume::Host(found) => {
            context.in_namespace(&found.namespace).client.delete_host_volume(&found.id, args.force).await?;
            found.id
        }
        FoundVolume::Csi(found) => {
            lookup::require_exact(context, &found, &args.volume)?;
            ensure!(!args.force, "-force is for host volumes; `orch volume deregister -force` forgets a CSI volume");
            context.client.delete_csi_volume(&found.id, &args.secrets.into_map()).await?;
            found.id
        }
    };
    terminal::line(format!("Successfully deleted volume {id:?}"));
    Ok(SUCCESS)
}

pub(super) async fn deregister(context: &Context, args: VolumeDeregisterArgs) -> CommandResult {
    context.client.deregister_csi_volume(&args.volume, args.force).await?;
    terminal::line(format!("Successfully deregistered volume {:?}", args.volume));
    Ok(SUCCESS)
}
