//! Launching periodic jobs.

use orch_model::evaluation::Trigger;
use orch_model::job::JobStatus;
use orch_model::{EvalId, JobId, JobKey, Timestamp};
use serde::{Deserialize, Serialize};

use super::{Reply, child_of, requested_eval, write_version};
use crate::tx::Tx;

/// Create a child of a periodic job, and run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LaunchJob {
    /// The periodic job.
    pub job: JobKey,
    /// Time of the launch, which is part of the child's ID: the schedule launches a job once at the same time.
    pub at: Timestamp,
    /// The first of the missed times that this launch makes up for. Needs rules 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due: Option<Timestamp>,
    /// Whether a user requested it. Then it also runs beside earlier children that the job forbids to overlap.
    pub force: bool,
    /// ID of the new evaluation.
    pub eval_id: EvalId,
}

impl LaunchJob {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(parent) = tx.state.job(&self.job).cloned() else { return Reply::not_found("job not found") };
        let Some(config) = parent.periodic.as_ref().filter(|_| !parent.is_parameterized()) else {
            return Reply::invalid(format!("can't force launch non-periodic job {:?}", parent.id.as_str()));
        };
        if parent.is_stopped() {
            return Reply::invalid(format!("job {:?} is stopped", parent.id.as_str()));
        }
        if let Some(eval) = tx.eval_of_first_delivery(&self.eval_id) {
            return Reply::Job { eval_id: Some(eval.id), job_modify_index: eval.job_modify_index };
        }
        let seconds = self.at.0.div_euclid(1_000_000_000);
        let id_at = |seconds: i64| -> JobId { format!("{}/periodic-{seconds}", parent.id).as_str().into() };
        let is_taken = |id: &JobId| tx.state.job(&JobKey::new(&self.job.namespace, id)).is_some();
        let mut child_id = id_at(seconds);
        let last = tx.state.job_row(&self.job).map_or(Timestamp::NONE, |row| row.last_launch);
        // A restore or a purge may have removed its child.
        let is_past = tx.rules >= crate::RULES_WITH_SUCCESSION && self.at <= last;
        // Two leaders may make up for the same outage, each at its own time.
        if self.due.is_some_and(|due| due <= last) {
            return Reply::Job { eval_id: None, job_modify_index: parent.job_modify_index };
        }
        if self.force {
            // The schedule may have launched the job in the same second.
            child_id = (seconds..).map(id_at).find(|id| !is_taken(id)).unwrap_or(child_id);
        } else if is_past || is_taken(&child_id) {
            // A repeated command, or a job that a user gave such an ID. Either way, this launch is over.
            tx.set_last_launch(&self.job, last.max(self.at));
            return Reply::Job { eval_id: None, job_modify_index: parent.job_modify_index };
        }
        let overlaps = !self.force
            && config.prohibit_overlap
            && tx.state.children_of(&self.job).any(|child| child.status != JobStatus::Dead);
        tx.set_last_launch(&self.job, self.at);
        if overlaps {
            return Reply::Job { eval_id: None, job_modify_index: parent.job_modify_index };
        }
        let child = orch_model::Job { periodic: None, ..child_of(&parent, child_id) };
        let child = write_version(tx, child, None);
        tx.put_eval(requested_eval(self.eval_id, &child, None, Trigger::PeriodicJob));
        Reply::Job { eval_id: Some(self.eval_id), job_modify_index: child.job_modify_index }
    }
}
