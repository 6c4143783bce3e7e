//! A plan that replaces healthy allocations respects `max_parallel` of the job's update strategy.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::job::{JobType, TaskGroup};
use orch_model::plan::Plan;
use orch_model::{AllocId, Allocation, Job};
use orch_state::State;

use super::availability::is_ready;
use crate::cluster::is_away;
use crate::trace::plan_summary;

/// Checks a plan against the snapshot that it is based on: later failures are not the decision of the scheduler.
pub(crate) fn check(state: &State, plan: &Plan) {
    let Some(job) = state.job(&plan.job.job).filter(|job| job.kind() == Some(JobType::Service)) else { return };
    for group in &job.task_groups {
        check_group(state, plan, job, group);
    }
}

fn check_group(state: &State, plan: &Plan, job: &Job, group: &TaskGroup) {
    let max_parallel = group.update.as_ref().map_or(0, |update| update.max_parallel());
    if max_parallel <= 0 {
        return;
    }
    let serving: Vec<_> = state
        .allocs_of_job(&job.key())
        .filter(|alloc| alloc.job.create_index == job.create_index && alloc.group_name() == group.name)
        .filter(|alloc| is_serving(state, alloc))
        .collect();
    let stop_of = |id: &AllocId| plan.stops.iter().find(|stop| stop.alloc_id == *id).map(|stop| stop.reason);
    if !serving.iter().any(|alloc| stop_of(&alloc.id) == Some(StopReason::Updated)) {
        return;
    }
    // The update strategy does not limit migrations.
    let remains = |alloc: &Allocation| stop_of(&alloc.id).is_none_or(|reason| reason == StopReason::Migrating);
    let remaining: BTreeSet<_> = serving.iter().filter(|alloc| remains(alloc)).map(|alloc| alloc.index).collect();
    // A rollout goes on without the instances that wait for their own nodes.
    let is_awaited = |alloc: &&Arc<Allocation>| {
        let is_silent = is_away(state, alloc.node_id) || alloc.client_status == ClientStatus::Unknown;
        job.keeps_nodes(group) && alloc.group_name() == group.name && !alloc.is_terminal() && is_silent
    };
    let awaited = i64::try_from(state.allocs_of_job(&job.key()).filter(is_awaited).count()).unwrap();
    let min = group.count - awaited - max_parallel;
    assert!(
        i64::try_from(remaining.len()).unwrap() >= min,
        "a plan for {}.{} leaves the indexes {remaining:?} of {:?} serving, but {min} must remain: {}",
        job.id,
        group.name,
        serving.iter().map(|alloc| alloc.index).collect::<Vec<_>>(),
        plan_summary(plan)
    );
}

/// Whether an allocation is ready and, if it belongs to a deployment, is healthy.
fn is_serving(state: &State, alloc: &Allocation) -> bool {
    let is_healthy = alloc.deployment_id.is_none() || alloc.is_healthy();
    is_ready(state, alloc) && is_healthy && !alloc.desired.is_stop()
}
