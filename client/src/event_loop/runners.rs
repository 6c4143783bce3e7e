//! Starting and ending the runners of allocations.

use std::sync::Arc;

use orch_client_rules::succession::previous_data;
use orch_model::allocation::AllocUpdate;
use orch_model::{AllocId, Allocation};
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio_util::sync::CancellationToken;
use tracing::error;

use super::{AllocEntry, EventLoop};
use crate::alloc::hooks::task::has_downloads;
use crate::alloc::runner::{AllocRunner, InitialTasks, KillReason};

/// Capacity of the queue of status updates. Runners wait while it is full.
const UPDATES: usize = 64;

/// The running runners.
#[derive(Debug)]
pub(super) struct Runners {
    pub(super) tasks: JoinSet<AllocId>,
    pub(super) updates: (mpsc::Sender<AllocUpdate>, mpsc::Receiver<AllocUpdate>),
    /// Ends all runners without stopping their tasks.
    pub(super) detach: CancellationToken,
}

impl Runners {
    pub(super) fn new() -> Self {
        Self { tasks: JoinSet::new(), updates: mpsc::channel(UPDATES), detach: CancellationToken::new() }
    }
}

impl EventLoop {
    /// Starts a runner for an allocation, unless it has to wait for the one it replaces. One that is staged gets its runner
    /// at once, and begins with a later call.
    pub(super) fn start(&mut self, id: AllocId) {
        let Some(entry) = self.allocs.get(&id) else { return };
        if entry.runner.is_some() && !self.waiting.contains(&id) || entry.collected || self.stopped {
            return;
        }
        let alloc = Arc::clone(&entry.alloc);
        let removed = entry.removed;
        // After a restart of the agent, tasks that had started already don't wait again.
        let may_wait = !removed && !self.earlier_tasks.has_started(id);
        let waits = may_wait && self.waits_for_previous(&alloc);
        let is_staged = may_wait && self.needs_staging(&alloc, waits);
        let runner = entry.runner.clone();
        if waits {
            self.waiting.insert(id);
        } else {
            self.waiting.remove(&id);
        }
        if runner.is_some() || waits && !is_staged {
            runner.iter().filter(|_| !waits).for_each(|runner| runner.open_gate(previous_data(self, &alloc)));
            return;
        }
        let tasks = self.earlier_tasks.take(&alloc);
        let is_new = tasks.iter().all(Option::is_none);
        if is_new && alloc.is_client_terminal() {
            return;
        }
        let previous = if is_new && !is_staged { previous_data(self, &alloc) } else { None };
        let initial = InitialTasks { tasks, rebooted: self.rebooted, previous, is_staged };
        let updates = self.runners.updates.0.clone();
        let (runner, handle) = AllocRunner::new(Arc::clone(&self.context), Arc::clone(&alloc), initial, updates);
        if removed {
            handle.stop(KillReason::Requested);
        } else if alloc.is_terminal() && !self.stand_ins.contains_key(&id) {
            handle.stop(super::handover::stop_reason(&alloc));
        } else if is_staged && !waits {
            handle.open_gate(previous_data(self, &alloc));
        }
        let detach = self.runners.detach.clone();
        self.runners.tasks.spawn(async move {
            runner.run(detach).await;
            id
        });
        if let Some(entry) = self.allocs.get_mut(&id) {
            entry.runner = Some(handle);
        }
        self.update_reserved_cores(id);
        self.publish(id);
    }

    /// Whether a new allocation may wait for long, so that it has to say so: for a predecessor that runs on, or for
    /// downloads that the node limits.
    fn needs_staging(&self, alloc: &Allocation, waits: bool) -> bool {
        let is_held = || alloc.previous.and_then(|id| self.allocs.get(&id)).is_some_and(AllocEntry::is_held);
        !alloc.is_terminal()
            && (self.stand_in_for(alloc.id).is_some() || waits && is_held() || self.has_slow_downloads(alloc))
    }

    pub(super) fn has_slow_downloads(&self, alloc: &Allocation) -> bool {
        let config = &self.context.config;
        let is_slow =
            config.download_window.is_some() || config.artifacts.rate > 0 || config.heartbeat_interval.is_some();
        is_slow && has_downloads(&self.context, alloc)
    }

    pub(super) fn runner_ended(&mut self, ended: Result<AllocId, JoinError>) {
        let id = match ended {
            Ok(id) => id,
            Err(error) => {
                error!(%error, "allocation runner panicked");
                return;
            }
        };
        // Its last update may still be in the queue.
        while let Ok(update) = self.runners.updates.1.try_recv() {
            self.take_update(update);
        }
        if self.is_interrupting {
            self.allocs.get_mut(&id).into_iter().for_each(|entry| entry.runner = None);
            return self.interrupt_next();
        }
        if let Some(entry) = self.allocs.get_mut(&id) {
            entry.runner = None;
            let removed = entry.removed;
            self.update_reserved_cores(id);
            self.publish(id);
            if removed {
                self.clean_up_removed(id);
            } else {
                self.plan_retry(id);
            }
        }
        self.waiting.remove(&id);
        self.start_replacements(id);
        self.set_stand_in(id, None);
    }

    /// Updates the reserved cores after the allocation `changed` started or ended.
    fn update_reserved_cores(&self, changed: AllocId) {
        if self.allocs.get(&changed).is_none_or(|entry| entry.alloc.cores.is_empty()) {
            return;
        }
        let running = self.allocs.values().filter(|entry| entry.runner.is_some());
        self.context.node.cores.set_reserved(running.flat_map(|entry| entry.alloc.cores.iter().copied()).collect());
    }
}
