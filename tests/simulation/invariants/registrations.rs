//! An acknowledged job registration is not lost. The job exists until it is purged, or dead and garbage-collected.

use std::collections::BTreeMap;

use orch_model::job::JobStatus;
use orch_model::{EvalId, JobKey, StateIndex};
use orch_state::{Command, Reply, State};

use super::Change;

#[derive(Debug, Default)]
pub(crate) struct Registrations {
    /// Jobs with the highest modify index that a user has received.
    written: BTreeMap<JobKey, StateIndex>,
}

impl Registrations {
    pub(super) fn check(&mut self, change: &Change<'_>) {
        self.check_removed(change);
        let job = match change.command {
            Command::RegisterJob(command) => Some(command.job.key()),
            Command::RevertJob(command) => Some(command.key.clone()),
            Command::ScaleJob(command) => Some(command.key.clone()),
            _ => None,
        };
        // The reply to a repetition names a job that may be purged by now.
        let is_repeated = |eval: &Option<EvalId>| eval.is_some_and(|id| change.before.eval(&id).is_some());
        if let (Some(job), Reply::Job { job_modify_index, eval_id }) = (job, change.reply)
            && !is_repeated(eval_id)
        {
            self.written.insert(job, *job_modify_index);
        }
        self.check_stored(change.after);
    }

    fn check_removed(&mut self, change: &Change<'_>) {
        for row in change.before.jobs() {
            let key = row.job.key();
            if change.after.job(&key).is_some() {
                continue;
            }
            let is_collected = matches!(change.command, Command::Reap(_)) && row.status == JobStatus::Dead;
            assert!(is_collected || change.purges(&key), "{} removes {key}", change.command.name());
            self.written.remove(&key);
        }
    }

    fn check_stored(&self, state: &State) {
        for (job, index) in &self.written {
            let found = state.job(job).map(|job| job.job_modify_index);
            assert!(found >= Some(*index), "job {job} was acknowledged with modify index {index}, but has {found:?}");
        }
    }
}
