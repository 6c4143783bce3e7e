//! Rules about `depends_on`. The servers check dependencies on other jobs.

use std::collections::BTreeMap;

use super::Checks;
use crate::job::{Condition, Dependency, LifecycleKind, MAX_JOB_NAME, Task, TaskGroup, find_cycle};

/// Maximum number of `depends_on` blocks of one job, group or task.
const MAX_DEPENDENCIES: usize = 100;

pub(super) fn check(checks: &mut Checks<'_>) {
    let job = checks.job;
    let groups: BTreeMap<_, _> = job.task_groups.iter().map(|group| (group.name.as_str(), group)).collect();
    let earlier = checks.report.errors.len();
    check_each(checks, &job.depends_on, &mut |checks, dependency| check_group_dependency(checks, dependency, &groups));
    for group in &job.task_groups {
        checks.block("group", &group.name, |checks| {
            check_each(checks, &group.depends_on, &mut |checks, dependency| {
                check_group_dependency(checks, dependency, &groups)
            });
            check_task_dependencies(checks, group);
        });
    }
    if checks.report.errors.len() == earlier
        && let Some(cycle) = job.dependency_cycle(&|_| None)
    {
        checks.refuse_block(format!("`depends_on` forms a cycle: {cycle}"));
    }
}

/// Checks the rules of every dependency, then the rules for its kind of owner.
fn check_each(checks: &mut Checks<'_>, all: &[Dependency], of_owner: &mut dyn FnMut(&mut Checks<'_>, &Dependency)) {
    if all.len() > MAX_DEPENDENCIES {
        return checks.refuse_block(format!("has {} `depends_on` blocks; the limit is {MAX_DEPENDENCIES}", all.len()));
    }
    checks.each("depends_on", all, |checks, dependency| {
        checks.length("job", &dependency.job, MAX_JOB_NAME);
        checks.length("group", &dependency.group, MAX_JOB_NAME);
        checks.refuse_if(dependency.timeout.is_some_and(|timeout| timeout.0 <= 0), "timeout", "must be positive");
        if Condition::parse(&dependency.condition).is_none() {
            checks.refuse("condition", format!("{:?} is not one of {}", dependency.condition, Condition::choices()));
        }
        of_owner(checks, dependency);
    });
}

fn check_group_dependency(checks: &mut Checks<'_>, dependency: &Dependency, groups: &BTreeMap<&str, &TaskGroup>) {
    let job = checks.job;
    let condition = dependency.condition();
    if !dependency.task.is_empty() {
        return checks.refuse("task", "is only possible in the `depends_on` of a task");
    }
    if matches!(condition, Condition::Failed | Condition::Finished) && !job.is_batch() {
        return checks.refuse("condition", format!("`{condition}` is only possible in batch and sysbatch jobs"));
    }
    if !dependency.job.is_empty() {
        return checks.refuse_if(dependency.job == job.id.as_str(), "job", "a job cannot wait for itself");
    }
    match groups.get(dependency.group.as_str()) {
        None if dependency.group.is_empty() => checks.refuse_block("needs `group` or `job`"),
        None => checks.refuse("group", format!("the job has no group {:?}", dependency.group)),
        Some(target) if condition.needs_end() && !job.may_complete(target) => {
            let remedy = "only groups of batch jobs do, and those of services with `restart { on = \"failure\" }`";
            checks.refuse("condition", format!("{} never completes: {remedy}", dependency.target()));
        }
        Some(_) => {}
    }
}

fn check_task_dependencies(checks: &mut Checks<'_>, group: &TaskGroup) {
    if group.tasks.iter().all(|task| task.depends_on.is_empty()) {
        return;
    }
    let tasks: BTreeMap<_, _> = group.tasks.iter().map(|task| (task.name.as_str(), task)).collect();
    let earlier = checks.report.errors.len();
    for task in &group.tasks {
        checks.block("task", &task.name, |checks| {
            check_each(checks, &task.depends_on, &mut |checks, dependency| {
                check_task_dependency(checks, dependency, task, &tasks)
            });
        });
    }
    // `None` stands for the group, which leads to each of its tasks.
    let mut successors = |node: Option<&str>| match node.and_then(|name| tasks.get(name)) {
        Some(task) => task.depends_on.iter().map(|dependency| Some(dependency.task.as_str())).collect(),
        None => tasks.keys().copied().map(Some).collect(),
    };
    if checks.report.errors.len() == earlier
        && let Some(cycle) = find_cycle(None, &mut successors)
    {
        let names: Vec<_> = cycle.iter().chain(cycle.first()).flatten().copied().collect();
        checks.refuse_block(format!("`depends_on` of its tasks forms a cycle: {}", names.join(" -> ")));
    }
}

fn check_task_dependency(checks: &mut Checks<'_>, dependency: &Dependency, task: &Task, tasks: &BTreeMap<&str, &Task>) {
    if !dependency.job.is_empty() || !dependency.group.is_empty() || dependency.task.is_empty() {
        return checks.refuse_block("of a task needs `task` alone: to wait for a group or job, move it to the group");
    }
    let Some(target) = tasks.get(dependency.task.as_str()) else {
        return checks.refuse("task", format!("the group has no task {:?}", dependency.task));
    };
    let own = stage(task);
    let other = stage(target);
    if other > own || (own == POSTSTOP && other != POSTSTOP) {
        let when = if other > own { "starts later" } else { "has ended by then" };
        checks.refuse("task", format!("{} {when}, because of a `lifecycle` block", dependency.target()));
    }
    match dependency.condition() {
        Condition::Completed if !target.may_end(checks.job) => {
            let remedy = "it is a sidecar, or lacks `restart { on = \"failure\" }`";
            checks.refuse("condition", format!("{} never completes: {remedy}", dependency.target()));
        }
        Condition::Failed | Condition::Finished => {
            checks.refuse("condition", "a failed task stops all others: to clean up, use a `poststop` task");
        }
        Condition::Started | Condition::Healthy | Condition::Completed => {}
    }
}

const POSTSTOP: u8 = 3;

/// The position of a task's lifecycle stage.
fn stage(task: &Task) -> u8 {
    match task.lifecycle_kind() {
        Some(LifecycleKind::Prestart { .. }) => 0,
        Some(LifecycleKind::Main) | None => 1,
        Some(LifecycleKind::Poststart { .. }) => 2,
        Some(LifecycleKind::Poststop) => POSTSTOP,
    }
}
