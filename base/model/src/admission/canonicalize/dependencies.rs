//! Defaults of `depends_on`.

use std::collections::BTreeSet;

use super::default_text;
use crate::job::{Condition, Dependency, Job};

/// Runs after the restart policies were merged, which decide what can complete.
pub(super) fn fill(job: &mut Job) {
    let ending = job.task_groups.iter().filter(|group| job.may_complete(group));
    let ending: BTreeSet<_> = ending.map(|group| group.name.clone()).collect();
    let of_groups = job.task_groups.iter_mut().flat_map(|group| &mut group.depends_on);
    for dependency in job.depends_on.iter_mut().chain(of_groups) {
        // So that launched and dispatched children wait for their own group.
        if dependency.job == job.id.as_str() && !dependency.group.is_empty() {
            dependency.job.clear();
        }
        fill_condition(dependency, |dependency| dependency.job.is_empty() && ending.contains(&dependency.group));
    }
    for group in &mut job.task_groups {
        let ending = group.tasks.iter().filter(|task| task.is_main() && task.ends_on_success());
        let ending: BTreeSet<_> = ending.map(|task| task.name.clone()).collect();
        for dependency in group.tasks.iter_mut().flat_map(|task| &mut task.depends_on) {
            fill_condition(dependency, |dependency| ending.contains(&dependency.task));
        }
    }
}

/// A migration is healthy as soon as it runs, so `healthy` would start its dependents in the middle of it.
fn fill_condition(dependency: &mut Dependency, has_ending_target: impl Fn(&Dependency) -> bool) {
    let condition = if has_ending_target(dependency) { Condition::Completed } else { Condition::Healthy };
    default_text(&mut dependency.condition, condition.as_str());
}
