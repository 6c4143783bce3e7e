//! `orch volume move`.

use anyhow::bail;
use orch_api::QueryOptions;

use super::lookup;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeMoveArgs {
    /// ID or name of the host volume, or a unique prefix of it
    volume: String,
    /// Name or ID of the node that it goes to [default: one where its users fit]
    node: Option<String>,
    /// Do not wait for the end of the move
    #[arg(long)]
    detach: bool,
    /// End the move in progress; the volume stays where it is
    #[arg(long, conflicts_with_all = ["node", "detach"])]
    cancel: bool,
}

pub(super) async fn run(context: &Context, args: VolumeMoveArgs) -> CommandResult {
    let (context, found) = lookup::host(context, &args.volume).await?;
    if args.cancel {
        context.client.cancel_host_volume_move(&found.id).await?;
        terminal::line(format!("Volume {} stays on its node", found.name));
        return Ok(SUCCESS);
    }
    let node = match &args.node {
        Some(given) => resolve::node(&context, given).await?.id,
        None => String::new(),
    };
    let begun = context.client.move_host_volume(&found.id, &node).await?;
    let names = begun.volumes.join(" and ");
    let node = &begun.node_name;
    terminal::line(format!("Copying {names} to node {node}"));
    if args.detach {
        return Ok(SUCCESS);
    }
    let mut index = begun.index.saturating_sub(1);
    let mut is_switching = false;
    loop {
        let (volume, meta) = context.client.host_volume(&found.id, &QueryOptions::after(index)).await?;
        match volume.moving {
            Some(moving) if moving.phase == "switching" && !std::mem::replace(&mut is_switching, true) => {
                terminal::line("Stopping the users, and copying the last changes");
            }
            Some(_) => {}
            None if volume.node_id == begun.node_id => {
                terminal::line(format!("Moved {names} to node {node}"));
                return Ok(SUCCESS);
            }
            None => bail!("volume {} stays on its node: {}", found.name, volume.move_failure),
        }
        index = meta.index;
    }
}
