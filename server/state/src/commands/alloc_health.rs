//! Sets the health of allocations at a user's request, and reschedules failed ones.

use std::collections::BTreeMap;

use orch_model::allocation::{AllocHealth, ClientStatus};
use orch_model::evaluation::Trigger;
use orch_model::{AllocId, DeploymentId, EvalId, JobKey};
use serde::{Deserialize, Serialize};

use super::{Reply, requested_eval};
use crate::tx::Tx;

/// Set the health of allocations of a deployment manually.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAllocHealth {
    pub deployment: DeploymentId,
    pub healthy: Vec<AllocId>,
    pub unhealthy: Vec<AllocId>,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
}

impl SetAllocHealth {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(deployment) = tx.state.deployment(&self.deployment).cloned() else {
            return Reply::not_found("deployment not found");
        };
        let modify_index = deployment.modify_index;
        if tx.eval_of_first_delivery(&self.eval_id).is_some() {
            return Reply::Deployment { eval_id: Some(self.eval_id), modify_index, reverted_to: None };
        }
        if !deployment.is_active() {
            return Reply::invalid("can't set health of allocations for a terminal deployment");
        }
        let named: BTreeMap<_, _> =
            (self.healthy.iter().map(|id| (*id, true))).chain(self.unhealthy.iter().map(|id| (*id, false))).collect();
        if named.len() < self.healthy.len() + self.unhealthy.len() {
            return Reply::invalid("an allocation is listed twice: it is either healthy or unhealthy");
        }
        let is_of =
            |id: &&AllocId| tx.state.alloc(id).is_some_and(|alloc| alloc.deployment_id == Some(self.deployment));
        if let Some(foreign) = named.keys().find(|id| !is_of(id)) {
            return Reply::invalid(format!("allocation {foreign} is not part of deployment {}", self.deployment));
        }
        for (id, healthy) in named {
            let Some(old) = tx.state.alloc(&id).cloned() else { continue };
            let mut alloc = (*old).clone();
            if set_health(tx, &mut alloc, healthy) {
                tx.put_alloc(alloc);
            }
        }
        let job = tx.state.job(deployment.job_key()).cloned();
        let eval_id = job.map(|job| {
            let mut eval = requested_eval(self.eval_id, &job, None, Trigger::DeploymentWatcher);
            eval.deployment_id = Some(self.deployment);
            tx.put_eval(eval);
            self.eval_id
        });
        let modify_index = tx.state.deployment(&self.deployment).map_or(modify_index, |now| now.modify_index);
        Reply::Deployment { eval_id, modify_index, reverted_to: None }
    }
}

/// Sets the health of an allocation, with the time and index of this entry. Returns whether it changed.
pub(super) fn set_health(tx: &Tx<'_>, alloc: &mut orch_model::Allocation, healthy: bool) -> bool {
    if alloc.health.is_some_and(|health| health.healthy == healthy) {
        return false;
    }
    alloc.health = Some(AllocHealth { healthy, at: tx.now, index: tx.index });
    true
}

/// Reschedule failed allocations now, regardless of their deployment and of the delay in their reschedule policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescheduleAllocs {
    /// IDs of failed allocations. Others are skipped.
    pub allocs: Vec<AllocId>,
    /// Seed for the IDs of new evaluations.
    pub evals_seed: u64,
    /// Trigger of the evaluations.
    pub trigger: Trigger,
}

impl RescheduleAllocs {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut jobs: BTreeMap<JobKey, Trigger> = BTreeMap::new();
        for id in &self.allocs {
            let Some(old) = tx.state.alloc(id).cloned() else { continue };
            if old.client_status != ClientStatus::Failed || old.desired.is_stop() || old.next.is_some() {
                continue;
            }
            jobs.insert(old.job_key(), self.trigger);
            if !old.transition.reschedule {
                let mut alloc = (*old).clone();
                alloc.transition.reschedule = true;
                tx.put_alloc(alloc);
            }
        }
        let eval_ids = tx.add_evals(jobs, None, self.evals_seed);
        Reply::Evals { eval_ids }
    }
}
