//! New versions of jobs for changed variables.

use orch_model::evaluation::Trigger;
use orch_model::{EvalId, JobKey};
use serde::{Deserialize, Serialize};

use super::{Reply, requested_eval, resubmission, write_version};
use crate::tx::Tx;

/// Write a version of a job that renders the present variables. Ignored if the job has changed, or they have not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollOutVariables {
    pub key: JobKey,
    /// The version that renders other variables.
    pub version: u64,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
}

impl RollOutVariables {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let current = tx.state.job(&self.key).filter(|job| job.version == self.version && !job.stop);
        let Some(current) = current.cloned() else { return Reply::Done };
        let mut job = orch_model::Job { version_tag: None, ..(*current).clone() };
        tx.pin_variables(&mut job);
        if job.task_groups == current.task_groups {
            return Reply::Done;
        }
        let submission = resubmission(tx, &current, None);
        let job = write_version(tx, job, submission);
        if !job.is_template() {
            tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::JobRegister));
        }
        Reply::Done
    }
}
