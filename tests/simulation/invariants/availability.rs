//! When a plan has a choice, it stops unready instances first. An instance that waits for its replacement stops only if that
//! is placed.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::job::{JobType, TaskGroup};
use orch_model::node::NodeStatus;
use orch_model::plan::Plan;
use orch_model::{Allocation, Job};
use orch_state::{Command, State};

use super::Change;
use crate::trace::plan_summary;

/// Whether an allocation runs on a ready node, and passes its checks.
pub(super) fn is_ready(state: &State, alloc: &Allocation) -> bool {
    let is_node_ready = state.node(&alloc.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
    let mut reports = alloc.services.iter().flat_map(|reported| &reported.services);
    is_node_ready && alloc.client_status == ClientStatus::Running && reports.all(|report| report.status.is_ready())
}

/// Checks a plan against the snapshot that it is based on.
pub(crate) fn check_order(state: &State, plan: &Plan) {
    let Some(job) = state.job(&plan.job.job) else { return };
    if job.kind() != Some(JobType::Service) || job.stop {
        return;
    }
    for group in &job.task_groups {
        check_group(state, plan, job, group);
    }
}

fn check_group(state: &State, plan: &Plan, job: &Job, group: &TaskGroup) {
    let is_holder = |alloc: &&Arc<Allocation>| {
        let is_member = alloc.job.create_index == job.create_index && alloc.group_name() == group.name;
        is_member && !alloc.is_terminal() && !alloc.canary
    };
    let holders: Vec<_> = state.allocs_of_job(&job.key()).filter(is_holder).collect();
    let stop_of = |alloc: &Allocation| plan.stops.iter().find(|stop| stop.alloc_id == alloc.id).map(|stop| stop.reason);
    // One of two allocations of an instance stops for the other, as after a promotion.
    let is_alone = |alloc: &Allocation| holders.iter().filter(|other| other.index == alloc.index).count() == 1;
    let is_connected = |alloc: &Allocation| {
        alloc.client_status != ClientStatus::Unknown
            && state.node(&alloc.node_id).is_some_and(|node| node.status == NodeStatus::Ready)
    };
    let has_own_data = group.has_sticky_disk() || group.volumes.values().any(|volume| volume.sticky);
    for stopped in holders.iter().filter(|alloc| is_ready(state, alloc) && is_alone(alloc)) {
        let reason = stop_of(stopped);
        let is_replaced = plan.placements.iter().any(|new| new.previous == Some(stopped.id));
        assert!(reason != Some(StopReason::Updated) || is_replaced, "{} stops for nothing", stopped.name());
        let mut spared = holders.iter().filter(|alloc| stop_of(alloc).is_none() && is_alone(alloc));
        let unready = spared.find(|other| {
            let was_a_choice = match reason {
                // The users expect the lowest numbers to keep their data.
                Some(StopReason::NotNeeded) => !has_own_data,
                // Its replacement may have found no room.
                Some(StopReason::Updated) => other.job.version == stopped.job.version && !has_unplaced(plan, group),
                _ => false,
            };
            was_a_choice && is_connected(other) && !is_ready(state, other) && !other.transition.migrate
        });
        if let Some(unready) = unready {
            panic!(
                "a plan stops {}, and spares the unready {}: {}",
                stopped.name(),
                unready.name(),
                plan_summary(plan)
            );
        }
    }
}

fn has_unplaced(plan: &Plan, group: &TaskGroup) -> bool {
    let mut outcomes = plan.when_whole.iter().filter_map(|eval| eval.outcome.as_ref());
    outcomes.any(|outcome| outcome.failed.contains_key(&group.name))
}

/// Checks what an entry has made of its plans, which may have raced with others.
pub(super) fn check_replacements(change: &Change<'_>) {
    let Command::ApplyPlans(applied) = change.command else { return };
    for placement in applied.plans.iter().flat_map(|plan| &plan.placements) {
        let Some(previous) = placement.previous.and_then(|id| change.before.alloc(&id)) else { continue };
        let Some(now) = change.after.alloc(&previous.id) else { continue };
        let made_way = matches!(now.stop_reason, Some(StopReason::Updated | StopReason::Migrating));
        if made_way && !previous.is_terminal() {
            assert!(now.next.is_some(), "{} stops, although its replacement was refused", previous.name());
        }
    }
}
