//! `orch operator snapshot restore -dry-run`.

use anyhow::Context as _;
use orch_server::backup::{self, Consequence, JobEffect, JobRevision, RestorePreview};
use orch_server::clock::wall_clock;

use crate::context::Context;
use crate::output::Table;
use crate::terminal;

/// Restores a backup on a copy of the cluster's state, and prints the difference.
///
/// The preview runs in this process. If it were a parameter of the request, older servers would ignore it and restore
/// the backup.
pub(super) async fn show(context: &Context, archive: &[u8]) -> anyhow::Result<()> {
    let scratch = std::env::temp_dir();
    let (manifest, saved) = backup::load(archive, &scratch)?;
    let current = context.client.save_snapshot(false).await?;
    let (cluster, current) = backup::load(&current, &scratch).context("cannot read the state of the cluster")?;
    anyhow::ensure!(
        manifest.rules <= cluster.rules,
        "the backup needs rules version {}, which not all servers support: upgrade them",
        manifest.rules
    );
    let RestorePreview { jobs: effects, consequences } = backup::preview(&current, &saved, wall_clock())?;
    let mut table = Table::new(["Namespace", "Job", "Now", "Restored", "Start", "Stop", "Keep"]);
    for (job, effect) in effects.iter().filter(|(_, effect)| effect.is_change()) {
        let names =
            [job.namespace.to_string(), job.job_id.to_string(), revision(effect.now), revision(effect.restored)];
        table.row(names.into_iter().chain([effect.start, effect.stop, effect.keep].map(|count| count.to_string())));
    }
    if !table.is_empty() {
        terminal::out(format!("{}\n", table.render(context.style)));
    }
    let mut table = Table::new(["Kind", "Name", "Effect"]);
    for Consequence { kind, name, effect } in consequences {
        table.row([kind.to_owned(), name, effect]);
    }
    if !table.is_empty() {
        terminal::out(format!("{}\n", table.render(context.style)));
    }
    let total = |count: fn(&JobEffect) -> u32| effects.values().map(count).sum::<u32>();
    terminal::line(format!(
        "Allocations: {} would start, {} would stop, {} would keep running. Nothing was changed.",
        total(|effect| effect.start),
        total(|effect| effect.stop),
        total(|effect| effect.keep)
    ));
    if manifest.cluster_id != cluster.cluster_id {
        terminal::err(
            "Warning: the backup is of another cluster. Its allocations that still run go on if their nodes return, \
             and its secrets need `orch operator keyring recover`.",
        );
    }
    Ok(())
}

fn revision(job: Option<JobRevision>) -> String {
    match job {
        None => "<none>".to_owned(),
        Some(JobRevision { version, is_stopped: false }) => format!("version {version}"),
        Some(JobRevision { version, is_stopped: true }) => format!("version {version}, stopped"),
    }
}
