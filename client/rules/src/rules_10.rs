//! Finds the sticky disk of an allocation that was placed under rules 10, which names only its predecessor. Nothing new calls
//! this module.
//!
//! The disk is with the nearest predecessor that has begun. One that was replaced while it waited has passed nothing on.

use std::sync::Arc;

use orch_model::allocation::TaskState;
use orch_model::{AllocId, Allocation};

use crate::{DiskHolder, LocalAlloc, LocalAllocs};

/// An allocation of this node, with the latest states of its tasks.
pub type Ancestor = (Arc<Allocation>, Arc<[TaskState]>);

/// The holder among `first` and its predecessors. `find` returns the allocations of this node.
pub fn disk_holder(
    first: Option<AllocId>,
    has_data: &dyn Fn(&Allocation) -> bool,
    find: &dyn Fn(AllocId) -> Option<Ancestor>,
) -> DiskHolder {
    let mut visited = Vec::new();
    let mut next = first;
    while let Some(id) = next.filter(|id| !visited.contains(id)) {
        let Some((alloc, tasks)) = find(id) else { return DiskHolder::Unknown(id) };
        if holds_disk(&alloc, &tasks, has_data) {
            return DiskHolder::Local(alloc);
        }
        visited.push(id);
        next = alloc.previous;
    }
    DiskHolder::Nobody
}

/// Whether an allocation has begun, or was stopped between taking the disk over and its first task.
fn holds_disk(alloc: &Allocation, tasks: &[TaskState], has_data: &dyn Fn(&Allocation) -> bool) -> bool {
    tasks.iter().any(TaskState::has_begun) || has_data(alloc)
}

/// The allocation that has the data of `alloc`'s instance.
pub(crate) fn holder_for(node: &impl LocalAllocs, alloc: &Allocation) -> DiskHolder {
    let has_data = |alloc: &Allocation| node.has_data(alloc);
    let find = |id| node.get(id).map(|local| (Arc::clone(local.alloc), Arc::clone(local.tasks)));
    let linked = disk_holder(alloc.previous, &has_data, &find);
    // After a restore, the servers link to an allocation of the backup, which has passed its data on since.
    let is_newer = |other: LocalAlloc<'_>| match &linked {
        DiskHolder::Local(holder) => {
            let holder = node.get(holder.id).filter(|local| !local.collected && has_data(local.alloc));
            holder.is_none_or(|holder| recency(other) > recency(holder))
        }
        DiskHolder::Unknown(_) if alloc.has_migrating_disk() => other.alloc.create_index > alloc.create_index,
        DiskHolder::Unknown(_) | DiskHolder::Nobody => true,
    };
    // One restore can run an old allocation again, and the next restore can record it as ended long ago.
    let has_run_again = |other: LocalAlloc<'_>| {
        let DiskHolder::Local(holder) = &linked else { return false };
        let is_over = other.alloc.is_terminal() && !other.alloc.canary && !other.collected;
        is_over && other.has_begun() && node.get(holder.id).is_some_and(|holder| recency(other) > recency(holder))
    };
    let is_later_holder = |other: &LocalAlloc<'_>| {
        other.alloc.is_same_instance(alloc)
            && if other.removed { node.is_kept(other.alloc.id) } else { has_run_again(*other) }
            && other.alloc.job.create_index == alloc.job.create_index
            && has_data(other.alloc)
            && is_newer(*other)
    };
    let latest = node.all().filter(is_later_holder).max_by_key(|other| recency(*other));
    latest.filter(|_| !alloc.canary).map_or(linked, |holder| DiskHolder::Local(Arc::clone(holder.alloc)))
}

/// Orders allocations by their last use of their disks. Indexes cannot: a restore starts old allocations after newer ones.
fn recency(local: LocalAlloc<'_>) -> impl Ord + use<> {
    let last_use = |task: &TaskState| if task.started_at.is_none() { task.finished_at } else { task.started_at };
    (local.tasks.iter().map(last_use).max(), local.alloc.create_index)
}
