//! Finds the allocation that has the sticky disk of an instance.
//!
//! That is the nearest predecessor that has begun. A predecessor that was replaced while it waited has passed nothing
//! on.

use std::sync::Arc;

use orch_model::allocation::TaskState;
use orch_model::{AllocId, Allocation};

/// An allocation of this node, with the latest states of its tasks.
pub type Ancestor = (Arc<Allocation>, Arc<[TaskState]>);

/// Where the sticky disk of an instance is.
#[derive(Debug, Clone)]
pub enum DiskHolder {
    Local(Arc<Allocation>),
    /// This node does not have the allocation.
    Unknown(AllocId),
    /// No predecessor has begun.
    Nobody,
}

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
