//! The steps of a rollout over regions, in this region.

use orch_model::deployment::{DeploymentReason, Rollback};
use orch_model::evaluation::Trigger;
use orch_model::region::{RegionPhase, RolloutId};
use orch_model::{DeploymentId, EvalId, JobKey, StateIndex};
use serde::{Deserialize, Serialize};

use super::change_deployment::{fail, revert};
use super::{Reply, index_conflict, requested_eval};
use crate::region_rollout::{RegionRollout, RegionalChange, RolloutStep};
use crate::rules::{RULES_WITH_CLOCK_STEPS, RULES_WITH_LOCAL_OVERRIDES};
use crate::tx::Tx;

/// Change the rollout of a job over regions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeRollout {
    /// Replace an older rollout of the job, and start if it is this region's turn. Rejected if that start is rejected.
    Begin {
        rollout: Box<RegionRollout>,
        /// As in [`RegisterJob`](super::RegisterJob), for the job of this region.
        enforce_index: Option<StateIndex>,
    },
    /// Take the step that is due, if there is one.
    Advance { job: JobKey, eval_id: EvalId },
    /// Record the phase of another region. Ignored if the rollout has been replaced.
    Report { job: JobKey, id: RolloutId, region: String, phase: RegionPhase },
    /// Let other regions go on, although this deployment has failed.
    Unblock { deployment: DeploymentId },
    /// Start no earlier order in this region, because a user has changed the job here.
    Withdraw { job: JobKey },
}

impl ChangeRollout {
    /// The job, unless the command names a deployment.
    pub fn job_key(&self) -> Option<&JobKey> {
        match self {
            Self::Begin { rollout, .. } => Some(&rollout.order.job),
            Self::Advance { job, .. } | Self::Report { job, .. } | Self::Withdraw { job } => Some(job),
            Self::Unblock { .. } => None,
        }
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let stored =
            self.job_key().and_then(|job| tx.state.region_rollout(job)).map(|rollout| RegionRollout::clone(rollout));
        match (self, stored) {
            (Self::Begin { rollout, enforce_index }, _) => return begin(tx, rollout, *enforce_index),
            (Self::Unblock { deployment }, _) => return unblock(tx, *deployment),
            (Self::Advance { eval_id, .. }, Some(stored)) => advance(tx, stored, *eval_id),
            (Self::Report { id, region, phase, .. }, Some(stored)) if stored.order.id == *id => {
                report(tx, stored, region, phase);
            }
            (Self::Withdraw { .. }, Some(stored)) => withdraw(tx, stored),
            (Self::Advance { .. } | Self::Report { .. } | Self::Withdraw { .. }, _) => {}
        }
        Reply::Done
    }
}

fn withdraw(tx: &mut Tx<'_>, mut rollout: RegionRollout) {
    let keeps_time = tx.rules >= RULES_WITH_LOCAL_OVERRIDES;
    if keeps_time {
        rollout.overridden_at = Some(tx.now);
    }
    let was_pending = rollout.pending.take().is_some();
    if was_pending {
        rollout.set_own_phase(RegionPhase::Superseded);
    }
    if was_pending || keeps_time {
        tx.put_region_rollout(rollout);
    }
}

fn begin(tx: &mut Tx<'_>, rollout: &RegionRollout, enforce_index: Option<StateIndex>) -> Reply {
    let key = &rollout.order.job;
    let id = rollout.order.id;
    let job = tx.state.job(key).cloned();
    let unchanged = Reply::Job {
        eval_id: None,
        job_modify_index: job.as_ref().map(|job| job.job_modify_index).unwrap_or_default(),
    };
    match tx.state.region_rollout(key) {
        Some(stored) if stored.order.id == id => return unchanged,
        Some(stored) if stored.order.id > id => {
            return Reply::conflict("a newer rollout of the job has begun: try again");
        }
        Some(_) | None => {}
    }
    if tx.state.meta.scheduler.reject_job_registration && matches!(rollout.pending, Some(RegionalChange::Register(_))) {
        return Reply::registration_disabled();
    }
    if let Some(message) = enforce_index.and_then(|wanted| index_conflict(wanted, job.as_deref())) {
        return Reply::conflict(message);
    }
    let mut rollout = rollout.clone();
    let last = tx.state.region_rollout(key);
    if let Some(RegionalChange::Stop(_)) = rollout.pending {
        let registration = last.and_then(|last| last.registration());
        rollout.stopped = registration.map(|(request, version)| (request.clone(), version));
    } else {
        rollout.inherited = last.and_then(|last| last.revertible_version());
    }
    if tx.rules >= RULES_WITH_LOCAL_OVERRIDES {
        rollout.overridden_at = tx.state.last_local_change(key);
        if rollout.overridden_at > Some(id.stamp) {
            rollout.supersede();
        }
    }
    if tx.rules >= RULES_WITH_CLOCK_STEPS {
        rollout.kept_since = Some(tx.now.max(id.stamp));
    }
    let has_turn = rollout.next_step(tx.state) == Some(RolloutStep::Start);
    let reply = if has_turn { start(tx, &mut rollout) } else { unchanged };
    if !matches!(reply, Reply::Rejected(_)) {
        tx.put_region_rollout(rollout);
    }
    reply
}

