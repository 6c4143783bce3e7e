//! A replacement goes to the node that has the data of its predecessor, if nothing is in its way there.

use orch_model::plan::{Placement, Plan};
use orch_state::State;

use super::desired_count::has_room;
use crate::trace::plan_summary;

/// Checks a plan against its snapshot, while no other plan is in flight.
pub(crate) fn check(state: &State, plan: &Plan) {
    for placement in &plan.placements {
        check_placement(state, plan, placement);
    }
}

fn check_placement(state: &State, plan: &Plan, placement: &Placement) {
    let Some(old) = placement.previous.and_then(|id| state.alloc(&id)) else { return };
    let Some(job) = state.job(&plan.job.job).and_then(|job| state.placed_version(job, placement)) else { return };
    let asks = state.volume_asks(&job.key(), &job.task_groups[usize::from(placement.group)], placement.index);
    // One that has not begun has left the data where it was.
    let has_data = old.has_begun() && (old.has_sticky_disk() || !asks.is_empty());
    let has_volumes = asks
        .iter()
        .all(|ask| state.volumes_of_alloc(old).any(|volume| volume.name == ask.source && volume.allows(ask)));
    let is_contested = plan.placements.iter().any(|other| other.node_id == old.node_id);
    let is_empty = state.allocs_of_node(&old.node_id).all(|other| other.id == old.id || other.is_client_terminal());
    let fits =
        asks.is_empty() && state.usage().row(&old.node_id).is_some_and(|row| has_room(row, job, placement.group));
    let is_ready = state.node(&old.node_id).is_some_and(|node| node.is_ready() && !node.described.has_full_disk());
    // Had that service not ended, its room would not be free either.
    let kept = state.usage().row(&old.node_id).and_then(|row| row.kept_rooms.as_deref());
    let is_kept = kept.is_some_and(|rooms| rooms.values().any(|room| room.job.key() != job.key()));
    let is_free = is_ready && !is_contested && !is_kept && (is_empty || fits);
    if has_data && has_volumes && is_free && !old.transition.migrate {
        assert!(placement.node_id == old.node_id, "{} leaves its data behind", plan_summary(plan));
    }
}
