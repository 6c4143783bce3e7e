//! `orch volume status`.

use orch_api::client::QueryOptions;
use orch_api::{HostVolume, HostVolumeStub};

use super::lookup::{self, FoundVolume};
use super::{VolumeKind, csi_status};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, Table, Verbose, or_none};
use crate::terminal;
use crate::views::{allocations, reasons};

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeStatusArgs {
    /// ID or name of the volume, or a unique prefix of it; lists all volumes if omitted
    volume: Option<String>,
    /// Volume type [default: both; host for a list with -json or -t]
    #[arg(long = "type", value_name = "type")]
    kind: Option<VolumeKind>,
    /// List only volumes of this node
    #[arg(long, value_name = "node", default_value = "", hide_default_value = true)]
    node: String,
    /// List only host volumes of this node pool
    #[arg(long = "node-pool", value_name = "pool", default_value = "", hide_default_value = true)]
    node_pool: String,
    /// Leave out the allocations of the volume
    #[arg(long)]
    short: bool,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, args: VolumeStatusArgs) -> CommandResult {
    terminal::out(match &args.volume {
        Some(given) => render_volume(context, &args, lookup::find(context, args.kind, given).await?).await?,
        None => render_list(context, &args).await?,
    });
    Ok(SUCCESS)
}

async fn render_volume(context: &Context, args: &VolumeStatusArgs, found: FoundVolume) -> anyhow::Result<String> {
    let options = QueryOptions::default();
    let is_data = args.format.is_requested();
    match found {
        FoundVolume::Host(found) => {
            let (mut volume, _) =
                context.in_namespace(&found.namespace).client.host_volume(&found.id, &options).await?;
            volume.allocations.retain(|_| !args.short);
            if is_data { args.format.render(&volume) } else { Ok(detail(volume, args.verbose, context.style)) }
        }
        FoundVolume::Csi(found) => {
            let (mut volume, _) = context.in_namespace(&found.namespace).client.csi_volume(&found.id, &options).await?;
            volume.allocations.retain(|_| !args.short);
            if is_data {
                args.format.render(&volume)
            } else {
                Ok(csi_status::detail(volume, args.verbose, context.style))
            }
        }
    }
}

async fn render_list(context: &Context, args: &VolumeStatusArgs) -> anyhow::Result<String> {
    let params = [("node_id", args.node.as_str()), ("node_pool", args.node_pool.as_str())];
    // Scripts get a list of one kind. CSI volumes are in no pool.
    let kind = args.kind.or((args.format.is_requested() || !args.node_pool.is_empty()).then_some(VolumeKind::Host));
    let (host, csi) = lookup::list(context, kind, &QueryOptions::default(), &params).await?;
    let is_csi = kind == Some(VolumeKind::Csi);
    if args.format.is_requested() {
        return if is_csi { args.format.render(&csi) } else { args.format.render(&host) };
    }
    let host = table(host, args.verbose);
    let csi = csi_status::table(csi);
    let style = context.style;
    Ok(match (host.is_empty(), csi.is_empty()) {
        (true, true) if is_csi => "No CSI volumes\n".to_owned(),
        (true, true) => "No host volumes\n".to_owned(),
        (false, true) => host.render(style),
        (true, false) => csi.render(style),
        (false, false) => {
            format!(
                "{}\n{}\n{}\n{}",
                style.bold("Host Volumes"),
                host.render(style),
                style.bold("CSI Volumes"),
                csi.render(style)
            )
        }
    })
}

pub(super) fn table(volumes: Vec<HostVolumeStub>, verbose: Verbose) -> Table {
    let mut table = Table::new(["ID", "Name", "Namespace", "Plugin ID", "Node ID", "Node Pool", "State"]);
    for volume in volumes {
        let id = verbose.id(&volume.id);
        let node = verbose.id(&volume.node_id);
        table.row([id, volume.name, volume.namespace, volume.plugin_id, node, volume.node_pool, volume.state]);
    }
    table
}

fn detail(volume: HostVolume, verbose: Verbose, style: Style) -> String {
    let modes =
        volume.requested_capabilities.iter().map(|mode| format!("{}/{}", mode.access_mode, mode.attachment_mode));
    let modes = modes.collect::<Vec<_>>().join(",");
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &volume.id)
        .add("Name", &volume.name)
        .add("Namespace", &volume.namespace)
        .add("Plugin ID", or_none(&volume.plugin_id))
        .add("Node ID", verbose.id(&volume.node_id))
        .add("Node Pool", &volume.node_pool)
        .add("Capacity", volume.capacity_bytes)
        .add("State", &volume.state)
        .add("Host Path", or_none(&volume.host_path))
        .add("Capabilities", or_none(&modes));
    if volume.migrate {
        pairs.add("Migrate", "true");
    }
    if let Some(moving) = &volume.moving {
        pairs.add("Moving To", format!("{} ({})", verbose.id(&moving.node_id), moving.phase));
    } else if !volume.move_failure.is_empty() {
        pairs.add("Not Moved", &volume.move_failure);
    }
    for notice in &volume.notices {
        pairs.add("Notice", reasons::sentence(notice));
    }
    let mut text = pairs.render();
    if !volume.allocations.is_empty() {
        let table = allocations::table(volume.allocations, verbose).render(style);
        text.push_str(&format!("\n{}\n{table}", style.bold("Allocations")));
    }
    text
}
