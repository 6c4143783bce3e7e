//! Checks that allocations stay within their `ephemeral_disk`.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use orch_failure::ErrorChain;
use orch_model::allocation::EventKind;
use orch_model::{AllocId, MebiBytes};
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

use crate::alloc::dir::AllocDir;
use crate::alloc::pacing;
use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::runner::{KillReason, RunningTask, TaskInput};
use crate::context::Context;
use crate::metrics;

/// Number of directory entries after which the scan pauses, to leave disk and CPU to the tasks.
const BURST: u32 = 1000;
const PAUSE: Duration = Duration::from_millis(10);

/// Checks all running allocations periodically, until `shutdown`.
pub(crate) async fn watch(context: Arc<Context>, registry: Registry, shutdown: CancellationToken) {
    let mut ticks = interval(context.config.disk_watch_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut exceeded = BTreeSet::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = shutdown.cancelled() => return,
        }
        let views = registry.running();
        let running: BTreeSet<AllocId> = views.iter().map(|view| view.alloc.id).collect();
        exceeded.retain(|id| running.contains(id));
        let gap = pacing::gap(context.config.disk_watch_interval, views.len());
        for view in views {
            let Some(limit) = limit(&view) else { continue };
            if shutdown.run_until_cancelled(sleep(gap)).await.is_none() {
                return;
            }
            let dirs = task_written_dirs(&context.config.alloc_dir, &view);
            let stop = shutdown.clone();
            let in_drivers = driver_usage(&view).await;
            let used = match tokio::task::spawn_blocking(move || scan(&dirs, &stop)).await {
                Ok(Some(used)) => used.saturating_add(in_drivers),
                Ok(None) => return,
                Err(error) => {
                    error!(%error, "disk usage scan panicked: disk limits are no longer checked");
                    return;
                }
            };
            check(&view, used, limit, &mut exceeded, context.config.enforce_disk_limit);
        }
    }
}

/// The allocation's limit in bytes, if its job sets one.
fn limit(view: &AllocView) -> Option<u64> {
    let MebiBytes(mib) = view.alloc.usage.disk;
    (mib > 0).then(|| mib.saturating_mul(1 << 20))
}

/// Bytes that drivers store for the tasks outside of the allocation directory, such as container layers.
async fn driver_usage(view: &AllocView) -> u64 {
    let mut bytes: u64 = 0;
    for RunningTask { id, driver } in view.running_tasks().await.unwrap_or_default() {
        match driver.disk_usage(&id).await {
            Ok(used) => bytes = bytes.saturating_add(used),
            Err(error) => {
                let error = ErrorChain(&error).to_string();
                debug!(alloc_id = %id.alloc_id, task = id.task, error, "cannot measure the disk usage of a task");
            }
        }
    }
    bytes
}

/// Reports an allocation that exceeds its limit. With `enforce`, it fails if it still does in the next check.
fn check(view: &AllocView, used: u64, limit: u64, exceeded: &mut BTreeSet<AllocId>, enforce: bool) {
    let id = view.alloc.id;
    if used <= limit {
        if exceeded.remove(&id) {
            info!(alloc_id = %id, used_bytes = used, limit_bytes = limit, "allocation is within its disk limit again");
        }
        return;
    }
    let message = format!(
        "Disk limit exceeded: the allocation uses {} MiB, and its ephemeral_disk has {} MiB",
        used.div_ceil(1 << 20),
        limit >> 20
    );
    let event = EventKind::DiskExceeded(message.into());
    let input = if exceeded.insert(id) {
        warn!(alloc_id = %id, used_bytes = used, limit_bytes = limit, "disk limit exceeded");
        metrics::disk_exceeded();
        TaskInput::Note(event.into())
    } else if enforce {
        warn!(alloc_id = %id, used_bytes = used, limit_bytes = limit, "killing allocation: disk limit exceeded");
        TaskInput::Kill(KillReason::Failed(Box::new(event.into())))
    } else {
        return;
    };
    if let Some(runner) = &view.runner {
        runner.notify_tasks(input);
    }
}

/// Directories whose contents count: those that tasks write to, including their logs. Files that the agent creates do
/// not.
fn task_written_dirs(alloc_dir: &Path, view: &AllocView) -> Vec<PathBuf> {
    let dir = AllocDir::new(alloc_dir, view.alloc.id);
    let tasks = view.alloc.task_group().into_iter().flat_map(|group| &group.tasks);
    let own = tasks.flat_map(|task| {
        let dirs = dir.task(&task.name);
        // The last one is the writable layer of the `exec` driver's images.
        [dirs.task.join("tmp"), dirs.local, dirs.task.join("private/image/changes")]
    });
    std::iter::once(dir.shared()).chain(own).collect()
}

/// Disk space used by the directories, in bytes. Mounts are not entered. `None` if cancelled.
fn scan(dirs: &[PathBuf], stop: &CancellationToken) -> Option<u64> {
    let mut used: u64 = 0;
    let mut seen: u32 = 0;
    for dir in dirs {
        let Ok(root) = fs::symlink_metadata(dir) else { continue };
        let mut pending = vec![dir.clone()];
        while let Some(dir) = pending.pop() {
            // Errors are ignored: files can disappear during the scan.
            for entry in fs::read_dir(&dir).into_iter().flatten().flatten() {
                seen += 1;
                if seen.is_multiple_of(BURST) {
                    std::thread::sleep(PAUSE);
                }
                if stop.is_cancelled() {
                    return None;
                }
                let Ok(metadata) = entry.metadata() else { continue };
                if metadata.dev() != root.dev() {
                    continue;
                }
                let bytes = metadata.blocks().saturating_mul(512);
                if metadata.is_dir() {
                    used = used.saturating_add(bytes);
                    pending.push(entry.path());
                } else {
                    // Each hard link counts for its share.
                    used = used.saturating_add(bytes / metadata.nlink().max(1));
                }
            }
        }
    }
    Some(used)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hard_links_and_sparse_files_count_once_and_symbolic_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        fs::create_dir_all(&deep).unwrap();
        fs::write(deep.join("data"), vec![1; 1 << 20]).unwrap();
        fs::hard_link(deep.join("data"), deep.join("again")).unwrap();
        std::os::unix::fs::symlink("/usr", deep.join("link")).unwrap();
        let sparse = fs::File::create(dir.path().join("sparse")).unwrap();
        sparse.set_len(1 << 30).unwrap();
        let dirs = [dir.path().to_owned(), dir.path().join("none")];
        let used = scan(&dirs, &CancellationToken::new()).unwrap();
        assert!((1 << 20..(1 << 20) + (1 << 17)).contains(&used), "{used}");
        let stop = CancellationToken::new();
        stop.cancel();
        assert_eq!(scan(&dirs, &stop), None);
    }
}
