//! A version that drops one group of a service and adds one has renamed it. It is rolled out like any other update, so that a
//! broken version does not take all instances down.

use orch_model::Job;
use orch_model::job::{JobType, TaskGroup};

/// The group of `job` that continues the group `name` of the version `old`, with its position.
pub(crate) fn group_after<'j>(job: &'j Job, old: &Job, name: &str) -> Option<(usize, &'j TaskGroup)> {
    let groups = || job.task_groups.iter().enumerate();
    if let Some(same) = groups().find(|(_, group)| group.name == name) {
        return Some(same);
    }
    let dropped: Vec<_> = old.task_groups.iter().filter(|group| job.group(&group.name).is_none()).collect();
    let added: Vec<_> = groups().filter(|(_, group)| old.group(&group.name).is_none()).collect();
    let ([former], [(position, group)]) = (&dropped[..], &added[..]) else { return None };
    // A migration that is dropped has done its work, and leaves no instance to update.
    if job.kind() != Some(JobType::Service) || !job.has_serving_version(group) || former.ends_on_success() {
        return None;
    }
    Some((*position, group))
}
