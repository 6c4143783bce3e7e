//! `orch operator snapshot …`.

use std::fs::{self, File, OpenOptions};
use std::io::{BufReader, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Subcommand;
use jiff::Zoned;
use orch_http::Filter;
use orch_server::backup::{self, Manifest};
use serde::Serialize;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, to_json};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum SnapshotCommand {
    /// Save the cluster state to a file
    Save {
        /// Read from this server even if it has no leader
        #[arg(long)]
        stale: bool,
        /// Accepted for Nomad's scripts: a backup never has a key in plain text
        #[arg(long)]
        redact: bool,
        /// File to write [default: orch-state-DATE-SECONDS.snap]
        file: Option<PathBuf>,
    },
    /// Replace the cluster state with a backup
    Restore {
        /// Show the allocations, launches, disks and regions that it would touch, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// Backup file
        file: PathBuf,
    },
    /// Verify a backup and show its contents
    Inspect {
        #[command(flatten)]
        format: DataFormat,
        /// Backup file
        file: PathBuf,
    },
    /// Print the jobs, nodes, allocations, evaluations and deployments of a backup as JSON
    State {
        /// Print only the records that this expression selects, such as 'JobID == "web"'
        #[arg(long)]
        filter: Option<String>,
        /// Backup file
        file: PathBuf,
    },
    /// Verify a backup; it needs no redaction, because it never has a key in plain text
    Redact {
        /// Backup file
        file: PathBuf,
    },
}

pub(super) async fn run(context: &Context, command: SnapshotCommand) -> CommandResult {
    // Reading a backup takes the code of all tables.
    anyhow::ensure!(cfg!(feature = "server"), "this binary is only a client: backups need the full one");
    match command {
        SnapshotCommand::Save { stale, redact: _, file } => {
            let backup = context.client.save_snapshot(stale).await?;
            let (manifest, _) = backup::read(&backup[..], &std::env::temp_dir())
                .context("the agent sent an incomplete or damaged backup")?;
            let file = file.unwrap_or_else(|| default_name(&Zoned::now()).into());
            write(&file, &backup).with_context(|| format!("cannot write {}", file.display()))?;
            // With /dev/stdout, the message would end up in the backup.
            if fs::symlink_metadata(&file).is_ok_and(|written| written.is_file()) {
                terminal::line(format!("State file written to {}", file.display()));
            }
            if let Some(key) = manifest.needs_key {
                terminal::err(format!(
                    "Warning: variables and tokens in this backup cannot be read without the file {key}.key of a server. \
                     Create a recovery key once with `orch operator keyring recovery-key`, or keep a copy of that file."
                ));
            }
        }
        SnapshotCommand::Restore { dry_run: true, file } => {
            super::restore_preview::show(context, &read(&file)?).await?
        }
        SnapshotCommand::Restore { dry_run: false, file } => {
            context.client.restore_snapshot(read(&file)?.into()).await?;
            terminal::line("Snapshot Restored");
        }
        SnapshotCommand::Inspect { format, file } => {
            let summary = inspect(&file).with_context(|| format!("cannot read the backup {}", file.display()))?;
            terminal::out(if format.is_requested() { format.render(&summary)? } else { summary.render(context) });
        }
        SnapshotCommand::State { filter, file } => {
            let filter = filter.as_deref().filter(|text| !text.is_empty()).map(Filter::parse_condition).transpose();
            let filter = filter.map_err(|why| anyhow::anyhow!("invalid filter expression: {why}"))?;
            terminal::out(state_as_json(&read(&file)?, filter.as_ref())?);
        }
        SnapshotCommand::Redact { file } => {
            inspect(&file).with_context(|| format!("cannot read the backup {}", file.display()))?;
            terminal::line("The backup has no key in plain text, and was not changed. Its job files may hold secrets.");
        }
    }
    Ok(SUCCESS)
}

fn read(file: &Path) -> anyhow::Result<Vec<u8>> {
    fs::read(file).with_context(|| format!("cannot read {}", file.display()))
}

/// The records of a backup as the API shows them, under the names that Nomad's command has for its tables.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SnapshotState {
    allocs: Vec<orch_api::Allocation>,
    deployments: Vec<orch_api::Deployment>,
    evals: Vec<orch_api::Evaluation>,
    jobs: Vec<orch_model::Job>,
    nodes: Vec<orch_api::Node>,
}

