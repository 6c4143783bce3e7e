//! Rules about groups.

use std::collections::BTreeSet;

use super::{Checks, mesh, network, placement, policies, scaling, service, task, volume};
use crate::job::{AskError, JobType, MAX_JOB_NAME, ScalingPolicy, Task, TaskGroup};

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup) {
    checks.refuse_if(group.name.is_empty(), "name", "a group needs a name");
    checks.refuse_if(group.name.contains('\0'), "name", "a group's name must not contain NUL");
    checks.length("name", &group.name, MAX_JOB_NAME);
    counts(checks, group);
    placement::constraints(checks, &group.constraints, placement::ConstraintOwner::Group);
    placement::affinities(checks, &group.affinities);
    placement::spreads(checks, &group.spreads);
    policies::check_group(checks, group);
    durations(checks, group);
    disk(checks, group);
    network::check(checks, group);
    volume::check(checks, group);
    service::check_group(checks, group);
    mesh::check_group(checks, group);
    tasks(checks, group);
    match group.ask() {
        // The hook itself is reported.
        Ok(_) | Err(AskError::UnknownHook { .. }) => {}
        Err(error @ (AskError::OutOfRange { .. } | AskError::Overflow { .. })) => {
            checks.refuse_block(error.to_string());
        }
    }
}

fn counts(checks: &mut Checks<'_>, group: &TaskGroup) {
    checks.refuse_if(group.count < 0, "count", "must not be negative");
    let on_every_node = match checks.kind {
        Some(JobType::System) => true,
        Some(JobType::Service | JobType::Batch | JobType::Sysbatch) | None => false,
    };
    checks.refuse_if(
        on_every_node && group.count > 1,
        "count",
        "a system job runs once per node: count must not exceed 1",
    );
    if let Some(scaling) = &group.scaling {
        checks.block("scaling", "", |checks| {
            if on_every_node {
                checks.refuse_block("a system job cannot be scaled");
            }
            checks.choice("type", &scaling.r#type, &["horizontal"]);
            let count = count_in_region(checks, group, scaling);
            bounds(checks, scaling, Some(count));
            scaling::policy(checks, scaling, group);
        });
    }
}

/// The count with which a group starts. A count of 0 in a multiregion job stands for the region's count.
fn count_in_region(checks: &Checks<'_>, group: &TaskGroup, scaling: &ScalingPolicy) -> i64 {
    let Some(multiregion) = checks.job.multiregion.as_ref().filter(|_| group.count == 0) else { return group.count };
    let own = multiregion.regions.iter().find(|region| region.name == checks.ctx.region);
    // Outside its regions there is no count to check: each of them checks its own.
    own.map_or(scaling.min.unwrap_or_default(), |region| region.count)
}

/// Rules about the bounds of a scaling policy; `count` is the group's count if the policy scales it.
pub(super) fn bounds(checks: &mut Checks<'_>, scaling: &ScalingPolicy, count: Option<i64>) {
    let min = scaling.min.unwrap_or_default();
    checks.refuse_if(min < 0, "min", "must not be negative");
    let Some(max) = scaling.max else {
        checks.refuse_if(count.is_some(), "max", "is required");
        return;
    };
    checks.refuse_if(max < min, "max", "must not be less than min");
    if let Some(count) = count
        && max >= min
        && !(min..=max).contains(&count)
    {
        checks.refuse_block(format!("the group's count {count} is not between min {min} and max {max}"));
    }
}

fn durations(checks: &mut Checks<'_>, group: &TaskGroup) {
    let negative = group.shutdown_delay.is_some_and(|delay| delay.0 < 0);
    checks.refuse_if(negative, "shutdown_delay", "must not be negative");
    let Some(duration) = group.max_run_duration else { return };
    checks.refuse_if(duration.0 <= 0, "max_run_duration", "must be positive");
    match checks.kind {
        Some(JobType::Service | JobType::System) => {
            checks.refuse("max_run_duration", "is only possible in batch and sysbatch jobs");
        }
        Some(JobType::Batch | JobType::Sysbatch) | None => {}
    }
}

fn disk(checks: &mut Checks<'_>, group: &TaskGroup) {
    let Some(disk) = &group.ephemeral_disk else { return };
    checks.block("ephemeral_disk", "", |checks| {
        checks.refuse_if(disk.size_mb < 10, "size", "must be at least 10 MB");
        // A canary of a system job takes the place of its predecessor, and so gets its disk.
        let has_canaries = group.update.as_ref().is_some_and(|update| update.canary() > 0);
        if has_canaries && group.has_sticky_disk() && checks.kind == Some(JobType::Service) {
            checks.warn(
                "a canary runs beside the allocation that has the data, so it starts with an empty disk, and keeps \
                 that after its promotion: remove `canary` to keep the data",
            );
        }
    });
}

fn tasks(checks: &mut Checks<'_>, group: &TaskGroup) {
    if group.tasks.is_empty() {
        checks.refuse_block("Missing tasks for task group");
    } else if group.tasks.iter().all(is_support) {
        checks.refuse_block("at least one task must be a main task, which has no `lifecycle` block");
    }
    checks.unique("task", group.tasks.iter().map(|task| task.name.as_str()));
    if group.tasks.iter().filter(|task| task.leader).count() > 1 {
        checks.refuse_block("only one task may be the leader");
    }
    for task in &group.tasks {
        checks.block("task", &task.name, |checks| task::check(checks, group, task));
    }
    let partitions: BTreeSet<_> = consul_partitions(group).collect();
    if partitions.len() > 1 {
        checks.refuse_block("a group and its tasks must use the same Consul partition");
    }
}

/// Whether a task only supports the main tasks. One with an unknown hook does not count: the hook itself is reported.
fn is_support(task: &Task) -> bool {
    !task.is_main() && task.lifecycle_kind().is_some()
}

fn consul_partitions(group: &TaskGroup) -> impl Iterator<Item = &str> {
    let of_tasks = group.tasks.iter().filter_map(|task| task.consul.as_ref());
    let all = group.consul.iter().chain(of_tasks).map(|consul| consul.partition.as_str());
    all.filter(|partition| !partition.is_empty())
}
