//! `orch volume delete` and `orch volume deregister`.

use anyhow::{bail, ensure};
use orch_api::HostVolumeStub;
use orch_api::volume::DeletedVolumeData;
use orch_model::HostVolume;

use super::lookup::{self, FoundVolume};
use super::{Secrets, VolumeKind};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{short_id, time_nanos};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeDeleteArgs {
    /// ID of a CSI volume; exact name of a host volume, or its ID, or at least 4 characters of that
    volume: String,
    /// Volume type [default: either]
    #[arg(long = "type", value_name = "type")]
    kind: Option<VolumeKind>,
    /// Delete a host volume even if jobs have claims on it or its node does not respond
    #[arg(long)]
    force: bool,
    /// Erase the data at once, instead of moving it into the trash; needed for CSI volumes and those of plugin programs
    #[arg(long)]
    now: bool,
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
    match lookup::exact(context, args.kind, &args.volume).await? {
        FoundVolume::Host(found) => {
            if is_erased_by_deletion(&found) {
                require_now(context, &found.namespace, &args)?;
            }
            let client = context.in_namespace(&found.namespace).client;
            let deleted = if args.now {
                client.erase_host_volume(&found.id, args.force).await?
            } else {
                client.delete_host_volume(&found.id, args.force).await?
            };
            let HostVolumeStub { id, name, namespace, node_id, .. } = &found;
            let node = short_id(node_id);
            terminal::line(format!(
                "Successfully deleted volume {id:?}: {name} of namespace {namespace}, on node {node}"
            ));
            terminal::line(fate_of_data(context, &found, deleted.data, &args));
        }
        FoundVolume::Csi(found) => {
            ensure!(!args.force, "-force is for host volumes; `orch volume deregister -force` forgets a CSI volume");
            require_now(context, &found.namespace, &args)?;
            context.client.delete_csi_volume(&found.id, &args.secrets.into_map()).await?;
            terminal::line(format!("Successfully deleted volume {:?}", found.id));
            terminal::line("CSI volumes have no trash: its plugin has deleted the data");
        }
    }
    Ok(SUCCESS)
}

/// Whether the volume's plugin is a program, which has no trash. A registered volume has no plugin, and keeps its data.
pub(crate) fn is_erased_by_deletion(volume: &HostVolumeStub) -> bool {
    !matches!(volume.plugin_id.as_str(), "" | HostVolume::MKDIR | HostVolume::LOOP)
}

/// The command that deletes a volume without a trash. `arguments` end with the volume.
pub(crate) fn erasing_command(context: &Context, namespace: &str, arguments: &[String]) -> String {
    context.in_namespace(namespace).command("volume delete -now", arguments)
}

fn require_now(context: &Context, namespace: &str, args: &VolumeDeleteArgs) -> anyhow::Result<()> {
    if args.now {
        return Ok(());
    }
    let mut arguments = Vec::new();
    arguments.extend(args.kind.map(|kind| match kind {
        VolumeKind::Host => "-type=host".to_owned(),
        VolumeKind::Csi => "-type=csi".to_owned(),
    }));
    arguments.extend(args.force.then(|| "-force".to_owned()));
    arguments.extend(args.secrets.pairs.iter().map(|(key, _)| format!("-secret={key}=VALUE")));
    arguments.push(args.volume.clone());
    bail!(
        "the volume {:?} has no trash, so it is not deleted. To erase its data for good: {}",
        args.volume,
        erasing_command(context, namespace, &arguments)
    )
}

/// The flags with which another command finds a volume of `namespace`, each followed by a space.
fn fate_of_data(
    context: &Context,
    volume: &HostVolumeStub,
    data: Option<DeletedVolumeData>,
    args: &VolumeDeleteArgs,
) -> String {
    let is_built_in = matches!(volume.plugin_id.as_str(), HostVolume::MKDIR | HostVolume::LOOP);
    match data {
        Some(DeletedVolumeData { trashed: Some(entry), .. }) => {
            let restore =
                context.in_namespace(&volume.namespace).command("volume trash restore", &[short_id(&entry.volume.id)]);
            format!(
                "Its data is in the trash until {}, unless the node runs out of room. To undo this: {restore}",
                time_nanos(entry.expire_time)
            )
        }
        Some(data) if !data.kept_path.is_empty() => {
            format!("Its directory {:?} stays. To undo this: orch volume register FILE", data.kept_path)
        }
        None if volume.plugin_id.is_empty() => "Its directory stays. To undo this: orch volume register FILE".into(),
        _ if !is_built_in => {
            format!("Volumes of the plugin {:?} have no trash: the plugin deletes the data", volume.plugin_id)
        }
        Some(_) if args.now => "Its data is erased".into(),
        Some(_) => "Nothing went into the trash: the node keeps none, or had no data of the volume".into(),
        None if args.force => {
            "Its node has not confirmed this, and deletes the data when it can; see `orch volume trash list` then"
                .into()
        }
        None => {
            "Its data is not in the trash, unless `orch volume trash list` shows it: its node has not answered".into()
        }
    }
}

pub(super) async fn deregister(context: &Context, args: VolumeDeregisterArgs) -> CommandResult {
    context.client.deregister_csi_volume(&args.volume, args.force).await?;
    terminal::line(format!("Successfully deregistered volume {:?}", args.volume));
    Ok(SUCCESS)
}
