//! Whether a run of a batch job has succeeded. It follows from the job's health, as the exit code of a dispatch does.

use orch_model::Timestamp;
use orch_model::job::JobStatus;
use orch_state::{JobRow, State};

use crate::audience::Audience;
use crate::job_why::Explainer;

/// What has become of a batch job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Waiting,
    /// Also between two attempts.
    Running,
    Succeeded,
    Failed,
    /// It has not started within its `max_wait`.
    Expired,
    /// A user has stopped it.
    Cancelled,
}

/// Judges the jobs of one state.
pub(crate) struct Outcomes<'s>(Explainer<'s>);

impl<'s> Outcomes<'s> {
    pub(crate) fn new(state: &'s State, now: Timestamp) -> Self {
        Self(Explainer::new(state, Audience::Reader, now))
    }

    pub(crate) fn of(&self, row: &JobRow) -> Outcome {
        if row.has_expired {
            return Outcome::Expired;
        }
        if row.job.stop {
            return Outcome::Cancelled;
        }
        match row.status {
            JobStatus::Pending if !row.has_started() => Outcome::Waiting,
            JobStatus::Pending | JobStatus::Running => Outcome::Running,
            JobStatus::Dead if self.0.job(row, &[]).has_succeeded() => Outcome::Succeeded,
            JobStatus::Dead => Outcome::Failed,
        }
    }
}
