//! A job that could be placed before a move can be placed after it, whether it runs at that time or not.

use orch_model::job::TaskGroup;
use orch_model::{Job, NodeId};
use orch_state::State;

/// Checks a move that was planned in the state `before`.
pub(crate) fn check(before: &State, after: &State) {
    for job in before.jobs().map(|row| &row.job).filter(|job| !job.stop) {
        for group in &job.task_groups {
            for index in 0..u32::try_from(group.count).unwrap() {
                let is_parted = finds_volumes(before, job, group, index) && !finds_volumes(after, job, group, index);
                assert!(!is_parted, "a move parts the volumes of {}.{}[{index}]", job.key(), group.name);
            }
        }
    }
}

/// Whether one node has all volumes of an instance.
fn finds_volumes(state: &State, job: &Job, group: &TaskGroup, index: u32) -> bool {
    let asks = state.volume_asks(&job.key(), group, index);
    let has_all = |node: &NodeId| {
        asks.iter().all(|ask| {
            let mut volumes = state.host_volumes_of_node(node);
            volumes.any(|volume| volume.name == ask.source && volume.namespace == ask.namespace && volume.allows(ask))
        })
    };
    state.nodes().any(|node| has_all(&node.id))
}
