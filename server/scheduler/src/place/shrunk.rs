//! The room and the quota that a service has given up by an update that may yet fail. A revert needs them again.

use std::collections::BTreeMap;

use orch_model::allocation::StopReason;
use orch_model::evaluation::EvalStatus;
use orch_model::quota::QuotaUsage;
use orch_model::units::Usage;
use orch_model::{Allocation, Nanos, NodeId, Timestamp};
use orch_state::{JobRow, State};

/// No event says that an evaluation has begun no deployment, so work that waits for that looks again after this time.
const LOOK_AGAIN: Nanos = Nanos::from_secs(1);

/// What the stable version of a service needs beyond what its newer allocations have.
#[derive(Debug)]
pub(super) struct RoomToReturn<'a> {
    pub(super) row: &'a JobRow,
    /// By node: the room, with one of the stable version's allocations that have left it.
    pub(super) nodes: BTreeMap<NodeId, (Usage, &'a Allocation)>,
    pub(super) quota: QuotaUsage,
    pub(super) retry_at: Option<Timestamp>,
}

pub(super) fn rooms_to_return(state: &State, now: Timestamp) -> Vec<RoomToReturn<'_>> {
    let mut rooms = Vec::new();
    for row in state.shrunk_jobs() {
        if row.active_deployment.is_some() {
            rooms.extend(room_of(state, row, None));
        } else if !row.job.stable && is_about_to_deploy(state, row) {
            rooms.extend(room_of(state, row, Some(now.plus(LOOK_AGAIN))));
        }
    }
    rooms
}

/// Whether a further update or a revert may have ended one deployment, and not begun the next yet.
fn is_about_to_deploy(state: &State, row: &JobRow) -> bool {
    let key = row.job.key();
    state.live_evals_of_job(&key).any(|eval| eval.status == EvalStatus::Pending && eval.wait_until.is_none())
}

fn room_of<'a>(state: &'a State, row: &'a JobRow, retry_at: Option<Timestamp>) -> Option<RoomToReturn<'a>> {
    let stable = state.stable_before(&row.job)?.version_key();
    let mut room = RoomToReturn { row, nodes: BTreeMap::new(), quota: QuotaUsage::default(), retry_at };
    let mut newer = Vec::new();
    for alloc in state.allocs_of_job(&stable.job).filter(|alloc| alloc.job.create_index == stable.created) {
        let has_left = matches!(alloc.stop_reason, Some(StopReason::Updated | StopReason::NotNeeded));
        if alloc.job.version > stable.version {
            newer.push(alloc);
        } else if alloc.job.version == stable.version && has_left && !alloc.canary {
            room.quota.add(&alloc.task_group().map(QuotaUsage::of).unwrap_or_default());
            // Until it has ended, it holds its room itself.
            if !alloc.holds_resources() {
                let (usage, _) = room.nodes.entry(alloc.node_id).or_insert((Usage::default(), alloc));
                *usage = usage.saturating_add(alloc.usage);
            }
        }
    }
    for alloc in newer {
        let keeps_room = alloc.keeps_room_until().is_some();
        if keeps_room || !alloc.is_terminal() {
            room.quota.subtract(&alloc.task_group().map(QuotaUsage::of).unwrap_or_default());
        }
        if let Some((usage, _)) = room.nodes.get_mut(&alloc.node_id).filter(|_| keeps_room || alloc.holds_resources()) {
            *usage = usage.saturating_sub(alloc.usage);
        }
    }
    room.nodes.retain(|_, (usage, _)| *usage != Usage::default());
    Some(room)
}
