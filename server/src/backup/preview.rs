//! The effects that restoring a backup would have. They are read from a copy of the state on which the real command has run.

use std::collections::BTreeMap;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::diff::{UpdateKind, update_kind};
use orch_model::seed::Seed;
use orch_model::{Allocation, JobKey, Timestamp};
use orch_scheduler::Memo;
use orch_scheduler::what_if::evaluate;
use orch_state::commands::RestoreState;
use orch_state::{Command, Entry, Reply, State, apply, snapshot};
use uuid::Uuid;

use super::BackupError;
use super::consequences::{self, Consequence};

/// Everything that a restore would do.
#[derive(Debug)]
pub struct RestorePreview {
    /// Each job of either state.
    pub jobs: BTreeMap<JobKey, JobEffect>,
    pub consequences: Vec<Consequence>,
}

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
    /// Allocations that are added, or replace others.
    pub start: u32,
    /// Allocations that are removed or replaced.
    pub stop: u32,
    /// Allocations that run on.
    pub keep: u32,
}

impl JobEffect {
    pub fn is_change(&self) -> bool {
        self.now != self.restored || self.start > 0 || self.stop > 0
    }
}

/// Restores `backup` on a copy of `current` at the time `now`, and compares the result with `current`.
pub fn preview(current: &State, backup: &State, now: Timestamp) -> Result<RestorePreview, BackupError> {
    let mut data = Vec::new();
    snapshot::write(backup, &mut data)?;
    let command = Command::RestoreState(RestoreState { id: Uuid::new_v4(), part: 0, parts: 1, data: data.into() });
    let log_index = current.last_index().0.saturating_sub(current.meta().index_base) + 1;
    let mut restored = current.clone();
    let applied = apply(&mut restored, log_index, &Entry::new(current.rules(), now, command));
    if let Reply::Rejected(rejection) = applied.reply {
        return Err(BackupError::Refused(rejection));
    }
    let mut jobs = revisions(current, &restored);
    if is_replaced(current, &restored) {
        count_replaced(current, &restored, &mut jobs);
    } else {
        count_planned(&restored, &mut jobs);
    }
    Ok(RestorePreview { jobs, consequences: consequences::find(current, backup, &restored) })
}

/// Whether the backup has replaced the whole state, instead of restoring only its intent.
pub(super) fn is_replaced(current: &State, restored: &State) -> bool {
    current.meta().index_base != restored.meta().index_base
}

fn revisions(current: &State, restored: &State) -> BTreeMap<JobKey, JobEffect> {
    let mut jobs: BTreeMap<JobKey, JobEffect> = BTreeMap::new();
    let revision = |job: &orch_model::Job| Some(JobRevision { version: job.version, is_stopped: job.stop });
    for row in current.jobs() {
        jobs.entry(row.job.key()).or_default().now = revision(&row.job);
    }
    for row in restored.jobs() {
        jobs.entry(row.job.key()).or_default().restored = revision(&row.job);
    }
    jobs
}

/// Counts what the scheduler makes of the new versions, until their deployments have ended.
fn count_planned(restored: &State, jobs: &mut BTreeMap<JobKey, JobEffect>) {
    let mut memo = Memo::new();
    for (key, effect) in jobs {
        let live: Vec<_> = restored.allocs_of_job(key).filter(|alloc| !alloc.is_terminal()).collect();
        effect.keep = u32::try_from(live.len()).unwrap_or(u32::MAX);
        let Some(job) = restored.job(key).filter(|job| job.job_modify_index == restored.last_index()) else { continue };
        let Some(decision) = evaluate(restored, key, Seed::new(1), &mut memo) else { continue };
        let stops: BTreeMap<_, _> = decision.plan.stops.iter().map(|stop| (stop.alloc_id, stop.reason)).collect();
        let mut first_step = 0;
        for alloc in live {
            let stop = stops.get(&alloc.id);
            let is_removed = job.stop || stop.is_some_and(|reason| *reason != StopReason::Updated);
            // A plan has only the first step of a rolling update.
            let is_updated = !is_removed
                && (stop.is_some() || update_kind(&alloc.job, job, alloc.group_name()) == UpdateKind::Destructive);
            effect.stop += u32::from(is_removed || is_updated);
            effect.start += u32::from(is_updated);
            first_step += u32::from(is_updated && stop.is_some());
        }
        effect.keep -= effect.stop;
        let updates = decision.eval.outcome.iter().flat_map(|outcome| outcome.updates.values());
        effect.start += updates.map(|group| group.place + group.destructive).sum::<u32>().saturating_sub(first_step);
    }
}

/// Compares the allocations of two states.
fn count_replaced(current: &State, restored: &State, jobs: &mut BTreeMap<JobKey, JobEffect>) {
    for alloc in current.allocs().filter(|alloc| !alloc.is_terminal()) {
        let effect = jobs.entry(alloc.job_key()).or_default();
        if restored.alloc(&alloc.id).is_some_and(|saved| !saved.is_terminal() || is_reclaimed(restored, saved)) {
            effect.keep += 1;
        } else {
            effect.stop += 1;
        }
    }
    for saved in restored.allocs().filter(|saved| !saved.is_terminal()) {
        if current.alloc(&saved.id).is_none_or(|alloc| alloc.is_terminal() && !has_done_its_work(alloc)) {
            jobs.entry(saved.job_key()).or_default().start += 1;
        }
    }
}

/// Whether an allocation that is lost in the backup goes on when its node registers again.
fn is_reclaimed(restored: &State, saved: &Allocation) -> bool {
    restored.node(&saved.node_id).is_some_and(|node| restored.may_reclaim(saved, node))
}

/// Whether the scheduler leaves it at that when its node reports its end again after the restore.
fn has_done_its_work(alloc: &Allocation) -> bool {
    alloc.client_status == ClientStatus::Complete && alloc.job.is_batch() || alloc.has_finished()
}
