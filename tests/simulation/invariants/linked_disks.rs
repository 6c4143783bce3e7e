//! A new allocation with a sticky disk follows the last one of its instance, for whatever reason that has stopped.

use orch_model::Allocation;
use orch_model::allocation::StopReason;
use orch_state::State;

/// Checks the allocations that an entry has added to `before`.
pub(crate) fn check(before: &State, after: &State) {
    let is_unlinked = |alloc: &Allocation| alloc.has_sticky_disk() && !alloc.canary && alloc.previous.is_none();
    for new in after.allocs().filter(|alloc| is_unlinked(alloc) && before.alloc(&alloc.id).is_none()) {
        let has_left_data = |old: &Allocation| {
            old.is_same_instance(new)
                && old.job.create_index == new.job.create_index
                && old.stop_reason.is_some_and(|reason| reason != StopReason::Reconnected)
                && before.is_latest(old)
                && !old.canary
        };
        let key = new.job_key();
        if let Some(old) = before.allocs_of_job(&key).find(|old| has_left_data(old)) {
            panic!("allocation {} of {} starts without the disk of {}", new.id, new.name(), old.id);
        }
    }
}
