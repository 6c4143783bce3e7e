//! Decides when the gates of groups with `depends_on` open, and when a group of a service has completed.
//!
//! The leader proposes the decisions, the state keeps them with the job, and the reconciler obeys them.
//!
//! A gate belongs to the current version of the job. The reconciler treats a group behind its gate like one whose
//! canaries are not promoted: the old version stays, and its failed instances are replaced by the old version.

use std::collections::BTreeMap;

use orch_model::job::{Dependency, TaskGroup};
use orch_model::progress::{Gate, Skip};
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, StateIndex, Timestamp};
use orch_state::commands::AdvanceJob;
use orch_state::{JobRow, State};

mod status;

pub use status::{Fulfilment, GroupStatus, Targets};

/// What is due for the jobs that wait or have yet to complete.
#[derive(Debug, Default)]
pub struct DependencyStep {
    pub commands: Vec<AdvanceJob>,
    /// When the next timeout is due.
    pub next_timeout: Option<Timestamp>,
}

impl DependencyStep {
    /// Checks the jobs that have changed after `checked`, whose targets have changed, or whose timeout is due.
    pub fn next(state: &State, now: Timestamp, checked: StateIndex, mut seed: Seed) -> Self {
        let mut step = Self::default();
        let mut targets = Targets::new(state);
        for row in state.progressing_jobs() {
            let timeout = awaited(row).filter_map(|dependency| deadline(row, dependency));
            let (due, ahead): (Vec<_>, Vec<_>) = timeout.partition(|at| *at <= now);
            step.next_timeout = ahead.into_iter().chain(step.next_timeout).min();
            let others = awaited(row).filter_map(|dependency| state.job_row(&dependency.job_key(&row.job)));
            if !due.is_empty() || others.chain([row]).any(|row| last_change(row) > checked) {
                step.commands.extend(advance(row, &mut targets, now, EvalId::from_uuid(seed.uuid())));
            }
        }
        step
    }
}

/// How many dependencies an answer lists for each group of a job: its share of 5,000, and at least one.
pub fn listed_per_group(job: &Job) -> usize {
    const MAX_LISTED: usize = 5000;
    (MAX_LISTED / job.task_groups.len().max(1)).max(1)
}

/// When a dependency of a job times out.
pub fn deadline(row: &JobRow, dependency: &Dependency) -> Option<Timestamp> {
    dependency.timeout.map(|timeout| row.progress.since.plus(timeout))
}

fn waiting_groups(row: &JobRow) -> impl Iterator<Item = &TaskGroup> {
    row.job.task_groups.iter().filter(|group| *row.progress.gate(&group.name) == Gate::Waiting)
}

/// The dependencies of the waiting groups. Dependencies that the groups inherit from the job are listed once.
fn awaited(row: &JobRow) -> impl Iterator<Item = &Dependency> {
    let is_inherited = |deployment: &&Dependency| {
        waiting_groups(row).any(|group| !deployment.job.is_empty() || deployment.group != group.name)
    };
    row.job.depends_on.iter().filter(is_inherited).chain(waiting_groups(row).flat_map(|group| &group.depends_on))
}

fn last_change(row: &JobRow) -> StateIndex {
    row.modify_index.max(row.allocs_index).max(row.evals_index).max(row.deployments_index)
}

/// The command for one job; `None` if nothing is due.
fn advance<'s>(row: &'s JobRow, targets: &mut Targets<'s>, now: Timestamp, eval_id: EvalId) -> Option<AdvanceJob> {
    let job = &row.job;
    let progress = &row.progress;
    let decided = waiting_groups(row).map(|group| (group.name.clone(), gate(row, group, targets, now)));
    let gates: BTreeMap<_, _> = decided.filter(|(_, gate)| *gate != Gate::Waiting).collect();
    let is_unrecorded = |group: &&TaskGroup| {
        // A group without instances has done nothing: it runs when it is scaled up.
        !job.is_batch() && job.may_complete(group) && group.count > 0 && !progress.is_complete(job, &group.name)
    };
    let unrecorded = job.task_groups.iter().filter(is_unrecorded);
    let completed = unrecorded.filter(|group| targets.status(row, &group.name) == Some(GroupStatus::Completed));
    let completed: Vec<_> = completed.map(|group| group.name.clone()).collect();
    let fails_deployment = row.active_deployment.is_some() && progress.has_skipped();
    (!gates.is_empty() || !completed.is_empty() || fails_deployment).then(|| AdvanceJob {
        job: job.version_key(),
        attempt: progress.attempt,
        gates,
        completed,
        eval_id,
    })
}

/// The next state of a waiting gate.
fn gate<'s>(row: &'s JobRow, group: &'s TaskGroup, targets: &mut Targets<'s>, now: Timestamp) -> Gate {
    let failure = |reason: String| Skip { reason, is_failure: true };
    let mut skips = Vec::new();
    let mut is_met = true;
    for dependency in row.job.dependencies_of(group) {
        match targets.verdict(&row.job, dependency) {
            Fulfilment::Met => {}
            // The target may still run, and even succeed.
            Fulfilment::Impossible(_) if dependency.job.is_empty() && targets.has_missed_deadline(row) => {
                skips.push(failure(format!(
                    "the deployment's progress_deadline passed while it waited for {dependency}"
                )));
            }
            Fulfilment::Impossible(skip) => skips.push(skip),
            Fulfilment::Pending if deadline(row, dependency).is_some_and(|at| at <= now) => {
                let timeout = dependency.timeout.unwrap_or_default();
                skips.push(failure(format!("it has waited {timeout} for {dependency}")));
            }
            Fulfilment::Pending => is_met = false,
        }
    }
    // An open gate would have failed instances of the old version replaced by a version that was given up.
    skips.extend(targets.has_failed_deployment(row).then(|| failure("the deployment has failed".to_owned())));
    match skips.into_iter().min_by_key(|skip| !skip.is_failure) {
        Some(skip) => Gate::Skipped(skip),
        None if is_met => Gate::Open,
        None => Gate::Waiting,
    }
}