/// Applies the pending change of the job, and returns its reply.
fn start(tx: &mut Tx<'_>, rollout: &mut RegionRollout) -> Reply {
    let (reply, phase) = match rollout.pending.take() {
        Some(RegionalChange::Register(register)) => (register.apply(tx), RegionPhase::Running),
        Some(RegionalChange::Stop(stop)) if tx.state.job(&stop.job).is_some() => (stop.apply(tx), RegionPhase::Done),
        Some(RegionalChange::Stop(_)) | None => {
            (Reply::Job { eval_id: None, job_modify_index: StateIndex(0) }, RegionPhase::Done)
        }
    };
    if let Reply::Rejected(rejection) = &reply {
        rollout.set_own_phase(RegionPhase::Refused(rejection.message.clone()));
        return reply;
    }
    let job = tx.state.job(&rollout.order.job);
    rollout.version = job.map(|job| job.version);
    rollout.is_new_version =
        job.is_some_and(|job| job.job_modify_index == tx.index || Some(job.version) == rollout.inherited);
    rollout.set_own_phase(phase);
    reply
}

fn advance(tx: &mut Tx<'_>, mut rollout: RegionRollout, eval_id: EvalId) {
    match rollout.next_step(tx.state) {
        None => return,
        Some(RolloutStep::Forget) => return tx.remove_region_rollout(&rollout.order.job),
        // The phase records a rejection.
        Some(RolloutStep::Start) => drop(start(tx, &mut rollout)),
        Some(RolloutStep::Finish(phase)) => rollout.set_own_phase(phase),
        Some(RolloutStep::Abort(failed)) => {
            abort(tx, &rollout, eval_id);
            rollout.set_own_phase(RegionPhase::Aborted(failed));
        }
    }
    tx.put_region_rollout(rollout);
}

/// Fails the running deployment, or reverts the successful one as `auto_revert` would have.
fn abort(tx: &mut Tx<'_>, rollout: &RegionRollout, eval_id: EvalId) {
    let key = &rollout.order.job;
    let is_current = rollout.is_new_version && tx.state.job(key).map(|job| job.version) == rollout.version;
    let Some(deployment) = rollout.deployment(tx.state).filter(|_| is_current).cloned() else { return };
    if deployment.is_active() {
        fail(tx, &deployment, DeploymentReason::FailedRegion(Rollback::None));
    } else {
        tx.set_stable(&deployment.job, false);
        revert(tx, &deployment, tx.state.rollback_of(&deployment));
    }
    if let Some(job) = tx.state.job(key).cloned() {
        tx.put_eval(requested_eval(eval_id, &job, None, Trigger::DeploymentWatcher));
    }
}

fn report(tx: &mut Tx<'_>, mut rollout: RegionRollout, region: &str, phase: &RegionPhase) {
    if region == rollout.region {
        return;
    }
    // The failed region may have gone away before it could tell this region.
    if let RegionPhase::Aborted(failed) = phase
        && *failed != rollout.region
        && rollout.includes(failed)
        && rollout.phase_of(failed).is_unfinished()
    {
        rollout.phases.insert(failed.clone(), RegionPhase::Failed(format!("region {region:?} has seen it fail")));
    }
    rollout.phases.insert(region.to_owned(), phase.clone());
    tx.put_region_rollout(rollout);
}

fn unblock(tx: &mut Tx<'_>, id: DeploymentId) -> Reply {
    let Some(deployment) = tx.state.deployment(&id).cloned() else { return Reply::not_found("deployment not found") };
    let rollout = tx.state.region_rollout(deployment.job_key());
    let Some(rollout) = rollout.filter(|rollout| rollout.deployment(tx.state).is_some_and(|own| own.id == id)) else {
        return Reply::invalid("the deployment is not part of the job's newest rollout over regions");
    };
    let mut rollout = RegionRollout::clone(rollout);
    // The leader may not have recorded the failure yet.
    if let Some(RolloutStep::Finish(phase)) = rollout.next_step(tx.state) {
        rollout.set_own_phase(phase);
    }
    let (RegionPhase::Failed(reason) | RegionPhase::Unblocked(reason)) = rollout.own_phase().clone() else {
        return Reply::invalid(
            "the deployment blocks no region: unblock the one that has failed first, which `orch job status` names",
        );
    };
    rollout.set_own_phase(RegionPhase::Unblocked(reason));
    tx.put_region_rollout(rollout);
    Reply::Deployment { eval_id: None, modify_index: deployment.modify_index, reverted_to: None }
}
