//! The progress of jobs whose groups have dependencies, or run only once.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DesiredStatus, StopReason};
use orch_model::deployment::{DeploymentReason, DeploymentStatus, Rollback};
use orch_model::error_code::ErrorCode;
use orch_model::evaluation::Trigger;
use orch_model::progress::Gate;
use orch_model::{Allocation, EvalId, Job, JobKey, JobVersionKey};
use serde::{Deserialize, Serialize};

use super::change_deployment::fail;
use super::{Rejection, RejectionKind, Reply, requested_eval, resubmission, write_version};
use crate::row::{JobRow, Submitter};
use crate::tx::Tx;

/// Open or skip waiting gates, and record groups as complete, as the leader has found.
///
/// The active deployment fails if a group was skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdvanceJob {
    /// The version and attempt that the decision was made for. The command is ignored unless both are still current.
    pub job: JobVersionKey,
    pub attempt: u32,
    pub gates: BTreeMap<String, Gate>,
    /// Groups of a service whose instances have all finished.
    pub completed: Vec<String>,
    pub eval_id: EvalId,
}

impl AdvanceJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let key = &self.job.job;
        let is_current = |row: &Arc<JobRow>| row.job.version_key() == self.job && row.progress.attempt == self.attempt;
        if tx.eval_of_first_delivery(&self.eval_id).is_some() || !tx.state.job_row(key).is_some_and(is_current) {
            return Reply::Done;
        }
        tx.update_progress(key, |progress| {
            for (name, gate) in progress.gates.iter_mut().filter(|(_, gate)| **gate == Gate::Waiting) {
                gate.clone_from(self.gates.get(name).unwrap_or(&Gate::Waiting));
            }
            for (_, runs) in progress.runs.iter_mut().filter(|(name, _)| self.completed.contains(name)) {
                runs.complete(self.job.version);
            }
        });
        if let Err(refusal) = self.update_deployment(tx) {
            return refusal;
        }
        // The failure of the deployment may have reverted the job.
        if let Some(job) = tx.state.job(key).cloned() {
            tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::Dependency));
        }
        Reply::Done
    }

    fn update_deployment(&self, tx: &mut Tx<'_>) -> Result<(), Reply> {
        let Some(row) = tx.state.job_row(&self.job.job).cloned() else { return Ok(()) };
        let Some(id) = row.active_deployment else { return Ok(()) };
        tx.update_deployment(id, |deployment| {
            for (name, rollout) in &mut deployment.groups {
                rollout.gate.clone_from(row.progress.gate(name));
                // An instance may have finished just before it could join the deployment.
                if self.completed.contains(name) {
                    (rollout.desired_total, rollout.desired_canaries) = (rollout.healthy, 0);
                }
            }
            if deployment.status == DeploymentStatus::Running {
                deployment.reason = deployment.running_reason();
            }
        });
        match tx.state.deployment(&id).cloned() {
            Some(deployment) if row.progress.has_skipped() => {
                fail(tx, &deployment, DeploymentReason::FailedDependency(Rollback::None));
                Ok(())
            }
            Some(_) | None => Ok(()),
        }
    }
}

/// Run the failed and skipped groups of a job again. Completed instances stay as they are, unless they were serving.
///
/// A service or system job gets a new version with the same specification, because its failed deployment is final.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetryJob {
    pub key: JobKey,
    pub eval_id: EvalId,
    pub submitter: Option<Submitter>,
}

impl RetryJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        if tx.state.meta.scheduler.reject_job_registration {
            return Reply::registration_disabled();
        }
        let Some(row) = tx.state.job_row(&self.key).cloned() else { return Reply::not_found("job not found") };
        let allocs = tx.state.allocs_of_job(&self.key);
        let mut failed: Vec<_> = allocs.filter(|alloc| has_failed(alloc, &row.job)).cloned().collect();
        let ended = ended_services(tx, &row.job);
        failed.extend(ended.iter().cloned());
        let id = self.key.job_id.as_str();
        if let Some(refusal) = Self::refusal(&row) {
            return Reply::invalid(format!("job {id:?} {refusal}"));
        }
        let has_skipped = row.progress.gates.values().any(|gate| gate.skip().is_some_and(|skip| skip.is_failure));
        if failed.is_empty() && !has_skipped && tx.state.failed_deployment(&row.job).is_none() {
            let rejection =
                Rejection::new(RejectionKind::Invalid, format!("job {id:?} has no failed or skipped group"));
            return Reply::Rejected(Rejection { code: Some(ErrorCode::NothingToRetry), ..rejection });
        }
        for alloc in failed {
            // The allocation's successor begins with all attempts of the reschedule policy.
            let desired = DesiredStatus::Stop;
            let stop_reason = Some(StopReason::StoppedByUser);
            tx.put_alloc_and_notify(Allocation { desired, stop_reason, ..(*alloc).clone() });
        }
        let job = if row.job.is_batch() {
            self.close_skipped_gates(tx);
            if tx.is_queued_anew(&row) {
                tx.update_row(&self.key, |row, _| !std::mem::replace(&mut row.is_requeued, true));
            }
            Arc::clone(&row.job)
        } else {
            let submission = resubmission(tx, &row.job, self.submitter.as_ref());
            write_version(tx, Job { version_tag: None, ..(*row.job).clone() }, submission)
        };
        if !ended.is_empty() {
            tx.update_progress(&self.key, |progress| {
                for alloc in &ended {
                    progress.runs.entry(alloc.group_name().to_owned()).or_default().reopen(job.version);
                }
            });
        }
        tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::JobRegister));
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index: job.job_modify_index }
    }

    fn refusal(row: &JobRow) -> Option<&'static str> {
        if row.job.stop {
            Some("is stopped: start it with `orch job start`")
        } else if row.job.is_template() {
            Some("never runs itself: retry one of its children")
        } else if row.active_deployment.is_some() {
            Some("is being deployed: wait for the end of its deployment, or fail it")
        } else {
            None
        }
    }

    fn close_skipped_gates(&self, tx: &mut Tx<'_>) {
        let now = tx.now;
        tx.update_progress(&self.key, |progress| {
            progress.gates.values_mut().filter(|gate| gate.skip().is_some()).for_each(|gate| *gate = Gate::Waiting);
            if !progress.is_empty() {
                (progress.attempt, progress.since) = (progress.attempt.saturating_add(1), now);
            }
        });
    }
}

/// The instances that have served and then ended with success.
fn ended_services(tx: &Tx<'_>, job: &Job) -> Vec<Arc<Allocation>> {
    if tx.rules < crate::RULES_WITH_EXPECTATIONS {
        return Vec::new();
    }
    let key = job.key();
    let own = tx.state.allocs_of_job(&key).filter(|alloc| alloc.job.create_index == job.create_index);
    own.filter(|alloc| alloc.has_quit_serving() && tx.state.is_latest(alloc)).cloned().collect()
}

/// Whether an allocation of the current version has ended without success, and was not replaced.
fn has_failed(alloc: &Allocation, job: &Job) -> bool {
    let was_cut_short = job.is_batch() && alloc.client_status == ClientStatus::Complete && !alloc.has_succeeded();
    (alloc.client_status == ClientStatus::Failed || was_cut_short)
        && !alloc.desired.is_stop()
        && alloc.next.is_none()
        && (alloc.job.create_index, alloc.job.version) == (job.create_index, job.version)
}
