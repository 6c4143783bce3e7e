//! What a node reports about allocations of which the servers have an outdated record.

use orch_model::Allocation;
use orch_model::allocation::{ClientStatus, DesiredStatus};

use crate::LocalAlloc;

/// The status to report when the servers ask again for a status that they have acknowledged.
///
/// If that status was terminal, a restore has made the servers forget it. They would take interrupted work for done,
/// and would leave a service down for a failure that has been dealt with.
pub fn repeated_status(local: LocalAlloc<'_>) -> ClientStatus {
    let is_past_failure = local.status == ClientStatus::Failed && !local.alloc.job.is_batch();
    if is_past_failure || is_interrupted_batch(local) { ClientStatus::Lost } else { local.status }
}

/// Whether an allocation is batch work that has ended only because the servers stopped or removed it.
fn is_interrupted_batch(local: LocalAlloc<'_>) -> bool {
    let ended = Allocation {
        desired: DesiredStatus::Run,
        client_status: local.status,
        tasks: local.tasks.clone(),
        ..Allocation::clone(local.alloc)
    };
    let was_stopped = local.removed || local.alloc.desired.is_stop();
    was_stopped && ended.job.is_batch() && ended.client_status == ClientStatus::Complete && !ended.has_succeeded()
}

/// Whether an unknown allocation has run on this node, and was garbage collected before a restore brought it back.
pub fn was_collected(alloc: &Allocation) -> bool {
    alloc.client_status == ClientStatus::Unknown && !alloc.is_terminal() && alloc.has_begun()
}

/// Whether the servers have given up an allocation. Then only its end is reported, never that it still runs.
pub fn is_given_up(alloc: &Allocation) -> bool {
    alloc.is_client_terminal() || alloc.is_terminal() && alloc.client_status == ClientStatus::Unknown
}
