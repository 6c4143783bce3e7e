//! Reverting jobs and marking versions as stable.

use orch_model::admission::check_change;
use orch_model::diff::same_spec;
use orch_model::evaluation::Trigger;
use orch_model::{EvalId, Job, JobKey, JobVersionKey};
use serde::{Deserialize, Serialize};

use super::change_deployment::reverted_spec;
use super::namespaces::namespace_or_pool_error;
use super::{Reply, requested_eval, resubmission, write_version};
use crate::row::Submitter;
use crate::tx::Tx;

/// Mark a version of a job as stable or not. Failed deployments revert to stable versions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetJobStability {
    pub key: JobKey,
    pub version: u64,
    pub stable: bool,
}

impl SetJobStability {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(job) = tx.state.job(&self.key).cloned() else {
            return Reply::not_found("job not found");
        };
        if tx.set_stable(&version_key(&job, self.version), self.stable) {
            Reply::Done
        } else {
            Reply::not_found(format!("job {} has no version {}", self.key, self.version))
        }
    }
}

/// Write the specification of an earlier version of a job as its newest version.
///
/// The job runs afterwards, even if it or the earlier version was stopped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevertJob {
    pub key: JobKey,
    pub to_version: u64,
    /// Reject the command unless this is the current version.
    #[serde(default)]
    pub enforce_prior: Option<u64>,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
    /// Needs [`RULES_WITH_SUBMITTERS`](crate::RULES_WITH_SUBMITTERS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitter: Option<Submitter>,
}

impl RevertJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        if tx.state.meta.scheduler.reject_job_registration {
            return Reply::registration_disabled();
        }
        let Some(current) = tx.state.job(&self.key).cloned() else {
            return Reply::not_found("job not found");
        };
        if let Some(wanted) = self.enforce_prior.filter(|wanted| *wanted != current.version) {
            return Reply::conflict(format!("Current job has version {}; enforcing version {wanted}", current.version));
        }
        if self.to_version == current.version {
            return Reply::invalid("can't revert to current version");
        }
        let version = version_key(&current, self.to_version);
        let Some(earlier) = tx.state.job_version(&version).cloned() else {
            return Reply::not_found(format!("job {} at version {} not found", self.key, self.to_version));
        };
        let wanted = reverted_spec(tx.state, &earlier);
        if let Some(message) = namespace_or_pool_error(tx, &wanted).or_else(|| tx.state.dependency_cycle(&wanted)) {
            return Reply::invalid(message);
        }
        if let Some(message) = tx.state.standalone_conflict(&wanted) {
            return Reply::invalid(message);
        }
        let change = check_change(&current, &wanted);
        if tx.checks_job_changes() && !change.is_accepted() {
            return Reply::conflict(change.to_string());
        }
        let job = if same_spec(&current, &wanted) {
            current
        } else {
            let submission = resubmission(tx, &earlier, self.submitter.as_ref());
            write_version(tx, wanted, submission)
        };
        tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::JobRegister));
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index: job.job_modify_index }
    }
}

pub(super) fn version_key(job: &Job, version: u64) -> JobVersionKey {
    JobVersionKey { version, ..job.version_key() }
}
