//! Changes of counts by the built-in autoscaler.
//!
//! The count changes in the current version of the job, so scaling starts no deployment.

use std::collections::BTreeMap;

use orch_model::deployment::{DeploymentStatus, GroupRollout};
use orch_model::diff::UpdateKind;
use orch_model::evaluation::Trigger;
use orch_model::scaling::ScalingEvent;
use orch_model::{Deployment, EvalId, Job, JobVersionKey};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::scale_job::record_event;
use super::{MAX_GROUP_COUNT, Reply, requested_eval};
use crate::state::State;
use crate::tables::deployments::{is_rolled_out, restart_deadline};
use crate::tx::Tx;

/// Change the count of a group in the current version of its job.
///
/// A new version would cancel a running deployment, restart a failed one, and push the user's versions out of the history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Autoscale {
    /// The version that the decision was made for. The command is rejected unless it is still the current one.
    pub job: JobVersionKey,
    pub group: String,
    /// The count that the decision was made for, which must still be current too.
    pub from: u32,
    pub to: u32,
    /// Reason and data for the scaling event.
    pub message: String,
    pub meta: BTreeMap<String, Value>,
    pub eval_id: EvalId,
}

impl Autoscale {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        if tx.state.meta.scheduler.reject_job_registration {
            return Reply::registration_disabled();
        }
        let key = &self.job.job;
        let Some(job) = tx.state.job(key).filter(|job| self.applies_to(job)).cloned() else {
            return Reply::conflict("the job has changed since the autoscaler read it");
        };
        if self.to > MAX_GROUP_COUNT {
            return Reply::invalid(format!("group count {} is more than {MAX_GROUP_COUNT}", self.to));
        }
        if self.to < self.from {
            tx.cancel_waiting_deployment(key);
        }
        if let Some(deployment) = tx.state.active_deployment(key).cloned() {
            if self.to < self.from {
                return Reply::conflict("job scaling blocked due to active deployment");
            }
            if deployment.groups.contains_key(&self.group) {
                self.extend(tx, &deployment);
            } else if let Some(rollout) = self.rollout_after_sleep(tx.state, &job) {
                tx.update_deployment(deployment.id, |deployment| {
                    deployment.groups.insert(self.group.clone(), rollout);
                    if deployment.status == DeploymentStatus::Running {
                        deployment.reason = deployment.running_reason();
                    }
                });
            }
        }
        tx.change_version(&self.job, u64::from(self.to), |job| {
            let scaled = job.task_groups.iter_mut().filter(|group| group.name == self.group);
            scaled.for_each(|group| group.count = self.to.into());
        });
        tx.invalidate_plans(key);
        let event = ScalingEvent {
            time: tx.now,
            previous_count: self.from.into(),
            count: Some(self.to.into()),
            message: self.message.clone(),
            error: false,
            meta: self.meta.clone(),
            eval_id: Some(self.eval_id),
            create_index: tx.index,
        };
        record_event(tx, key, &self.group, event);
        tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::JobScaling));
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index: job.job_modify_index }
    }

    fn applies_to(&self, job: &Job) -> bool {
        let group = job.group(&self.group).filter(|group| group.is_autoscaled());
        !job.stop && job.version_key() == self.job && group.is_some_and(|group| group.count == i64::from(self.from))
    }

    /// The part of a group that wakes while the other groups of its job are being deployed.
    fn rollout_after_sleep(&self, state: &State, job: &Job) -> Option<GroupRollout> {
        let group =
            job.group(&self.group).filter(|group| self.from == 0 && self.to > 0 && is_rolled_out(job, group))?;
        let update = group.update.as_ref()?;
        let gate = state.job_row(&self.job.job)?.progress.gate(&self.group);
        // Behind its gate, the group wakes in its old version.
        let old = state.last_served(job, &self.group).filter(|_| !gate.is_open());
        let update_kind = state.update_rule();
        let is_replaced = old.is_some_and(|old| update_kind(&old.job, job, &self.group) == UpdateKind::Destructive);
        let canaries = if is_replaced { u32::try_from(update.canary()).unwrap_or(0).min(self.to) } else { 0 };
        // The sleep may have been too short to stop the group's instances.
        let has_old_instance =
            state.rules() >= crate::RULES_WITH_SUCCESSION && state.has_old_instance(job, &self.group, state.rules());
        Some(GroupRollout {
            gate: gate.clone(),
            from_zero: old.is_none() && !has_old_instance,
            ..GroupRollout::new(update, self.to, canaries)
        })
    }

    /// Adds the new instances to the rollout of the group.
    fn extend(&self, tx: &mut Tx<'_>, deployment: &Deployment) {
        let now = tx.now;
        tx.update_deployment(deployment.id, |deployment| {
            let Some(rollout) = deployment.groups.get_mut(&self.group) else { return };
            // The deadline of a complete group may have passed.
            if rollout.is_complete() {
                restart_deadline(rollout, now);
            }
            rollout.desired_total = rollout.desired_total.saturating_add(self.to - self.from);
        });
    }
}
