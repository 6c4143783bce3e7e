//! `orch pack registry`, `orch pack list` and `orch pack deps vendor`.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use clap::Subcommand;
use orch_pack::{METADATA_FILE, Metadata};

use super::cache::{self, LATEST, Registry};
use super::download::Download;
use crate::commands::spec_file;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Style, Table, short_id};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RegistryCommand {
    /// Fetch the packs of a git repository into the cache
    Add(AddArgs),
    /// List the registries in the cache
    List,
    /// Fetch the packs of a registry again
    Update(Selection),
    /// Delete a registry, or a part of it, from the cache
    Delete(Selection),
}

#[derive(Debug, clap::Args)]
pub(crate) struct AddArgs {
    #[command(flatten)]
    selection: Selection,
    /// URL of a git repository with a folder `packs`
    source: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct Selection {
    /// Name of the registry
    name: String,
    /// Only this pack
    #[arg(long, value_name = "pack")]
    target: Option<String>,
    /// Branch, tag or commit [default: latest, which is the default branch; for delete, all]
    #[arg(long = "ref", value_name = "ref")]
    reference: Option<String>,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    /// Only the packs of this registry
    #[arg(long, value_name = "name")]
    registry: Option<String>,
    /// Only the packs at this branch, tag or commit
    #[arg(long = "ref", value_name = "ref")]
    reference: Option<String>,
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum DepsCommand {
    /// Copy each dependency from its source to the pack's folder `deps`
    Vendor {
        /// Folder of the pack
        #[arg(long, value_name = "folder", default_value = ".")]
        path: PathBuf,
    },
}

pub(super) fn run(command: &RegistryCommand) -> CommandResult {
    match command {
        RegistryCommand::Add(AddArgs { selection, source }) => fetch(selection, source)?,
        RegistryCommand::Update(selection) => fetch(selection, &find(&selection.name, None)?[0].source)?,
        RegistryCommand::Delete(selection) => delete(selection)?,
        RegistryCommand::List => {
            let mut table = Table::new(["Registry", "Ref", "Commit", "Source"]);
            for Registry { name, source, reference, local_ref } in Registry::all()? {
                table.row([name, reference, short_id(&local_ref), source]);
            }
            print_table(&table, "No registries: `orch pack registry add` adds one");
        }
    }
    Ok(SUCCESS)
}

fn print_table(table: &Table, if_empty: &str) {
    if table.is_empty() { terminal::line(if_empty) } else { terminal::out(table.render(Style::choose(false, false))) }
}

/// At least one.
fn find(name: &str, reference: Option<&str>) -> anyhow::Result<Vec<Registry>> {
    let mut found = Registry::all()?;
    found.retain(|registry| registry.name == name && reference.is_none_or(|wanted| wanted == registry.reference));
    ensure!(!found.is_empty(), "the cache has no such registry: `orch pack registry list` shows what it has");
    Ok(found)
}

fn fetch(selection: &Selection, source: &str) -> anyhow::Result<()> {
    let registry = Registry::new(&selection.name, selection.reference.as_deref().unwrap_or(LATEST))?;
    let download = Download::of_repository(source, &registry.reference)?;
    let is_wanted = |name: &str| selection.target.as_deref().is_none_or(|target| target == name);
    let mut fetched = Vec::new();
    for folder in cache::folders(&download.folder.join("packs")) {
        let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
        if !is_wanted(&name) {
            continue;
        }
        match registry.pack_directory(&name).and_then(|destination| download.copy(&folder, &destination)) {
            Ok(()) => fetched.push(name),
            Err(error) => terminal::err(format!("warning: packs/{name} is left out: {}", terminal::describe(&error))),
        }
    }
    let wanted = selection.target.as_deref().unwrap_or_default();
    ensure!(!fetched.is_empty(), "the repository has no pack in packs/{wanted}");
    for gone in registry.packs()?.iter().filter(|name| is_wanted(name) && !fetched.contains(name)) {
        remove(&registry.pack_directory(gone)?)?;
    }
    terminal::line(format!(
        "Registry {:?} has {} at {}",
        registry.name,
        fetched.join(", "),
        short_id(&download.commit)
    ));
    Registry { source: source.to_owned(), local_ref: download.commit.clone(), ..registry }.save()
}

fn delete(selection: &Selection) -> anyhow::Result<()> {
    let mut directories = Vec::new();
    for registry in find(&selection.name, selection.reference.as_deref())? {
        directories.push(
            selection.target.as_ref().map_or_else(|| registry.directory(), |pack| registry.pack_directory(pack))?,
        );
    }
    directories.retain(|directory| directory.exists());
    ensure!(!directories.is_empty(), "the registry has no such pack: `orch pack list` shows what it has");
    for directory in directories {
        remove(&directory)?;
        terminal::line(format!("Deleted {}", directory.display()));
    }
    Ok(())
}

fn remove(directory: &Path) -> anyhow::Result<()> {
    orch_host::tree::remove(directory).with_context(|| format!("cannot delete {}", directory.display()))
}

fn metadata(pack: &Path) -> anyhow::Result<Metadata> {
    Ok(Metadata::read(spec_file::read_at_most(&pack.join(METADATA_FILE), 16)?)?)
}

pub(super) fn list_packs(args: &ListArgs) -> CommandResult {
    let is_meant = |flag: &Option<String>, value: &str| flag.as_deref().is_none_or(|wanted| wanted == value);
    let mut table = Table::new(["Pack", "Version", "Registry", "Ref"]);
    for registry in Registry::all()? {
        if is_meant(&args.registry, &registry.name) && is_meant(&args.reference, &registry.reference) {
            for name in registry.packs()? {
                let version =
                    metadata(&registry.pack_directory(&name)?).map_or("invalid".to_owned(), |pack| pack.version);
                table.row([name, version, registry.name.clone(), registry.reference.clone()]);
            }
        }
    }
    print_table(&table, "No packs: `orch pack registry add` fetches some");
    Ok(SUCCESS)
}

pub(super) fn vendor(DepsCommand::Vendor { path }: &DepsCommand) -> CommandResult {
    let mut dependencies = metadata(path)?.dependencies;
    dependencies.retain(|dependency| !dependency.source.is_empty());
    ensure!(!dependencies.is_empty(), "the pack has no dependency with a `source`");
    // Aliases of one name share its folder.
    let mut origins = std::collections::BTreeMap::new();
    for dependency in &dependencies {
        let origin = (&dependency.source, &dependency.reference);
        let is_ambiguous = origins.insert(&dependency.name, origin).is_some_and(|other| other != origin);
        ensure!(
            !is_ambiguous,
            "two dependencies {:?} have different sources: give them different names",
            dependency.name
        );
    }
    for dependency in dependencies {
        let source = &dependency.source;
        let download = if source.starts_with(['.', '/']) {
            Download::of_folder(&path.join(source))
        } else {
            Download::of_repository(source, &dependency.reference)
        };
        let destination = path.join("deps").join(&dependency.name);
        let copied = download.and_then(|download| download.copy(&download.folder, &destination));
        copied.with_context(|| format!("cannot fetch the dependency {:?} from {source}", dependency.name))?;
        terminal::line(format!("Wrote {}", destination.display()));
    }
    Ok(SUCCESS)
}
