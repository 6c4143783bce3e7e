//! The progress of jobs with dependencies, which is a part of their rows, and its indexes.

use std::sync::Arc;

use orch_model::diff::{UpdateRule, literal_update_kind, update_kind};
use orch_model::job::TaskGroup;
use orch_model::progress::{Gate, JobProgress};
use orch_model::{Job, JobKey};

use crate::digest::DigestTag;
use crate::row::JobRow;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// The jobs with a group that waits for its dependencies, or has yet to complete.
    pub fn progressing_jobs(&self) -> impl Iterator<Item = &Arc<JobRow>> {
        self.progressing_jobs.iter().filter_map(|key| self.jobs.get(key))
    }

    /// Whether a job that is not stopped depends on this job, and so needs its result for each new version.
    pub fn has_dependents(&self, key: &JobKey) -> bool {
        let first = JobKey::new(&key.namespace, &"".into());
        let keys = self.dependent_jobs.range(first..).take_while(|other| other.namespace == key.namespace);
        let mut jobs = keys.filter_map(|other| self.job(other));
        jobs.any(|job| job.dependencies().any(|dependency| dependency.job == key.job_id.as_str()))
    }

    /// An error message if `job` would close a cycle of dependencies with the stored jobs.
    pub fn dependency_cycle(&self, job: &Job) -> Option<String> {
        let other = |id: &str| self.job(&JobKey::new(&job.namespace, &id.into())).map(Arc::as_ref);
        job.dependency_cycle(&other).map(|cycle| format!("`depends_on` forms a cycle: {cycle}"))
    }
}

impl Tx<'_> {
    /// Changes the progress of a job. Earlier plans for it become stale.
    pub(crate) fn update_progress(&mut self, key: &JobKey, change: impl FnOnce(&mut JobProgress)) {
        self.update_row(key, |row, index| {
            change(Arc::make_mut(&mut row.progress));
            (row.placed_index, row.modify_index) = (index, index);
            true
        });
        self.settle_progress(key);
    }

    /// Follows a change of a job or its progress: forgets old versions, and updates digest and indexes.
    pub(crate) fn settle_progress(&mut self, key: &JobKey) {
        if self.state.job_row(key).is_some_and(|row| !row.progress.is_empty()) {
            let versions: Vec<_> = self.state.job_versions(key).map(|job| job.version).collect();
            let mut fields = Vec::new();
            self.update_row(key, |row, _| {
                let progress = Arc::make_mut(&mut row.progress);
                progress.retain_versions(&row.job, &|version| versions.contains(&version));
                if progress.is_empty() {
                    // Snapshots leave empty progress out.
                    *progress = JobProgress::default();
                }
                fields.extend(progress.gates.values().map(|gate| match gate {
                    Gate::Open => 0,
                    Gate::Waiting => 1,
                    Gate::Skipped(_) => 2,
                }));
                fields
                    .extend(progress.runs.values().flat_map(|runs| runs.completed_in.iter().chain([&runs.changed_in])));
                false
            });
            self.digest.job(DigestTag::Row, key, &fields);
        }
        index(self.state, key);
    }
}

/// The progress with which a new version of a job begins. `state` does not have that version yet.
pub(crate) fn for_version(state: &State, job: &Job) -> Arc<JobProgress> {
    let key = job.key();
    let previous = state.job_row(&key).map(|row| Arc::clone(&row.progress)).unwrap_or_default();
    let history: Vec<&Job> = state.job_versions(&key).map(Arc::as_ref).collect();
    let next = previous.for_version(&history, job, state.update_rule());
    if next == *previous { previous } else { Arc::new(next) }
}

impl State {
    /// How `apply` decides whether a new version replaces allocations.
    pub(crate) fn update_rule(&self) -> UpdateRule {
        if self.rules() >= crate::RULES_WITH_STATED_ACCESS { update_kind } else { literal_update_kind }
    }
}

/// Updates the indexes for a job, which may have been removed.
pub(crate) fn index(state: &mut State, key: &JobKey) {
    let row = state.jobs.get(key);
    for (set, is_member) in [
        (&mut state.dependent_jobs, row.is_some_and(|row| is_dependent(&row.job))),
        (&mut state.progressing_jobs, row.is_some_and(|row| is_progressing(row))),
    ] {
        if is_member {
            set.insert(key.clone());
        } else {
            set.remove(key);
        }
    }
}

/// The parent stands for its children. There may be thousands of children, and garbage collection asks for each of
/// them.
fn is_dependent(job: &Job) -> bool {
    !job.stop && job.parent_id.is_empty() && job.dependencies().any(|dependency| !dependency.job.is_empty())
}

fn is_progressing(row: &JobRow) -> bool {
    let job = &row.job;
    let progress = &row.progress;
    let is_unfinished = |group: &TaskGroup| job.may_complete(group) && !progress.is_complete(job, &group.name);
    // With a skipped group, a deployment that begins only later has to fail.
    progress.is_waiting()
        || (!progress.is_empty()
            && !job.stop
            && !job.is_batch()
            && (progress.has_skipped() || job.task_groups.iter().any(is_unfinished)))
}

/// The indexes agree with a job's row.
pub(crate) fn check(state: &State, row: &JobRow, breaches: &mut Vec<String>) {
    let key = row.job.key();
    if is_dependent(&row.job) != state.dependent_jobs.contains(&key) {
        breaches.push(format!("the index of dependent jobs is wrong about job {key}"));
    }
    if is_progressing(row) != state.progressing_jobs.contains(&key) {
        breaches.push(format!("the index of progressing jobs is wrong about job {key}"));
    }
}
