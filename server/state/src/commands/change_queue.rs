//! Holding, resuming and giving up jobs that wait in the queue.

use std::sync::Arc;

use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::seed::Seed;
use orch_model::{Evaluation, JobId, JobKey, Namespace, StateIndex};
use serde::{Deserialize, Serialize};

use super::{Reply, resubmission};
use crate::row::JobRow;
use crate::tx::Tx;

/// Change what waits in the queue of a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeQueue {
    pub namespace: Namespace,
    pub change: QueueChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueueChange {
    /// Start no more children of this job.
    Hold(JobId),
    Resume(JobId),
    /// Stop each of these jobs, if it still waits.
    Cancel(Vec<JobId>),
    /// Stop each of these jobs, which were past their `max_wait` in the state `as_of`, unless it has changed or started.
    Expire {
        jobs: Vec<JobId>,
        as_of: StateIndex,
    },
}

impl ChangeQueue {
    /// The most jobs that one command should name, so that applying it delays no other.
    pub const MAX_JOBS: usize = 500;

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        match &self.change {
            QueueChange::Hold(parent) | QueueChange::Resume(parent) => self.hold_or_resume(tx, parent),
            QueueChange::Cancel(jobs) => {
                for row in self.waiting(tx, jobs) {
                    give_up(tx, &row);
                }
                Reply::Done
            }
            QueueChange::Expire { jobs, as_of } => {
                for row in self.waiting(tx, jobs) {
                    expire(tx, &row, *as_of);
                }
                Reply::Done
            }
        }
    }

    fn hold_or_resume(&self, tx: &mut Tx<'_>, parent: &JobId) -> Reply {
        let key = JobKey::new(&self.namespace, parent);
        let Some(job) = tx.state.job(&key) else { return Reply::not_found("job not found") };
        if !job.is_template() {
            return Reply::invalid(format!(
                "job {:?} has no children to hold or resume: it is neither parameterized nor periodic",
                parent.as_str()
            ));
        }
        tx.update_row(&key, |row, index| {
            row.is_held = matches!(self.change, QueueChange::Hold(_));
            row.modify_index = index;
            true
        });
        let periodic_children = tx.state.children_of(&key).filter(|child| child.job.is_template());
        tx.changes.changed_needs.extend(periodic_children.map(|child| child.job.key()));
        tx.changes.changed_needs.insert(key);
        Reply::Done
    }

    fn waiting(&self, tx: &Tx<'_>, jobs: &[JobId]) -> Vec<Arc<JobRow>> {
        let rows = jobs.iter().filter_map(|id| tx.state.job_row(&JobKey::new(&self.namespace, id)));
        rows.filter(|row| row.awaits_start()).cloned().collect()
    }
}

fn expire(tx: &mut Tx<'_>, row: &JobRow, as_of: StateIndex) {
    if row.job.job_modify_index > as_of {
        return;
    }
    give_up(tx, row);
    tx.update_row(&row.job.key(), |row, _| {
        row.has_expired = true;
        true
    });
}

/// Stops a job that has no live allocation.
fn give_up(tx: &mut Tx<'_>, row: &JobRow) {
    let key = row.job.key();
    let submission = resubmission(tx, &row.job, None);
    let version = tx.put_stopped_version(&row.job);
    if let Some(submission) = submission {
        tx.put_submission(version, submission);
    }
    let evals: Vec<_> = tx.state.live_evals_of_job(&key).cloned().collect();
    for eval in &evals {
        let status_description = "canceled because its job was taken out of the queue".into();
        tx.put_eval(Evaluation { status: EvalStatus::Canceled, status_description, ..Evaluation::clone(eval) });
    }
    tx.update_row(&key, |row, index| {
        Arc::make_mut(&mut row.summary).values_mut().for_each(|counts| counts.queued = 0);
        row.summary_index = index;
        true
    });
    // The scheduler marks failed allocations as stopped. Most jobs have none, and a long queue is not worth its work.
    let first_alloc = tx.state.allocs_of_job(&key).next().map(|alloc| alloc.id);
    if let Some(alloc) = first_alloc {
        tx.add_evals([(key, Trigger::JobDeregister)], None, Seed::of(alloc.as_uuid(), tx.index.0).next_u64());
    }
}
