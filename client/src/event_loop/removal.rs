//! Removal of allocations and their directories.

use std::io::ErrorKind;
use std::sync::Arc;

use orch_failure::ErrorChain;
use orch_model::{AllocId, Allocation};
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::EventLoop;
use super::collection::ended_at;
use crate::alloc::dir::AllocDir;
use crate::alloc::hooks::allocation::AllocHooks;
use crate::alloc::runner::KillReason;
use crate::error::Error;
use crate::metrics;
use crate::node::volumes::HostVolumes;

impl EventLoop {
    /// Removes an allocation that the servers no longer have, after stopping it.
    pub(super) fn remove_alloc(&mut self, id: AllocId) {
        self.outbox.remove(id);
        self.hold.allocs.remove(&id);
        self.waiting.remove(&id);
        self.stand_ins.remove(&id);
        self.fallbacks.remove(&id);
        let Some(entry) = self.allocs.get_mut(&id) else { return };
        entry.removed = true;
        self.context.storage.volumes.note_stop(id);
        match &entry.runner {
            Some(runner) => drop(runner.stop(KillReason::Requested)),
            None => self.clean_up_removed(id),
        }
        self.publish(id);
    }

    /// Removes the leftovers of an allocation without a runner.
    pub(super) fn clean_up(&mut self, id: AllocId) {
        // After a crash or a reboot, drivers may still have tasks of it.
        for task in self.earlier_tasks.take_listed(id) {
            self.cleanups.spawn(async move {
                task.destroy().await;
                None
            });
        }
        self.remove_dir(id);
    }

    /// Removes the directory of an allocation, after archiving the end of its logs if the allocation is known. A sticky
    /// disk goes into the trash.
    pub(super) fn remove_dir(&mut self, id: AllocId) {
        let dir = AllocDir::new(&self.context.config.alloc_dir, id);
        let limit = Arc::clone(&self.collection.parallel_removals);
        let context = Arc::clone(&self.context);
        let now = context.clock.now();
        let logs = self.allocs.get(&id).map(|entry| {
            let ended = Some(ended_at(entry)).filter(|ended| !ended.is_none()).unwrap_or(now);
            context.log_archive.announce((&*entry.alloc).into(), ended, dir.logs())
        });
        let alloc = self.allocs.get(&id).map(|entry| Arc::clone(&entry.alloc));
        self.cleanups.spawn(async move {
            // After a crash or a reboot, no runner may have done this.
            AllocHooks::new().postrun(&context, id).await;
            // An error is impossible: the semaphore is never closed.
            let _permit = limit.acquire().await;
            let began = Instant::now();
            let remove = move || {
                if let Some(logs) = logs {
                    context.log_archive.keep(&logs, context.clock.proven(context.config.log_retention.max_age.into()));
                }
                trash_sticky_disk(&context.storage.volumes, &dir, id, alloc.as_deref())?;
                dir.remove()
            };
            match spawn_blocking(remove).await {
                Ok(Ok(())) => metrics::dir_removed(began.elapsed()),
                Ok(Err(error)) => {
                    warn!(alloc_id = %id, error = ErrorChain(&error).to_string(), "cannot remove an allocation directory");
                }
                Err(error) => error!(alloc_id = %id, %error, "removing an allocation directory panicked"),
            }
            Some(id)
        });
    }

    /// Deletes the records of an allocation once its directory is removed.
    pub(super) fn cleanup_ended(&mut self, ended: Result<Option<AllocId>, JoinError>) {
        let id = match ended {
            Ok(Some(id)) => id,
            Ok(None) => return,
            Err(error) => {
                error!(%error, "cleanup panicked");
                return;
            }
        };
        let Some(entry) = self.allocs.get(&id) else { return };
        if entry.collected {
            self.collection.dir_removed();
        }
        let group = entry.alloc.task_group();
        let tasks: Vec<String> =
            group.map_or_else(Vec::new, |group| group.tasks.iter().map(|task| task.name.clone()).collect());
        if entry.removed {
            debug!(alloc_id = %id, "allocation removed");
            self.allocs.remove(&id);
            self.context.state.delete_alloc(id);
        }
        self.context.state.delete_tasks(id, tasks);
        self.publish(id);
    }
}

/// Moves the data that no successor has taken from this directory into the trash. An unknown allocation may have had a
/// sticky disk, too. Blocks.
fn trash_sticky_disk(
    volumes: &HostVolumes,
    dir: &AllocDir,
    id: AllocId,
    alloc: Option<&Allocation>,
) -> Result<(), Error> {
    if !volumes.has_trash() || !alloc.is_none_or(Allocation::has_sticky_disk) || !dir.reduce_to_data()? {
        return Ok(());
    }
    match volumes.trash_sticky_disk(id, alloc, dir.root()) {
        // The trash would give way on this disk at once.
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            warn!(alloc_id = %id, "disk is full: erasing a sticky disk instead of moving it into the trash");
            Ok(())
        }
        moved => moved.map_err(Error::io("move into the trash", dir.root())),
    }
}
