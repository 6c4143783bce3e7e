//! The room that a service has given up by an update that may yet fail. Its serving version needs that room to return.

use orch_model::deployment::DeploymentStatus;
use orch_model::units::Usage;
use orch_model::{Job, NodeId};
use orch_state::{JobRow, State};

/// What one instance's serving version needs beyond the room that the instance has now.
#[derive(Debug, Clone, Copy)]
pub(super) struct RoomToReturn<'a> {
    pub(super) node: NodeId,
    pub(super) serving: &'a Job,
    pub(super) group: u16,
    pub(super) index: u32,
    pub(super) usage: Usage,
}

pub(super) fn rooms_to_return(state: &State) -> Vec<RoomToReturn<'_>> {
    let mut rooms = Vec::new();
    for row in state.shrunk_jobs().filter(|row| is_on_trial(state, row)) {
        for alloc in state.allocs_of_job(&row.job.key()) {
            if alloc.is_terminal() && alloc.keeps_room_until().is_none() {
                continue;
            }
            let Some(version) = row.serving.of_group(alloc.group_name()).map(|serving| serving.version) else {
                continue;
            };
            let Some(serving) = state.earlier_version(&row.job, version).filter(|_| version < alloc.job.version) else {
                continue;
            };
            let Some((group, spec)) = (0_u16..).zip(&serving.task_groups).find(|(_, it)| it.name == alloc.group_name())
            else {
                continue;
            };
            let usage = spec.ask().map(|ask| ask.usage.saturating_sub(alloc.usage)).unwrap_or_default();
            if usage != Usage::default() {
                rooms.push(RoomToReturn { node: alloc.node_id, serving, group, index: alloc.index, usage });
            }
        }
    }
    rooms
}

/// Whether the job is being deployed, or has been reverted and waits for that deployment.
fn is_on_trial(state: &State, row: &JobRow) -> bool {
    if row.active_deployment.is_some() {
        return true;
    }
    let latest = state.latest_deployment(&row.job.key());
    latest.is_some_and(|latest| latest.status == DeploymentStatus::Failed && latest.job != row.job.version_key())
}
