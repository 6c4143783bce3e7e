//! Recovery after a restart of the agent or a reboot of the machine.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use orch_client_rules::offline::{SHORT_HOLD, restart_delay};
use orch_driver::{Driver, TaskHandle, TaskId};
use orch_failure::ErrorChain;
use orch_model::allocation::TaskRunState;
use orch_model::{AllocId, Allocation};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use super::EventLoop;
use crate::alloc::dir;
use crate::alloc::runner::destroy;
use crate::state::StoredTask;

/// How long a driver may take to list its tasks.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// Tasks of the agent's previous run: as the local state records them, and as the drivers list them.
///
/// Usually both have the same tasks. After a crash or a damaged local state, the drivers' lists fill the gaps.
#[derive(Debug, Default)]
pub(super) struct EarlierTasks {
    stored: BTreeMap<(AllocId, String), StoredTask>,
    listed: BTreeMap<TaskId, ListedTask>,
}

/// A task that a driver still has.
#[derive(Debug, Clone)]
pub(super) struct ListedTask {
    handle: TaskHandle,
    driver: Arc<dyn Driver>,
}

impl ListedTask {
    /// Stops the task if it runs, and releases its resources.
    pub(super) async fn destroy(self) {
        destroy(self.driver.as_ref(), &self.handle.id).await;
    }
}

impl EarlierTasks {
    pub(super) fn new(stored: BTreeMap<(AllocId, String), StoredTask>) -> Self {
        Self { stored, listed: BTreeMap::new() }
    }

    async fn list(&mut self, drivers: &BTreeMap<String, Arc<dyn Driver>>) {
        let lists = drivers.iter().map(|(name, driver)| async move {
            let listed = timeout(LIST_TIMEOUT, driver.list()).await;
            (name, driver, listed)
        });
        for (name, driver, listed) in join_all(lists).await {
            match listed {
                Ok(Ok(handles)) => self.listed.extend(
                    handles
                        .into_iter()
                        .map(|handle| (handle.id.clone(), ListedTask { handle, driver: Arc::clone(driver) })),
                ),
                Ok(Err(error)) => {
                    warn!(driver = name, error = ErrorChain(&error).to_string(), "driver failed to list its tasks")
                }
                Err(_elapsed) => warn!(driver = name, "driver did not list its tasks in time"),
            }
        }
    }

    pub(super) fn put(&mut self, alloc: AllocId, task: &str, stored: StoredTask) {
        self.stored.insert((alloc, task.to_owned()), stored);
    }

    /// Whether any task of the allocation had started.
    pub(super) fn has_started(&self, alloc: AllocId) -> bool {
        let stored = self.stored.range((alloc, String::new())..).next();
        stored.is_some_and(|((id, _), _)| *id == alloc) || self.listed.keys().any(|task| task.alloc_id == alloc)
    }

    /// Whether all tasks of the allocation had ended. The node's copy of its record does not tell.
    fn has_ended(&self, alloc: &Allocation) -> bool {
        let mut tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
        let is_dead = |stored: &StoredTask| stored.state.state == TaskRunState::Dead;
        tasks.all(|task| self.stored.get(&(alloc.id, task.name.clone())).is_some_and(is_dead))
    }

    /// Takes the records of an allocation's tasks, in the order of its group.
    pub(super) fn take(&mut self, alloc: &Allocation) -> Vec<Option<StoredTask>> {
        let tasks = alloc.task_group().map_or(&[][..], |group| &group.tasks);
        tasks.iter().map(|task| self.take_task(alloc.id, &task.name)).collect()
    }

    fn take_task(&mut self, alloc: AllocId, task: &str) -> Option<StoredTask> {
        let mut stored = self.stored.remove(&(alloc, task.to_owned()));
        let runs = self.listed.keys().filter(|listed| listed.alloc_id == alloc && listed.task == task);
        let latest = runs.max_by_key(|listed| listed.run).cloned();
        if let Some(ListedTask { handle, .. }) = latest.and_then(|latest| self.listed.remove(&latest)) {
            let known = stored.get_or_insert_with(StoredTask::default);
            // The record is missing or outdated: the agent was killed before it could save the start.
            if known.handle.is_none() && known.run <= handle.id.run || known.run < handle.id.run {
                known.run = handle.id.run;
                known.state.state = TaskRunState::Pending;
                known.handle = Some(handle);
            }
        }
        stored
    }

    /// Takes the tasks of an allocation that drivers still have.
    pub(super) fn take_listed(&mut self, alloc: AllocId) -> Vec<ListedTask> {
        let ids: Vec<TaskId> = self.listed.keys().filter(|task| task.alloc_id == alloc).cloned().collect();
        ids.iter().filter_map(|id| self.listed.remove(id)).collect()
    }
}

/// Allocations that don't start after a reboot before a server confirms them: they may have been replaced meanwhile.
#[derive(Debug, Default)]
pub(super) struct RebootHold {
    pub(super) allocs: BTreeSet<AllocId>,
    /// Start times of the held allocations that need no server.
    deadlines: BTreeSet<(Instant, AllocId)>,
}