fn state_as_json(archive: &[u8], filter: Option<&Filter>) -> anyhow::Result<String> {
    let (_, state) = backup::load(archive, &std::env::temp_dir())?;
    let allocs = state.allocs().map(|alloc| {
        let node_name = state.node(&alloc.node_id).map_or("", |node| &node.described.name);
        orch_api::Allocation::of(alloc, node_name, state.eval(&alloc.placing_eval()).map(AsRef::as_ref))
    });
    to_json(&SnapshotState {
        allocs: selected(allocs, filter),
        deployments: selected(state.deployments().map(|deployment| orch_api::Deployment::of(deployment)), filter),
        evals: selected(state.evals().map(|eval| orch_api::Evaluation::of(eval)), filter),
        jobs: selected(state.jobs().map(|row| row.to_job()), filter),
        nodes: selected(state.nodes().map(|node| orch_api::Node::of(node)), filter),
    })
}

fn selected<T: Serialize>(records: impl Iterator<Item = T>, filter: Option<&Filter>) -> Vec<T> {
    // By way of text, so that the serialiser of each record is compiled once.
    let json = |record: &T| serde_json::from_str(&to_json(record).ok()?).ok();
    records
        .filter(|record| filter.is_none_or(|filter| json(record).is_some_and(|document| filter.selects(&document))))
        .collect()
}

fn default_name(now: &Zoned) -> String {
    format!("orch-state-{}-{}.snap", now.strftime("%Y%m%d"), now.timestamp().as_second())
}

/// Writes a file atomically, with mode 0600: a backup contains the secrets in job files.
fn write(file: &Path, content: &[u8]) -> std::io::Result<()> {
    if fs::symlink_metadata(file).is_ok_and(|existing| !existing.is_file()) {
        // Devices, pipes and links, such as /dev/stdout, must not be replaced by a regular file.
        return OpenOptions::new().write(true).truncate(true).open(file)?.write_all(content);
    }
    let directory = file.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
    temporary.write_all(content)?;
    temporary.as_file().sync_all()?;
    temporary.persist(file).map(drop).map_err(|error| error.error)
}

/// Contents of a backup.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SnapshotSummary {
    meta: SnapshotMeta,
    size: u64,
    stats: Vec<RecordStats>,
}

/// The manifest, and those of its values that Nomad has too, under Nomad's names.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct SnapshotMeta {
    #[serde(flatten)]
    manifest: Manifest,
    index: u64,
    size: u64,
    /// Version of the archive's format.
    version: u32,
}

/// Number and size of the records of one kind.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
struct RecordStats {
    name: String,
    count: u64,
    size: u64,
    /// Nomad's name for `size`.
    sum: u64,
}

fn inspect(file: &Path) -> anyhow::Result<SnapshotSummary> {
    let archive = File::open(file)?;
    let size = archive.metadata()?.len();
    let (manifest, state) = backup::read(BufReader::new(archive), &std::env::temp_dir())?;
    let meta = SnapshotMeta { index: manifest.index.0, size, version: manifest.format, manifest };
    let kinds = backup::contents(state)?;
    let stats = kinds.into_iter().map(|(name, (count, size))| RecordStats { name, count, size, sum: size }).collect();
    Ok(SnapshotSummary { meta, size, stats })
}

impl SnapshotSummary {
    fn render(&self, context: &Context) -> String {
        let Manifest { format, version, rules, index, cluster_id, time, needs_key } = &self.meta.manifest;
        let time = jiff::Timestamp::from_nanosecond(i128::from(time.0)).map(|time| time.to_string());
        let mut pairs = Pairs::new();
        pairs
            .add("Cluster ID", cluster_id.map(|id| id.to_string()).unwrap_or_default())
            .add("Size", self.size)
            .add("Index", index)
            .add("Time", time.unwrap_or_default())
            .add("Version", version)
            .add("Rules", rules)
            .add("Format", format);
        if let Some(key) = needs_key {
            pairs.add("Secrets", format!("lost without {key}.key of a server"));
        }
        let mut table = Table::new(["Type", "Count", "Size"]);
        for RecordStats { name, count, size, sum: _ } in &self.stats {
            table.row([name.clone(), count.to_string(), size.to_string()]);
        }
        format!("{}\n{}", pairs.render(), table.render(context.style))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_file_name_has_the_date() {
        let now = jiff::Timestamp::from_second(1_766_000_000).unwrap().to_zoned(jiff::tz::TimeZone::UTC);
        assert_eq!(default_name(&now), "orch-state-20251217-1766000000.snap");
    }

    #[test]
    fn an_existing_backup_is_replaced_atomically_by_a_private_file() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("state.snap");
        write(&file, b"old, and longer").unwrap();
        write(&file, b"new").unwrap();
        assert_eq!(fs::read(&file).unwrap(), b"new");
        assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
