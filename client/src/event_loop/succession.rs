//! What a new allocation waits for on this node, and whose sticky disk it takes over.
//!
//! The servers link an allocation to one predecessor, which may never have run, and after a purge or a restore to none.
//! So the node goes by the instance: no allocation starts while another of its name still stops.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use orch_model::allocation::{AllocPort, TaskState};
use orch_model::{AllocId, Allocation};
use tokio::time::Instant;

use super::{AllocEntry, EventLoop};
use crate::alloc::lineage::{DiskHolder, disk_holder, holds_disk};
use crate::alloc::runner::PreviousAlloc;

/// How long the sticky disk of an allocation that the servers have forgotten waits for a successor.
const KEPT_FOR: Duration = Duration::from_secs(10 * 60);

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

    pub(super) fn has_begun(&self) -> bool {
        self.tasks().iter().any(TaskState::has_begun)
    }
}

impl EventLoop {
    /// Whether an allocation must wait for another that still stops.
    pub(super) fn waits_for_previous(&self, alloc: &Allocation) -> bool {
        let is_replaced = |previous: &AllocEntry| previous.alloc.desired.is_stop() || previous.alloc.handed_over;
        let mut linked = self.linked_predecessors(alloc).filter_map(|id| self.allocs.get(&id));
        let is_in_the_way = |other: &AllocEntry| {
            let id = other.alloc.id;
            // After a reconnect, the replacement can arrive before the stop of the lost allocation.
            let may_end = other.removed || other.alloc.is_terminal() || self.desired.is_outdated(id);
            // An increase must not wait for the requests of the instance that a decrease has removed.
            let is_finishing = || other.alloc.transition.finishes_requests && other.alloc.can_run_beside_successor();
            // It stops only when its own successor is ready. A canary runs beside it.
            let runs_on = || !other.removed && (is_finishing() || other.is_held() || self.stand_ins.contains_key(&id));
            // Servers count the ports of lost and purged allocations as free.
            other.runner.is_some()
                && may_end
                && id != alloc.id
                && (share_port(alloc, &other.alloc) || alloc.is_same_instance(&other.alloc) && !runs_on())
        };
        !alloc.is_terminal()
            && (linked.any(|previous| previous.runner.is_some() && is_replaced(previous))
                || self.stand_in_for(alloc.id).is_some()
                || self.allocs.values().any(is_in_the_way))
    }

    /// The allocation that `alloc` replaces, and those whose resources it has by a preemption: its own, or that of a
    /// predecessor that never began.
    fn linked_predecessors<'a>(&'a self, alloc: &'a Allocation) -> impl Iterator<Item = AllocId> + 'a {
        let skipped = |alloc: &Allocation| {
            let previous = self.allocs.get(&alloc.previous?)?;
            (!previous.has_begun()).then_some(&*previous.alloc)
        };
        let chain = std::iter::successors(skipped(alloc), move |alloc| skipped(alloc)).take(self.allocs.len());
        alloc.predecessors().chain(chain.flat_map(|alloc| alloc.victims().iter().copied()))
    }

    /// Starts the allocations that waited for `previous`, unless they still have to.
    pub(super) fn start_replacements(&mut self, previous: AllocId) {
        let ended = self.allocs.get(&previous).map(|entry| &entry.alloc);
        let successor = self.stand_ins.get(&previous).map(|stand_in| stand_in.successor);
        let follows = |alloc: &Allocation| {
            successor == Some(alloc.id)
                || self.linked_predecessors(alloc).any(|id| id == previous)
                || ended.is_some_and(|ended| alloc.is_same_instance(ended) || share_port(alloc, ended))
        };
        let replaces = |id: &&AllocId| self.allocs.get(id).is_some_and(|entry| follows(&entry.alloc));
        for id in self.waiting.iter().filter(replaces).copied().collect::<Vec<_>>() {
            self.start(id);
        }
    }

