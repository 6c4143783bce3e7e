//! `orch volume status`.

use anyhow::bail;
use orch_api::client::QueryOptions;
use orch_api::{HostVolume, HostVolumeStub};

use super::check_type;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, Table, Verbose, or_none};
use crate::terminal;
use crate::views::allocations;

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeStatusArgs {
    /// ID or name of the volume, or a unique prefix of it; lists all volumes if omitted
    volume: Option<String>,
    /// Volume type; only host is supported
    #[arg(long = "type", value_name = "type", default_value = "host")]
    kind: String,
    /// List only volumes of this node
    #[arg(long, value_name = "node", default_value = "", hide_default_value = true)]
    node: String,
    /// List only volumes of this node pool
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
    check_type(&args.kind)?;
    if let Some(given) = &args.volume {
        let found = find(context, given).await?;
        let context = context.in_namespace(&found.namespace);
        let (mut volume, _) = context.client.host_volume(&found.id, &QueryOptions::default()).await?;
        if args.short {
            volume.allocations.clear();
        }
        let text = if args.format.is_requested() {
            args.format.render(&volume)?
        } else {
            detail(volume, args.verbose, context.style)
        };
        terminal::out(text);
        return Ok(SUCCESS);
    }
    let params = [("node_id", args.node.as_str()), ("node_pool", args.node_pool.as_str())];
    let (volumes, _) = context.client.host_volumes(&QueryOptions::default(), &params).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&volumes)?);
    } else if volumes.is_empty() {
        terminal::line("No host volumes");
    } else {
        terminal::out(table(volumes, args.verbose).render(context.style));
    }
    Ok(SUCCESS)
}

/// The volume whose ID or name is `given`, or the only one whose ID or name begins with it.
pub(super) async fn find(context: &Context, given: &str) -> anyhow::Result<HostVolumeStub> {
    let namespace = context.client.config().namespace.is_empty().then(|| "*".to_owned());
    let options = QueryOptions { prefix: given.to_owned(), namespace, ..QueryOptions::default() };
    let (mut found, _) = context.client.host_volumes(&options, &[]).await?;
    if found.iter().filter(|volume| volume.name == given || volume.id == given).count() == 1 {
        found.retain(|volume| volume.name == given || volume.id == given);
    }
    if found.len() > 1 {
        let table = table(found, Verbose { on: true }).render(Style::Plain);
        bail!("Prefix matched multiple volumes\n\n{}", table.trim_end());
    }
    found.pop().ok_or_else(|| anyhow::anyhow!("No volume with the prefix or ID {given:?}"))
}

fn table(volumes: Vec<HostVolumeStub>, verbose: Verbose) -> Table {
    let mut table = Table::new(["ID", "Name", "Namespace", "Plugin ID", "Node ID", "Node Pool", "State"]);
    for volume in volumes {
        let (id, node) = (verbose.id(&volume.id), verbose.id(&volume.node_id));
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
    let mut text = pairs.render();
    if !volume.allocations.is_empty() {
        let table = allocations::table(volume.allocations, verbose).render(style);
        text.push_str(&format!("\n{}\n{table}", style.bold("Allocations")));
    }
    text
}
