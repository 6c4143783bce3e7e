//! Summarises deployments for the watcher.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::deployment::{Deployment, DeploymentStatus};
use orch_model::job::{HealthCheck, TaskGroup, UpdateStrategy};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Nanos};
use orch_scheduler::reconcile::reschedule_due;
use orch_state::State;

use super::{DeploymentSummary, Remedy, UnhealthyAlloc};

pub fn observe(state: &State, deployment: &Deployment) -> DeploymentSummary {
    let is_running = deployment.status == DeploymentStatus::Running;
    let mut tolerant = Vec::new();
    let mut failing = Vec::new();
    // One of each group. A single walk, because each allocation of a large job costs a cache miss.
    let mut excused = BTreeMap::new();
    for alloc in state.allocs_of_deployment(&deployment.id) {
        if is_running && is_unhealthy(alloc) {
            if alloc.update_strategy().is_some_and(UpdateStrategy::tolerates_failures) {
                tolerant.push(alloc);
            } else {
                failing.push(alloc);
            }
        }
        if !excused.contains_key(&alloc.group) && (waits_for_room(alloc) || waits_for_node(state, deployment, alloc)) {
            excused.insert(alloc.group, alloc.group_name());
        }
    }
    let mut unhealthy: Vec<_> =
        failing.iter().map(|alloc| UnhealthyAlloc { id: alloc.id, remedy: remedy(state, deployment, alloc) }).collect();
    let one_of_each_group: BTreeMap<_, _> = tolerant.iter().map(|alloc| (alloc.group, *alloc)).collect();
    let excess = one_of_each_group.values().filter(|alloc| has_too_many_failures(state, deployment, alloc));
    unhealthy.extend(excess.map(|alloc| UnhealthyAlloc { id: alloc.id, remedy: Remedy::None }));
    let job = state.job_version(&deployment.job);
    let is_manual = |name: &&String| {
        let update = job.and_then(|job| job.group(name)?.update.as_ref());
        update.is_some_and(|update| update.health() == Some(HealthCheck::Manual))
    };
    let mut waiting: BTreeSet<String> =
        deployment.groups.keys().filter(|name| deployment.lacks_room || is_manual(name)).cloned().collect();
    waiting.extend(deployment.groups.iter().filter(|(_, group)| !group.gate.is_open()).map(|(name, _)| name.clone()));
    // Nothing excuses a version that fails, which would otherwise be replaced for ever.
    let failing: BTreeSet<_> = failing.iter().map(|alloc| alloc.group_name()).collect();
    waiting.extend(excused.into_values().filter(|group| !failing.contains(group)).map(str::to_owned));
    let mut summary = DeploymentSummary::new(deployment, unhealthy, &waiting);
    // A tolerated failure frees a step as a healthy allocation does.
    summary.healthy = summary.healthy.saturating_add(u32::try_from(tolerant.len()).unwrap_or(u32::MAX));
    summary
}

/// Whether the version of `failed` has failed on more nodes than `max_failures` allows.
///
/// Nodes of its earlier deployments count, too. Otherwise one node that returns late and fails would be 100 %.
fn has_too_many_failures(state: &State, deployment: &Deployment, failed: &Allocation) -> bool {
    let key = failed.job_key();
    let same = state.allocs_of_job(&key).filter(|alloc| {
        let is_same = alloc.job.job_modify_index == failed.job.job_modify_index && alloc.group == failed.group;
        is_same && !alloc.desired.is_stop() && alloc.next.is_none()
    });
    let (failures, reached) = same.fold((0, 0), |(sum, all), alloc| (sum + usize::from(is_unhealthy(alloc)), all + 1));
    // Even with 100 %, a version fails that has no node left on which it could work.
    let is_last = deployment.groups.get(failed.group_name()).is_some_and(|group| group.desired_total <= 1);
    failures == reached && is_last
        || failed.update_strategy().is_some_and(|update| !update.tolerates(failures, reached))
}

/// Whether an allocation waits for downloads or a hold on its node, or is away while no other has shown that the version
/// works.
fn waits_for_node(state: &State, deployment: &Deployment, alloc: &Allocation) -> bool {
    let is_node_ready = || state.node(&alloc.node_id).is_some_and(|node| node.status == NodeStatus::Ready);
    if alloc.is_staging() && is_node_ready() {
        return true;
    }
    let is_unproven = deployment.groups.get(alloc.group_name()).is_some_and(|group| group.healthy == 0);
    let may_run = alloc.keeps_node() && alloc.next.is_none() && alloc.client_status != ClientStatus::Complete;
    is_unproven && may_run && !is_node_ready()
}

/// Whether an allocation was evicted for a more important job, and its successor has no node yet.
///
/// That is no fault of the new version, and another version would have no node either.
fn waits_for_room(alloc: &Allocation) -> bool {
    alloc.stop_reason == Some(StopReason::Preempted) && alloc.next.is_none()
}

/// Whether an allocation is unhealthy or failed, and was not replaced yet.
///
/// A failed allocation counts even without a health report: its client may have failed before it could send one.
fn is_unhealthy(alloc: &Allocation) -> bool {
    let is_reported = alloc.health.is_some_and(|health| !health.healthy);
    !alloc.desired.is_stop() && alloc.next.is_none() && (is_reported || alloc.client_status == ClientStatus::Failed)
}

/// Whether a group that may sleep has nothing that answers, although an older version could.
///
/// A version that is submitted during the sleep first runs when a request waits, and so has no old instance beside it.
fn has_failed_wake(state: &State, failed: &Allocation) -> bool {
    if failed.client_status != ClientStatus::Failed || !failed.task_group().is_some_and(TaskGroup::may_sleep) {
        return false;
    }
    // The new version may have migrated the data, so the instance never returns.
    if failed.may_mount_data() {
        return false;
    }
    let key = failed.job_key();
    let serving = state.job_row(&key).and_then(|row| row.serving.of_group(failed.group_name()));
    if serving.is_none_or(|serving| serving.version >= failed.job.version) {
        return false;
    }
    !state.allocs_of_job(&key).any(|alloc| alloc.group_name() == failed.group_name() && !alloc.is_client_terminal())
}

fn remedy(state: &State, deployment: &Deployment, alloc: &Allocation) -> Remedy {
    let rollout = deployment.groups.get(alloc.group_name());
    if rollout.is_some_and(|rollout| rollout.progress_deadline <= Nanos::ZERO) || has_failed_wake(state, alloc) {
        return Remedy::None;
    }
    let policy = alloc.task_group().and_then(|group| group.reschedule_policy.as_ref());
    match policy.and_then(|policy| reschedule_due(policy, alloc)) {
        None => Remedy::None,
        Some(_) if alloc.transition.reschedule || alloc.client_status != ClientStatus::Failed => Remedy::Wait,
        Some(due) => Remedy::Replace(due),
    }
}