    /// Where `alloc` gets its data from, if its ephemeral disk is sticky and it is not the first of its instance.
    pub(super) fn previous_data(&self, alloc: &Allocation) -> Option<PreviousAlloc> {
        if !alloc.has_sticky_disk() || alloc.is_terminal() {
            return None;
        }
        match self.holder_for(alloc) {
            DiskHolder::Local(holder) => {
                let is_going = |it: &AllocEntry| it.collected || it.removed && !self.kept_disks.contains(holder.id);
                let is_free = self.allocs.get(&holder.id).is_some_and(|it| it.runner.is_none() && !is_going(it));
                let is_trashed = || {
                    self.allocs.get(&holder.id).is_some_and(is_going) && self.context.volumes.has_trashed_disk(alloc)
                };
                Some(if is_free {
                    PreviousAlloc::Local(holder.id)
                } else if is_trashed() {
                    PreviousAlloc::Trashed
                } else {
                    PreviousAlloc::Unavailable(holder.id)
                })
            }
            DiskHolder::Unknown(id) if alloc.has_migrating_disk() => Some(PreviousAlloc::Remote(id)),
            DiskHolder::Unknown(id) => Some(PreviousAlloc::Unavailable(id)),
            DiskHolder::Nobody => self.context.volumes.has_trashed_disk(alloc).then_some(PreviousAlloc::Trashed),
        }
    }

    /// The allocation that has the data of `alloc`'s instance.
    fn holder_for(&self, alloc: &Allocation) -> DiskHolder {
        let alloc_dir = &self.context.config.alloc_dir;
        let find = |id| self.allocs.get(&id).map(|entry| (Arc::clone(&entry.alloc), Arc::clone(entry.tasks())));
        let linked = disk_holder(alloc.previous, alloc_dir, &find);
        // After a restore, the servers link to an allocation of the backup, which has passed its data on since.
        let known_until = match &linked {
            DiskHolder::Local(holder) => Some(holder.create_index),
            DiskHolder::Unknown(_) => Some(alloc.create_index),
            DiskHolder::Nobody => None,
        };
        let is_later_holder = |other: &&AllocEntry| {
            other.alloc.is_same_instance(alloc)
                && other.alloc.job.create_index == alloc.job.create_index
                && Some(other.alloc.create_index) > known_until
                && holds_disk(&other.alloc, other.tasks(), alloc_dir)
        };
        let forgotten = self.kept_disks.0.keys().filter_map(|id| self.allocs.get(id));
        let latest = forgotten.filter(is_later_holder).max_by_key(|other| other.alloc.create_index);
        latest.filter(|_| !alloc.canary).map_or(linked, |holder| DiskHolder::Local(Arc::clone(&holder.alloc)))
    }

    /// Whether an allocation of this node that has not begun will take over the sticky disk of `entry`.
    pub(super) fn has_heir(&self, entry: &AllocEntry) -> bool {
        let is_heir = |other: &AllocEntry| {
            !other.removed
                && !other.alloc.is_terminal()
                && other.alloc.is_same_instance(&entry.alloc)
                && !other.status().is_terminal()
                && !other.has_begun()
                && matches!(self.holder_for(&other.alloc), DiskHolder::Local(holder) if holder.id == entry.alloc.id)
        };
        entry.alloc.has_sticky_disk() && self.allocs.values().any(is_heir)
    }

    /// Removes an allocation that is missing from the servers' inventory. After a restore, the successor that needs its
    /// sticky disk is placed only once this node has reported.
    pub(super) fn remove_forgotten(&mut self, id: AllocId) {
        let has_disk = |entry: &AllocEntry| entry.alloc.has_sticky_disk() && !entry.collected && !entry.alloc.canary;
        if self.allocs.get(&id).is_some_and(has_disk) {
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
            if entry.is_some_and(|entry| !self.desired.is_in_sync() || self.has_heir(entry)) {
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

fn share_port(alloc: &Allocation, other: &Allocation) -> bool {
    let is_held =
        |port: &AllocPort| other.ports.iter().any(|held| (held.address, held.value) == (port.address, port.value));
    alloc.ports.iter().any(|port| !port.ignore_collision && is_held(port))
}
