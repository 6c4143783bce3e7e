//! The node to which a new allocation goes whenever it fits, whatever the scores.

use orch_model::allocation::StopReason;
use orch_model::driver::{Description, Isolation};
use orch_model::job::{Task, TaskGroup};
use orch_model::{Allocation, Job, NodeId};
use orch_state::State;

/// What decides the home of a new allocation.
#[derive(Debug, Clone, Copy)]
pub(crate) struct NewInstance<'a> {
    pub(crate) job: &'a Job,
    pub(crate) group: &'a TaskGroup,
    pub(crate) index: u32,
    pub(crate) previous: Option<&'a Allocation>,
    /// Why `previous` stops for it.
    pub(crate) stop_previous: Option<StopReason>,
    pub(crate) is_sticky: bool,
}

impl NewInstance<'_> {
    pub(crate) fn home(&self, state: &State) -> Option<NodeId> {
        let Some(previous) = self.previous else { return self.node_before_sleep(state) };
        let is_update = self.stop_previous == Some(StopReason::Updated);
        // Only on its own node can the old version run during the downloads, or again after a failure.
        if is_update && previous.keeps_node() {
            return Some(previous.node_id);
        }
        if self.is_sticky || state.has_data_on_node(previous) {
            return Some(state.home_after(previous));
        }
        // On another node it could take the only room of a later placement, without which none is made.
        if is_update && self.job.all_at_once {
            return Some(previous.node_id);
        }
        // The node checks a module while the old version still answers.
        if is_update && self.group.tasks.iter().any(runs_module) && self.has_preferences_of(previous) {
            return Some(previous.node_id);
        }
        // The old version runs in place of the failed one, and would stop if the instance left its node.
        if state.stand_in_for(previous).is_some() {
            return Some(previous.node_id);
        }
        // The serving version follows a new one that has failed its first wake.
        if previous.deployment_id.is_some() && !previous.is_healthy() {
            return self.node_before_sleep(state);
        }
        None
    }

    /// The node on which a group that wakes has served last. It has the artifacts, whose source may be away.
    fn node_before_sleep(&self, state: &State) -> Option<NodeId> {
        let has_artifacts = self.group.tasks.iter().any(|task| !task.artifacts.is_empty());
        if self.index != 0 || !self.group.may_sleep() || !has_artifacts {
            return None;
        }
        let key = self.job.key();
        if state.allocs_of_job(&key).any(|alloc| alloc.group_name() == self.group.name && !alloc.is_terminal()) {
            return None;
        }
        let last = state.last_served(self.job, &self.group.name)?;
        if self.has_preferences_of(last) { Some(last.node_id) } else { None }
    }

    /// Whether affinities and spreads are those by which `earlier` got its node. New ones must be able to move the instance.
    fn has_preferences_of(&self, earlier: &Allocation) -> bool {
        let Some(group) = earlier.task_group() else { return false };
        let of_tasks = group.tasks.iter().flat_map(|task| &task.affinities);
        (&earlier.job.affinities, &earlier.job.spreads) == (&self.job.affinities, &self.job.spreads)
            && (&group.affinities, &group.spreads) == (&self.group.affinities, &self.group.spreads)
            && of_tasks.eq(self.group.tasks.iter().flat_map(|task| &task.affinities))
    }
}

fn runs_module(task: &Task) -> bool {
    Description::of(&task.driver).is_some_and(|driver| driver.isolation == Isolation::Wasm)
}
