//! The effect that restoring a backup would have on jobs and their allocations.

use std::collections::BTreeMap;

use orch_model::allocation::ClientStatus;
use orch_model::job::JobType;
use orch_model::{Allocation, JobKey};
use orch_state::State;

/// A job in one of the two states.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct JobRevision {
    pub version: u64,
    pub is_stopped: bool,
}

/// The effect of a restore on one job.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JobEffect {
    /// `None` if only the backup has the job.
    pub now: Option<JobRevision>,
    /// `None` if the restore removes the job.
    pub restored: Option<JobRevision>,
    /// Allocations that run in the backup, but not now. They are started again or replaced.
    pub start: u32,
    /// Allocations that run now, but not in the backup.
    pub stop: u32,
    /// Allocations that run in both.
    pub keep: u32,
}

impl JobEffect {
    pub fn is_change(&self) -> bool {
        self.now != self.restored || self.start > 0 || self.stop > 0
    }
}

/// The effect on each job of either state.
pub fn preview(current: &State, backup: &State) -> BTreeMap<JobKey, JobEffect> {
    let mut jobs: BTreeMap<JobKey, JobEffect> = BTreeMap::new();
    let revision = |job: &orch_model::Job| Some(JobRevision { version: job.version, is_stopped: job.stop });
    for row in current.jobs() {
        jobs.entry(row.job.key()).or_default().now = revision(&row.job);
    }
    for row in backup.jobs() {
        jobs.entry(row.job.key()).or_default().restored = revision(&row.job);
    }
    for alloc in current.allocs().filter(|alloc| !alloc.is_terminal()) {
        let effect = jobs.entry(alloc.job_key()).or_default();
        if backup.alloc(&alloc.id).is_some_and(|saved| !saved.is_terminal()) {
            effect.keep += 1;
        } else {
            effect.stop += 1;
        }
    }
    for saved in backup.allocs().filter(|saved| !saved.is_terminal()) {
        if current.alloc(&saved.id).is_none_or(|alloc| alloc.is_terminal() && !has_done_its_work(alloc)) {
            jobs.entry(saved.job_key()).or_default().start += 1;
        }
    }
    jobs
}

/// Whether the scheduler leaves it at that when its node reports its end again after the restore.
fn has_done_its_work(alloc: &Allocation) -> bool {
    let is_batch = matches!(alloc.job.kind(), Some(JobType::Batch | JobType::Sysbatch));
    alloc.client_status == ClientStatus::Complete && is_batch || alloc.has_finished()
}
