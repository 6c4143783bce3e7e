//! Carries out the rules of [`succession`]: starts allocations that have waited, and keeps disks for successors.
//!
//! Garbage collection and drains wait until a disk is handed over.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_client_rules::succession::{self, KEPT_FOR};
use orch_client_rules::{LocalAlloc, LocalAllocs};
use orch_model::allocation::TaskState;
use orch_model::{AllocId, Allocation};
use tokio::time::Instant;

use super::{AllocEntry, EventLoop};

/// Forgotten allocations whose sticky disks wait for a successor, with the end of that wait.
#[derive(Debug, Default)]
pub(super) struct KeptDisks(BTreeMap<AllocId, Instant>);

impl KeptDisks {
    pub(super) fn keep(&mut self, id: AllocId) {
        self.0.insert(id, Instant::now() + KEPT_FOR);
    }

    pub(super) fn release(&mut self, id: AllocId) {
        self.0.remove(&id);
    }

    pub(super) fn contains(&self, id: AllocId) -> bool {
        self.0.contains_key(&id)
    }

    pub(super) fn next_expiry(&self) -> Option<Instant> {
        self.0.values().min().copied()
    }
}

impl AllocEntry {
    /// The latest states of its tasks.
    pub(super) fn tasks(&self) -> &Arc<[TaskState]> {
        self.update.as_ref().map_or(&self.alloc.tasks, |update| &update.tasks)
    }

    pub(super) fn local(&self) -> LocalAlloc<'_> {
        LocalAlloc {
            alloc: &self.alloc,
            tasks: self.tasks(),
            status: self.status(),
            has_runner: self.runner.is_some(),
            removed: self.removed,
            collected: self.collected,
        }
    }
}

impl LocalAllocs for EventLoop {
    fn get(&self, id: AllocId) -> Option<LocalAlloc<'_>> {
        self.allocs.get(&id).map(AllocEntry::local)
    }

    fn all(&self) -> impl ExactSizeIterator<Item = LocalAlloc<'_>> {
        self.allocs.values().map(AllocEntry::local)
    }

    fn is_outdated(&self, id: AllocId) -> bool {
        self.desired.is_outdated(id)
    }

    fn runs_on(&self, id: AllocId) -> bool {
        self.allocs.get(&id).is_some_and(AllocEntry::is_held) || self.stand_ins.contains_key(&id)
    }

    fn is_kept(&self, id: AllocId) -> bool {
        self.kept_disks.contains(id)
    }

    fn has_data(&self, alloc: &Allocation) -> bool {
        crate::alloc::has_data(&self.context.config.alloc_dir, alloc)
    }

    fn has_trashed_disk(&self, alloc: &Allocation) -> bool {
        self.context.storage.volumes.has_trashed_disk(alloc)
    }
}

impl EventLoop {
    /// Whether an allocation must wait for another that still stops, or that stands in for it.
    pub(super) fn waits_for_previous(&self, alloc: &Allocation) -> bool {
        !alloc.is_terminal() && self.stand_in_for(alloc.id).is_some() || succession::waits_for_previous(self, alloc)
    }

    /// Starts the allocations that waited for `previous`, unless they still have to.
    pub(super) fn start_replacements(&mut self, previous: AllocId) {
        let successor = self.stand_ins.get(&previous).map(|stand_in| stand_in.successor);
        let follows = |alloc: &Allocation| successor == Some(alloc.id) || succession::follows(self, alloc, previous);
        let replaces = |id: &&AllocId| self.allocs.get(id).is_some_and(|entry| follows(&entry.alloc));
        for id in self.waiting.iter().filter(replaces).copied().collect::<Vec<_>>() {
            self.start(id);
        }
    }

    /// Removes an allocation that is missing from the servers' inventory.
    pub(super) fn remove_forgotten(&mut self, id: AllocId) {
        if self.get(id).is_some_and(succession::is_worth_keeping) {
            self.kept_disks.keep(id);
        }
        self.remove_alloc(id);
        if self.kept_disks.contains(id) {
            self.save_alloc(id);
        }
    }

    /// Removes the leftovers of a removed allocation without a runner, unless its disk waits for a successor.
    pub(super) fn clean_up_removed(&mut self, id: AllocId) {
        if !self.kept_disks.contains(id) {
            self.clean_up(id);
        }
    }

    /// Gives up the disks whose wait is over, unless a successor is on its way.
    pub(super) fn expire_kept_disks(&mut self) {
        let now = Instant::now();
        let expired: Vec<_> = self.kept_disks.0.iter().filter(|(_, until)| **until <= now).map(|(id, _)| *id).collect();
        for id in expired {
            let entry = self.allocs.get(&id).filter(|entry| entry.removed);
            if entry.is_some_and(|entry| !self.desired.is_in_sync() || succession::has_heir(self, &entry.alloc)) {
                self.kept_disks.keep(id);
                continue;
            }
            let has_ended = entry.is_some_and(|entry| entry.runner.is_none());
            self.kept_disks.release(id);
            if has_ended {
                self.clean_up(id);
            }
        }
    }
}