impl RebootHold {
    /// Waits for the next deadline; forever if there is none.
    pub(super) async fn expired(&self) {
        match self.deadlines.first() {
            Some((deadline, _)) => tokio::time::sleep_until(*deadline).await,
            None => std::future::pending().await,
        }
    }

    /// Ends the hold and returns its allocations.
    pub(super) fn release(&mut self) -> BTreeSet<AllocId> {
        std::mem::take(self).allocs
    }
}

impl EventLoop {
    /// Recovers the allocations of the local state. After a reboot they are put on hold instead.
    pub(super) async fn restore(&mut self) {
        let ran_before = !self.allocs.is_empty() || self.meta.boots > 1;
        if ran_before || self.context.config.alloc_dir.exists() {
            self.earlier_tasks.list(&self.context.node.drivers).await;
        }
        let ids: Vec<AllocId> = self.allocs.keys().copied().collect();
        if ids.is_empty() {
            return;
        }
        info!(allocations = ids.len(), rebooted = self.rebooted, "recovering allocations");
        if self.rebooted {
            let now = Instant::now();
            let deadlines = ids.iter().filter_map(|id| Some((now + self.offline_delay(*id)?, *id))).collect();
            self.hold = RebootHold { allocs: ids.into_iter().collect(), deadlines };
            return;
        }
        self.start_restored(ids);
    }

    pub(super) fn start_restored(&mut self, ids: impl IntoIterator<Item = AllocId>) {
        // Stopping ones first: others may have to wait for them.
        let (stopping, others): (Vec<_>, Vec<_>) =
            ids.into_iter().partition(|id| self.allocs.get(id).is_some_and(|entry| entry.alloc.is_terminal()));
        for id in stopping.into_iter().chain(others) {
            self.start(id);
        }
    }

    /// The time after a reboot at which an allocation starts without a server; `None` if it waits for one.
    pub(super) fn offline_delay(&self, id: AllocId) -> Option<Duration> {
        // On other hardware this may be a copy, beside which the original runs.
        if !self.meta.hardware.is_empty() && self.meta.hardware != self.context.node.instance.hardware {
            return None;
        }
        let alloc = &self.allocs.get(&id)?.alloc;
        if alloc.desired.is_stop() && !self.stand_ins.contains_key(&id) || self.earlier_tasks.has_ended(alloc) {
            // Its runner only records its end.
            return Some(SHORT_HOLD);
        }
        restart_delay(alloc, self.context.config.offline_restart_delay)
    }

    /// Starts allocations as last known, because no server was reached in their time after a reboot.
    pub(super) fn release_services(&mut self) {
        let now = Instant::now();
        let due = self.hold.deadlines.extract_if(.., |(deadline, _)| *deadline <= now);
        let due: Vec<_> = due.map(|(_, id)| id).filter(|id| self.hold.allocs.remove(id)).collect();
        warn!(allocations = due.len(), "no server was reached after the reboot: starting allocations as last known");
        self.start_restored(due);
    }

    /// Removes tasks, records and directories of unknown allocations, and leftovers of drivers.
    pub(super) fn sweep(&mut self) {
        let EarlierTasks { stored, listed } = std::mem::take(&mut self.earlier_tasks);
        for (task, listed) in listed {
            warn!(alloc_id = %task.alloc_id, task = task.task, driver = listed.handle.driver,
                "destroying a task of an unknown allocation");
            self.cleanups.spawn(async move {
                listed.destroy().await;
                None
            });
        }
        for (id, task) in stored.into_keys() {
            if !self.allocs.contains_key(&id) {
                self.context.state.delete_tasks(id, [task]);
            }
        }
        // Their runners had ended before the agent did, or there will be none.
        self.context.storage.csi.mounts.end_use(|id| self.allocs.get(&id).is_none_or(|entry| entry.runner.is_none()));
        let alloc_dir = &self.context.config.alloc_dir;
        match dir::list(alloc_dir) {
            Ok(found) => {
                for id in found.into_iter().filter(|id| !self.allocs.contains_key(id)).collect::<Vec<_>>() {
                    warn!(alloc_id = %id, "removing the directory of an unknown allocation");
                    self.remove_dir(id);
                }
            }
            Err(error) => warn!(path = %alloc_dir.display(), %error, "cannot list the allocation directories"),
        }
        for (name, driver) in self.context.node.drivers.clone() {
            self.cleanups.spawn(async move {
                match driver.sweep().await {
                    Ok(removed) => {
                        removed.into_iter().for_each(|what| warn!(driver = name, what, "removed a leftover"))
                    }
                    Err(error) => warn!(
                        driver = name,
                        error = ErrorChain(&error).to_string(),
                        "driver failed to remove its leftovers"
                    ),
                }
                None
            });
        }
    }
}
