//! `orch gitops sync`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;
use orch_api::gitops::{GitSource, SourceJobStatus, SourceStatus};
use orch_model::Nanos;

use super::status::{one_line, qualified};
use super::{SourceName, next_command, positive_duration};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::short_commit;
use crate::{monitor, retry, terminal};

/// Between two reads. The status of a large source changes all the time, and each read looks at all its jobs.
const PAUSE: std::time::Duration = std::time::Duration::from_millis(100);
/// Begins the line of a service. No job has a space in its ID.
const SERVICE: &str = "service ";

#[derive(Debug, clap::Args)]
pub(crate) struct SyncArgs {
    #[command(flatten)]
    source: SourceName,
    /// Go on although a task starts without its data, or a prune stops all jobs or more than five
    #[arg(long)]
    confirm: bool,
    /// Return at once
    #[arg(long)]
    detach: bool,
    /// Fail after this time; the source goes on
    #[arg(long, value_name = "duration", default_value = "15m", value_parser = positive_duration)]
    timeout: Nanos,
}

pub(super) async fn run(context: &Context, args: &SyncArgs) -> CommandResult {
    let name = &args.source.name;
    retry::idempotent_write(async || context.client.sync_source(name, args.confirm).await).await?;
    let status = next_command(context, "status", name);
    if args.detach {
        terminal::line(format!("Sync requested: `{status}` shows its progress"));
        return Ok(SUCCESS);
    }
    let followed = tokio::time::timeout(args.timeout.to_std(), follow(context, name)).await;
    let source =
        followed.ok().with_context(|| format!("the source {name:?} is still syncing after {}", args.timeout))??;
    source.warnings.iter().for_each(terminal::err);
    if !source.error.is_empty() {
        let subject = if source.commit == source.applied_commit {
            String::new()
        } else {
            format!(" at {}", short_commit(&source.commit))
        };
        bail!("the source {name:?} has failed{subject}:\n{}", source.error);
    } else if source.status != SourceStatus::Synced {
        let ending =
            if source.status == SourceStatus::Paused { "is paused" } else { &format!("has {}", source.status) };
        bail!("the source {name:?} {ending}: {status}");
    }
    terminal::line(format!("Source {name:?} is synced at {}", short_commit(&source.applied_commit)));
    Ok(SUCCESS)
}

/// Prints each change of a job until the source has come to rest, or has failed.
async fn follow(context: &Context, name: &str) -> anyhow::Result<GitSource> {
    let mut options = QueryOptions { wait: Some(monitor::WAIT), ..QueryOptions::default() };
    let mut shown: BTreeMap<String, String> = BTreeMap::new();
    loop {
        let (source, meta) = retry::read(async || context.client.source(name, &options).await).await?;
        options.index = meta.index;
        if !source.pending {
            print_changes(&source, &mut shown);
            if source.status != SourceStatus::Syncing {
                return Ok(source);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// A job or service that was healthy all along gets no line.
fn print_changes(source: &GitSource, shown: &mut BTreeMap<String, String>) {
    let mut parts = Vec::new();
    for job in &source.jobs {
        parts.push((qualified(&source.namespace, &job.namespace, &job.id), job.status, &job.reason));
    }
    for service in &source.services {
        let name = qualified(&source.namespace, &service.namespace, &service.name);
        parts.push((format!("{SERVICE}{name}"), service.status, &service.reason));
    }
    let mut lines = BTreeMap::new();
    for (name, status, reason) in parts {
        if status != SourceJobStatus::Healthy || shown.contains_key(&name) {
            let reason = if reason.is_empty() { String::new() } else { format!(": {}", one_line(reason)) };
            lines.insert(name, format!("{status}{reason}"));
        }
    }
    for name in shown.keys().filter(|name| !lines.contains_key(*name)) {
        let noun = if name.starts_with(SERVICE) { "a part" } else { "a job" };
        terminal::line(format!("{name}: no longer {noun} of this source"));
    }
    for (name, line) in lines.iter().filter(|(name, line)| shown.get(*name) != Some(line)) {
        terminal::line(format!("{name}: {line}"));
    }
    *shown = lines;
}
