//! `orch volume snapshot …`.

use clap::Subcommand;
use orch_api::QueryOptions;
use orch_api::csi::CsiSnapshot;

use super::{Secrets, parse_pair};
use crate::commands::plugin;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, size, time_nanos};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum VolumeSnapshotCommand {
    /// Have the plugin create a snapshot of a volume
    Create {
        /// ID of the volume
        volume: String,
        /// Name of the snapshot in the storage
        name: String,
        /// Parameter for the plugin; can be repeated
        #[arg(long = "parameter", value_name = "key=value", value_parser = parse_pair)]
        parameters: Vec<(String, String)>,
        #[command(flatten)]
        secrets: Secrets,
    },
    /// List the snapshots in the storage of a plugin
    List {
        /// ID of the plugin, or a unique prefix of it [default: the only plugin]
        #[arg(long, default_value = "", hide_default_value = true)]
        plugin: String,
        /// Snapshots to ask the plugin for at a time; all are listed
        #[arg(long, value_name = "n", default_value_t = 30)]
        per_page: u32,
        /// The plugin's token for the first snapshot to list
        #[arg(long, value_name = "token", default_value = "", hide_default_value = true)]
        page_token: String,
        #[command(flatten)]
        secrets: Secrets,
    },
    /// Have the plugin delete a snapshot
    Delete {
        /// ID of the plugin
        plugin: String,
        /// ID of the snapshot
        snapshot: String,
        #[command(flatten)]
        secrets: Secrets,
    },
}

pub(super) async fn run(context: &Context, command: VolumeSnapshotCommand) -> CommandResult {
    let snapshots = match command {
        VolumeSnapshotCommand::Create { volume, name, parameters, secrets } => {
            let parameters = parameters.into_iter().collect();
            let secrets = secrets.into_map();
            let snapshot =
                CsiSnapshot { source_volume_id: volume, name, parameters, secrets, ..CsiSnapshot::default() };
            context.client.create_csi_snapshot(snapshot).await?.snapshots
        }
        VolumeSnapshotCommand::List { plugin, per_page, page_token, secrets } => {
            let options = QueryOptions { per_page, next_token: page_token, ..QueryOptions::default() };
            list(context, &plugin::find(context, &plugin).await?, options, secrets).await?
        }
        VolumeSnapshotCommand::Delete { plugin, snapshot, secrets } => {
            context.client.delete_csi_snapshot(&plugin, &snapshot, &secrets.into_map()).await?;
            return Ok(SUCCESS);
        }
    };
    let mut table = Table::new(["Snapshot ID", "Volume ID", "Size", "Create Time", "Ready?"]);
    for snapshot in snapshots {
        let created = time_nanos(snapshot.create_time.saturating_mul(1_000_000_000));
        table.row([
            snapshot.id,
            snapshot.external_source_volume_id,
            size(snapshot.size_bytes),
            created,
            snapshot.is_ready.to_string(),
        ]);
    }
    terminal::out(if table.is_empty() { "No snapshots\n".to_owned() } else { table.render(context.style) });
    Ok(SUCCESS)
}

async fn list(
    context: &Context,
    plugin: &str,
    mut options: QueryOptions,
    secrets: Secrets,
) -> anyhow::Result<Vec<CsiSnapshot>> {
    let secrets = secrets.into_map();
    let mut all = Vec::new();
    loop {
        let (page, _) = context.client.csi_snapshots(plugin, &secrets, &options).await?;
        all.extend(page.snapshots);
        if page.next_token.is_empty() || page.next_token == options.next_token {
            return Ok(all);
        }
        options.next_token = page.next_token;
    }
}
