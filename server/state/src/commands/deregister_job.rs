//! Stopping and purging jobs.

use orch_model::StateIndex;
use orch_model::evaluation::Trigger;

use super::{Reply, requested_eval, resubmission};
use crate::job_change::DeregisterJob;
use crate::rules::{RULES_WITH_PURGES, RULES_WITH_SUBMITTERS};
use crate::tx::Tx;

impl DeregisterJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        let Some(job) = tx.state.job(&self.job).cloned() else {
            return Reply::not_found("job not found");
        };
        let is_held = tx.state.job_row(&self.job).is_some_and(|row| row.is_held);
        if self.purge && is_held && !tx.state.waiting_children(&self.job).is_empty() {
            return Reply::invalid(format!(
                "job {:?} holds children, which would start without it: `orch job queue` can -cancel or -resume them",
                job.id.as_str()
            ));
        }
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
            let submission = resubmission(tx, &job, self.submitter.as_ref());
            let version = tx.put_stopped_version(&job);
            if let Some(submission) = submission.filter(|_| tx.rules >= RULES_WITH_SUBMITTERS) {
                tx.put_submission(version, submission);
            }
        } else {
            eval.job_modify_index = job.job_modify_index;
        }
        let job_modify_index: StateIndex = eval.job_modify_index;
        tx.put_eval(eval);
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index }
    }

    /// Marks all allocations of the job to skip their shutdown delay. Allocations that are already stopping are
    /// notified.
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
