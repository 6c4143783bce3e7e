//! The shutdown of the machine: allocations stop in order, and are recorded as interrupted.

use orch_model::Allocation;

use super::EventLoop;
use crate::alloc::runner::KillReason;

impl EventLoop {
    /// Interrupts the allocations that no other one here still needs. Called again whenever one has ended.
    pub(super) fn interrupt_next(&mut self) {
        let running: Vec<_> =
            self.allocs.values().filter_map(|entry| Some((&*entry.alloc, entry.runner.as_ref()?))).collect();
        let is_needed = |alloc: &Allocation| running.iter().any(|(other, _)| needs(other, alloc));
        // Jobs may depend on each other in a circle.
        let is_stuck = running.iter().all(|(alloc, _)| is_needed(alloc));
        for (_, runner) in running.iter().filter(|(alloc, _)| is_stuck || !is_needed(alloc)) {
            runner.stop(KillReason::Interrupted);
        }
    }
}

/// Whether `alloc` has to stop before `other`: it depends on that, or that may serve its CSI volumes.
fn needs(alloc: &Allocation, other: &Allocation) -> bool {
    if alloc.id == other.id {
        return false;
    }
    let (Some(group), Some(other_group)) = (alloc.task_group(), other.task_group()) else { return false };
    if alloc.csi_volumes().next().is_some() && other_group.tasks.iter().any(|task| task.csi_plugin_config.is_some()) {
        return true;
    }
    alloc.job.namespace == other.job.namespace
        && alloc.job.dependencies_of(group).any(|dependency| {
            let job = if dependency.job.is_empty() { alloc.job.id.as_str() } else { &dependency.job };
            job == other.job.id.as_str() && (dependency.group.is_empty() || dependency.group == other_group.name)
        })
}
