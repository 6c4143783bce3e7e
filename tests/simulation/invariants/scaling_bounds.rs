//! The count of an autoscaled group is within its bounds.

use orch_state::State;

pub(crate) fn check(state: &State) {
    for row in state.metered_jobs() {
        for (group, scaling) in row.job.task_groups.iter().filter_map(|group| Some((group, group.scaling.as_ref()?))) {
            assert!((scaling.min..=scaling.max).contains(&Some(group.count)), "{} has {}", row.job.id, group.count);
        }
    }
}
