//! Summarises deployments for the watcher.

use std::collections::BTreeSet;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::deployment::{Deployment, DeploymentStatus};
use orch_model::job::HealthCheck;
use orch_model::{Allocation, Nanos};
use orch_scheduler::reconcile::reschedule_due;
use orch_state::State;

use super::{DeploymentSummary, Remedy, UnhealthyAlloc};

pub fn observe(state: &State, deployment: &Deployment) -> DeploymentSummary {
    let is_running = deployment.status == DeploymentStatus::Running;
    let failing: Vec<_> =
        state.allocs_of_deployment(&deployment.id).filter(|alloc| is_running && is_unhealthy(alloc)).collect();
    let unhealthy =
        failing.iter().map(|alloc| UnhealthyAlloc { id: alloc.id, remedy: remedy(deployment, alloc) }).collect();
    let job = state.job_version(&deployment.job);
    let is_manual = |name: &&String| {
        let update = job.and_then(|job| job.group(name)?.update.as_ref());
        update.is_some_and(|update| update.health() == Some(HealthCheck::Manual))
    };
    let evicted = state.allocs_of_deployment(&deployment.id).filter(|alloc| waits_for_room(alloc));
    let mut waiting: BTreeSet<String> = deployment.groups.keys().filter(is_manual).cloned().collect();
    waiting.extend(deployment.groups.iter().filter(|(_, group)| !group.gate.is_open()).map(|(name, _)| name.clone()));
    // An eviction does not excuse a version that fails, which would otherwise be replaced for ever.
    let failing: BTreeSet<_> = failing.iter().map(|alloc| alloc.group_name()).collect();
    waiting.extend(evicted.map(|alloc| alloc.group_name()).filter(|group| !failing.contains(group)).map(str::to_owned));
    DeploymentSummary::new(deployment, unhealthy, &waiting)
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

fn remedy(deployment: &Deployment, alloc: &Allocation) -> Remedy {
    let rollout = deployment.groups.get(alloc.group_name());
    if rollout.is_some_and(|rollout| rollout.progress_deadline <= Nanos::ZERO) {
        return Remedy::None;
    }
    let policy = alloc.task_group().and_then(|group| group.reschedule_policy.as_ref());
    match policy.and_then(|policy| reschedule_due(policy, alloc)) {
        None => Remedy::None,
        Some(_) if alloc.transition.reschedule || alloc.client_status != ClientStatus::Failed => Remedy::Wait,
        Some(due) => Remedy::Replace(due),
    }
}
