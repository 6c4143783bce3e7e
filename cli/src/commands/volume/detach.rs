//! `orch volume detach`.

use anyhow::bail;
use orch_api::QueryOptions;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeDetachArgs {
    /// ID of the volume
    volume: String,
    /// Name or ID of the node, or a unique prefix of its ID
    node: String,
}

pub(super) async fn run(context: &Context, VolumeDetachArgs { volume, node }: VolumeDetachArgs) -> CommandResult {
    // The volume's attachments name the node even after the node was removed.
    let (found, _) = context.client.csi_volume(&volume, &QueryOptions::default()).await?;
    let named = found.attachments.iter().filter(|attachment| {
        !node.is_empty() && (attachment.node_id.starts_with(&node) || attachment.node_name == node)
    });
    let id = match named.collect::<Vec<_>>()[..] {
        [attachment] => attachment.node_id.clone(),
        // The storage may know of an attachment that the cluster does not.
        [] => resolve::node(context, &node).await?.id,
        _ => bail!("volume {volume:?} is attached to several nodes that match {node:?}: give the ID"),
    };
    context.client.detach_csi_volume(&volume, &id).await?;
    terminal::line(format!("Volume {volume:?} is taken from node {id}"));
    Ok(SUCCESS)
}
