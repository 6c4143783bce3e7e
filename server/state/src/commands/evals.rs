//! Creating and updating evaluations.

use orch_model::evaluation::{EvalStatus, Evaluation, Trigger};
use orch_model::{EvalId, JobKey};
use serde::{Deserialize, Serialize};

use super::{Reply, requested_eval};
use crate::rules::RULES_WITH_SUCCESSION;
use crate::system_jobs::evaluate_missed_nodes;
use crate::tx::Tx;

/// Create an evaluation of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvaluateJob {
    pub job: JobKey,
    pub eval_id: EvalId,
}

impl EvaluateJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        let Some(job) = tx.state.job(&self.job).cloned() else {
            return Reply::not_found("job not found");
        };
        if job.is_template() {
            return Reply::invalid(if job.is_periodic() {
                "can't evaluate periodic job"
            } else {
                "can't evaluate parameterized job"
            });
        }
        tx.put_eval(requested_eval(self.eval_id, &job, None, Trigger::JobRegister));
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index: job.job_modify_index }
    }
}

/// Write evaluations that the leader has processed, created or unblocked. Evaluations that have already ended are
/// skipped.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PutEvals {
    /// Their creation index and time are ignored.
    pub evals: Vec<Evaluation>,
}

impl PutEvals {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        for eval in &self.evals {
            tx.put_eval(eval.clone());
        }
        if tx.rules >= RULES_WITH_SUCCESSION {
            evaluate_missed_nodes(tx, self.evals.iter().filter(|eval| eval.status == EvalStatus::Canceled));
        }
        Reply::Done
    }
}
