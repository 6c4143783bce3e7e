//! Stopping and purging jobs.

use orch_model::evaluation::Trigger;
use orch_model::{EvalId, JobKey, StateIndex};
use serde::{Deserialize, Serialize};

use super::{Reply, requested_eval, resubmission};
use crate::row::Submitter;
use crate::rules::{RULES_WITH_PURGES, RULES_WITH_SUBMITTERS};
use crate::tx::Tx;

/// Stop a job, and remove it with `purge`. The new evaluation stops its allocations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeregisterJob {
    pub job: JobKey,
    pub purge: bool,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
    /// Priority of the evaluation; default: the job's.
    #[serde(default)]
    pub eval_priority: Option<u16>,
    /// Skip the shutdown delay of its allocations.
    #[serde(default)]
    pub no_shutdown_delay: bool,
    /// Needs [`RULES_WITH_SUBMITTERS`](crate::RULES_WITH_SUBMITTERS).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub submitter: Option<Submitter>,
}

impl DeregisterJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.state.eval(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        let Some(job) = tx.state.job(&self.job).cloned() else {
            return Reply::not_found("job not found");
        };
        if self.no_shutdown_delay {
            self.skip_shutdown_delays(tx);
        }
        let mut eval = requested_eval(self.eval_id, &job, self.eval_priority, Trigger::JobDeregister);
        eval.job_modify_index = tx.index;
        if self.purge {
            tx.remove_job(&self.job);
            if tx.rules >= RULES_WITH_PURGES {
                tx.record_purge(&self.job);
            }
        } else if !job.stop {
            let mut stopped = (*job).clone();
            stopped.stop = true;
            stopped.stable = false;
            stopped.version = job.version.saturating_add(1);
            stopped.job_modify_index = tx.index;
            stopped.submit_time = tx.now;
            let (version, submission) = (stopped.version_key(), resubmission(tx, &job, self.submitter.as_ref()));
            tx.put_job(stopped);
            if let Some(submission) = submission.filter(|_| tx.rules >= RULES_WITH_SUBMITTERS) {
                tx.state.submissions.insert(version, submission);
            }
        } else {
            eval.job_modify_index = job.job_modify_index;
        }
        let job_modify_index: StateIndex = eval.job_modify_index;
        tx.put_eval(eval);
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index }
    }

    /// Marks all allocations of the job to skip their shutdown delay. Those that are already stopping are notified.
    fn skip_shutdown_delays(&self, tx: &mut Tx<'_>) {
        let allocs: Vec<_> =
            tx.state.allocs_of_job(&self.job).filter(|alloc| !alloc.is_client_terminal()).cloned().collect();
        for alloc in allocs.iter().filter(|alloc| !alloc.transition.no_shutdown_delay) {
            let mut alloc = (**alloc).clone();
            alloc.transition.no_shutdown_delay = true;
            if alloc.desired.is_stop() {
                tx.put_alloc_and_notify(alloc);
            } else {
                tx.put_alloc(alloc);
            }
        }
    }
}
