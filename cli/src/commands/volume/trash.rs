//! `orch volume trash …`.

use anyhow::bail;
use clap::Subcommand;
use orch_api::volume_trash::{TrashEntry, TrashListing, TrashRestoreRequest};

use super::{lookup, write};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Style, Table, Verbose, or_none, short_id, size};
use crate::terminal;

/// Maximum number of nodes that a warning names.
const MAX_NAMED: usize = 5;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum VolumeTrashCommand {
    /// List the namespace's data in the trash of all nodes
    List(VolumeTrashListArgs),
    /// Make an entry of the trash a host volume on its node
    Restore(VolumeTrashRestoreArgs),
    /// Erase one entry of the trash, or all of the namespace
    Empty(VolumeTrashEmptyArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeTrashListArgs {
    /// Show only entries with this name, or whose ID begins with it
    entry: Option<String>,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeTrashRestoreArgs {
    /// Exact name of the entry, or its ID, or at least 4 characters of that
    entry: String,
    /// Name of the volume [default: that of the entry]
    #[arg(long, value_name = "name")]
    name: Option<String>,
    /// ID of the entry's node, or a prefix of it, if several nodes have the entry
    #[arg(long, value_name = "node", default_value = "", hide_default_value = true)]
    node: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VolumeTrashEmptyArgs {
    /// Exact name of the entry, or its ID, or at least 4 characters of that [default: all entries]
    entry: Option<String>,
}

pub(super) async fn run(context: &Context, command: VolumeTrashCommand) -> CommandResult {
    match command {
        VolumeTrashCommand::List(args) => list(context, args).await,
        VolumeTrashCommand::Restore(args) => restore(context, args).await,
        VolumeTrashCommand::Empty(args) => empty(context, args).await,
    }
}

async fn list(context: &Context, args: VolumeTrashListArgs) -> CommandResult {
    let listing = context.client.volume_trash(&[("volume", args.entry.as_deref().unwrap_or_default())]).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&listing.entries)?);
    } else if listing.entries.is_empty() {
        terminal::line("The trash is empty");
    } else {
        terminal::out(table(&listing.entries, args.verbose).render(context.style));
    }
    if listing.omitted > 0 {
        terminal::err(format!("Warning: {} older entries are left out: name one to see it", listing.omitted));
    }
    warn_of_silent_nodes(&listing);
    Ok(SUCCESS)
}

async fn restore(context: &Context, args: VolumeTrashRestoreArgs) -> CommandResult {
    let mut entries = find_entries(context, &args.entry).await?;
    entries.retain(|entry| entry.volume.node_id.starts_with(&args.node));
    // The name of a deleted volume means that volume, not the copies that its moves have left.
    if entries.iter().any(|entry| entry.origin == TrashEntry::DELETED && entry.volume.name == args.entry) {
        entries.retain(|entry| entry.origin != TrashEntry::MOVED);
    }
    let volume = single_entry(entries, &args.entry)?.volume;
    let request = TrashRestoreRequest { id: volume.id, node_id: volume.node_id, name: args.name.unwrap_or_default() };
    write::print_result(context.in_namespace(&volume.namespace).client.restore_from_trash(&request).await?, "Restored")
}

async fn empty(context: &Context, args: VolumeTrashEmptyArgs) -> CommandResult {
    let erased = match &args.entry {
        Some(given) => {
            let volume = single_entry(find_entries(context, given).await?, given)?.volume;
            let params = [("id", volume.id.as_str()), ("node_id", volume.node_id.as_str())];
            context.in_namespace(&volume.namespace).client.empty_volume_trash(&params).await?
        }
        None => context.client.empty_volume_trash(&[]).await?,
    };
    for TrashEntry { volume, node_name, bytes, .. } in &erased.entries {
        terminal::line(format!(
            "Erased {} ({}, {}) on node {node_name:?}",
            volume.name,
            short_id(&volume.id),
            size(*bytes)
        ));
    }
    if erased.omitted > 0 {
        terminal::line(format!("Erased {} older entries", erased.omitted));
    } else if erased.entries.is_empty() {
        terminal::line("Nothing was erased");
    }
    warn_of_silent_nodes(&erased);
    Ok(SUCCESS)
}

/// The entries with this name, or else those with this ID.
async fn find_entries(context: &Context, given: &str) -> anyhow::Result<Vec<TrashEntry>> {
    let listing = context.client.volume_trash(&[("volume", given)]).await?;
    warn_of_silent_nodes(&listing);
    let mut entries = listing.entries;
    let is_name = entries.iter().any(|entry| entry.volume.name == given);
    entries.retain(
        |entry| if is_name { entry.volume.name == given } else { lookup::is_id_prefix(given, &entry.volume.id) },
    );
    Ok(entries)
}

fn single_entry(mut entries: Vec<TrashEntry>, given: &str) -> anyhow::Result<TrashEntry> {
    if entries.len() > 1 {
        let table = table(&entries, Verbose { on: true }).render(Style::Plain);
        bail!("{given:?} matches several entries of the trash: name one by its ID\n\n{}", table.trim_end());
    }
    entries.pop().ok_or_else(|| anyhow::anyhow!("The namespace's trash has no entry with the name or ID {given:?}"))
}

fn table(entries: &[TrashEntry], verbose: Verbose) -> Table {
    let mut table = Table::new(["ID", "Name", "Namespace", "Origin", "Node ID", "Size", "Since", "Expires"]);
    for TrashEntry { volume, origin, bytes, trash_time, expire_time, .. } in entries {
        table.row([
            verbose.id(&volume.id),
            volume.name.clone(),
            or_none(&volume.namespace).to_owned(),
            origin.clone(),
            verbose.id(&volume.node_id),
            size(*bytes),
            verbose.time(*trash_time),
            crate::output::time_nanos(*expire_time),
        ]);
    }
    table
}

fn warn_of_silent_nodes(listing: &TrashListing) {
    let mut nodes: Vec<_> = listing.silent_nodes.iter().take(MAX_NAMED).map(|id| short_id(id)).collect();
    let more = listing.silent_nodes.len() - nodes.len();
    nodes.extend((more > 0).then(|| format!("and {more} more")));
    if !nodes.is_empty() {
        terminal::err(format!("Warning: these nodes have not answered: {}", nodes.join(", ")));
    }
}
