//! What a group with `depends_on` waits for, or why it was skipped.

use orch_api::why::{DependencyState, JobHealth, Reason, ReasonCode, Remedy};
use orch_model::job::{Dependency, TaskGroup};
use orch_model::progress::Gate;
use orch_scheduler::dependencies::{Fulfilment, GroupStatus, Targets, deadline, listed_per_group};
use orch_state::{JobRow, State};

use crate::command::command;
use crate::reasons::Weight;

/// The place of a group among the dependencies of its job.
#[derive(Debug, Default)]
pub(super) struct Standing {
    pub(super) stage: &'static str,
    pub(super) depends_on: Vec<DependencyState>,
    pub(super) reasons: Vec<(Weight, Reason)>,
    /// The health of the group if no allocation of it is ready; `None` if its allocations decide it.
    pub(super) health: Option<JobHealth>,
}

impl Standing {
    pub(super) fn new<'s>(state: &State, row: &'s JobRow, group: &'s TaskGroup, targets: &mut Targets<'s>) -> Self {
        if row.progress.is_empty() {
            return Self::default();
        }
        let job = &row.job;
        let gate = row.progress.gate(&group.name);
        let mut standing = Self::default();
        if !row.progress.gates.is_empty() {
            standing.stage = stage(gate, targets.status(row, &group.name));
        }
        let judged = job
            .dependencies_of(group)
            .map(|dependency| (dependency, gate.is_open() || targets.verdict(job, dependency) == Fulfilment::Met));
        let mut listed: Vec<_> = judged.collect();
        let mut left_out = 0;
        if listed.len() > listed_per_group(job) {
            listed.sort_by_key(|(_, is_met)| *is_met);
            left_out = listed.drain(listed_per_group(job)..).filter(|(_, is_met)| !is_met).count();
        }
        for (dependency, is_met) in listed {
            let Dependency { job: other, group, condition, .. } = dependency.clone();
            standing.depends_on.push(DependencyState { job: other, group, condition, is_met });
            if !is_met && *gate == Gate::Waiting {
                standing.reasons.push(waiting(state, row, dependency));
            }
        }
        let plain = |code, text: String| Reason { code, text, ..Reason::default() };
        match gate {
            _ if row.progress.is_complete(job, &group.name) => {
                standing.reasons.push((
                    Weight::Done,
                    plain(ReasonCode::Complete, "It has completed, and runs again when it changes".into()),
                ));
                standing.health = Some(JobHealth::Complete);
            }
            Gate::Open => {}
            Gate::Waiting => {
                if left_out > 0 {
                    standing.reasons.push((
                        Weight::Dependency,
                        plain(ReasonCode::AwaitsDependency, format!("Waiting for {left_out} more")),
                    ));
                }
                let is_stuck = standing.reasons.iter().any(|(weight, _)| *weight == Weight::Stuck);
                standing.health = Some(if is_stuck { JobHealth::Waiting } else { JobHealth::Starting });
            }
            Gate::Skipped(skip) if skip.is_failure => {
                let command = command("job retry", &job.namespace, &[job.id.as_str()]);
                let text = format!("Version {} was skipped, because {}", job.version, skip.reason);
                standing.reasons.push((
                    Weight::Stuck,
                    Reason { command, remedy: Some(Remedy::RetryJob), ..plain(ReasonCode::FailedDependency, text) },
                ));
                standing.health = Some(JobHealth::Failing);
            }
            Gate::Skipped(skip) => {
                standing.reasons.push((
                    Weight::Done,
                    plain(ReasonCode::Complete, format!("It is not needed, because {}", skip.reason)),
                ));
                standing.health = Some(JobHealth::Complete);
            }
        }
        standing
    }
}

fn waiting(state: &State, row: &JobRow, dependency: &Dependency) -> (Weight, Reason) {
    let target = state.job(&dependency.job_key(&row.job));
    let obstacle = match target {
        None => ", but the job does not exist",
        Some(job) if job.stop => ", but the job is stopped",
        Some(job) if !dependency.group.is_empty() && job.group(&dependency.group).is_none() => {
            ", but the job has no such group"
        }
        Some(_) => "",
    };
    let other = target.filter(|_| !dependency.job.is_empty());
    let reason = Reason {
        code: ReasonCode::AwaitsDependency,
        text: format!("Waiting for {dependency}{obstacle}"),
        until: deadline(row, dependency).unwrap_or_default().into(),
        command: other.map(|job| command("job why", &job.namespace, &[job.id.as_str()])).unwrap_or_default(),
        remedy: None,
    };
    (if obstacle.is_empty() { Weight::Dependency } else { Weight::Stuck }, reason)
}

const fn stage(gate: &Gate, status: Option<GroupStatus>) -> &'static str {
    match status {
        Some(GroupStatus::Pending) | None if !gate.is_open() => "waiting",
        Some(GroupStatus::Pending) | None => "pending",
        Some(GroupStatus::Started) => "started",
        Some(GroupStatus::Healthy) => "healthy",
        Some(GroupStatus::Completed) => "completed",
        Some(GroupStatus::NotNeeded) => "unneeded",
        Some(GroupStatus::Skipped) => "skipped",
        Some(GroupStatus::Failed) => "failed",
    }
}
