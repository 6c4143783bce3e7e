//! The problems of jobs and their deployments.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::overview::{ClusterProblem, ProblemSubject};
use orch_api::why::{JobHealth, JobReasons, Reason};
use orch_model::deployment::{DeploymentReason, DeploymentStatus, GroupRollout};
use orch_model::job::JobStatus;
use orch_model::{Deployment, Job, JobKey, Namespace, Nanos, Timestamp};
use orch_state::{JobRow, State};

use super::severity::Severity;
use crate::command::{command, page};
use crate::job_why::deployment::{pause_reason, promotion_reason};
use crate::outcome::{Outcome, Outcomes};

/// Number of unfinished children of one job that are examined. A queue of dispatched jobs can be very long.
const MAX_LIVE_CHILDREN: usize = 10;

/// Number of ended children of one job among which a recent failure is sought.
const MAX_ENDED_CHILDREN: usize = 1_000;

/// How long a dispatched job that has failed is a problem although others have followed. A notifier needs a minute.
const FAILURE_NOTICE: Nanos = Nanos::from_secs(600);

/// All jobs that users have submitted, and some children of each.
///
/// These are the oldest unfinished children, the child that has ended last, and the last one that has failed recently. An
/// ended launch is reported by its parent.
pub fn examined_jobs<'s>(state: &'s State, is_wanted: &dyn Fn(&Namespace) -> bool, now: Timestamp) -> Vec<&'s JobRow> {
    let mut rows = Vec::new();
    let mut families: BTreeMap<(&Namespace, &str), Vec<&JobRow>> = BTreeMap::new();
    for row in state.jobs().filter(|row| is_wanted(&row.job.namespace)) {
        match row.job.parent_id.as_str() {
            "" => rows.push(&**row),
            parent => families.entry((&row.job.namespace, parent)).or_default().push(row),
        }
    }
    let outcomes = Outcomes::new(state, now);
    for ((namespace, parent), children) in families {
        let (mut ended, mut live): (Vec<_>, Vec<_>) =
            children.into_iter().partition(|row| row.status == JobStatus::Dead);
        live.sort_by_key(|row| row.job.create_index);
        rows.extend(live.into_iter().take(MAX_LIVE_CHILDREN));
        let parent = state.job_row(&JobKey::new(namespace, &parent.into()));
        if parent.is_some_and(|parent| parent.follows_launches() || parent.job.stop) {
            continue;
        }
        ended.retain(|row| !row.job.stop || row.has_expired);
        ended.sort_by_key(|row| row.modify_index);
        rows.extend(ended.pop());
        let is_recent = |row: &&JobRow| {
            let key = row.job.key();
            let times = state.allocs_of_job(&key).map(|alloc| alloc.modify_time);
            now.since(times.max().unwrap_or(row.job.submit_time)) < FAILURE_NOTICE
        };
        let mut recent = ended.into_iter().rev().take_while(is_recent).take(MAX_ENDED_CHILDREN);
        rows.extend(recent.find(|row| outcomes.of(row) != Outcome::Succeeded));
    }
    rows
}

/// The problems of jobs. That of a running launch stands for its parent's too, and has more detail.
pub(super) fn problems(state: &State, jobs: &[(&Job, &JobReasons)]) -> Vec<(Severity, ClusterProblem)> {
    let found: Vec<_> = jobs.iter().map(|(job, reasons)| (job, problems_of(state, job, reasons))).collect();
    let with_problems = found.iter().filter(|(_, problems)| !problems.is_empty());
    let parents: BTreeSet<_> = with_problems.map(|(job, _)| (&job.namespace, job.parent_id.as_str())).collect();
    let own = found
        .into_iter()
        .filter(|(job, _)| !job.is_periodic() || !parents.contains(&(&job.namespace, job.id.as_str())));
    own.flat_map(|(_, problems)| problems).collect()
}

fn problems_of(state: &State, job: &Job, reasons: &JobReasons) -> Vec<(Severity, ClusterProblem)> {
    let Some(health) = reasons.health else { return Vec::new() };
    let problem = |kind, title: &str, reason: Reason| ClusterProblem {
        kind,
        namespace: job.namespace.to_string(),
        id: job.id.to_string(),
        name: job.name.clone(),
        state: health.to_string(),
        title: title.to_owned(),
        page: page("jobs", &job.namespace, job.id.as_str()),
        text: reason.text,
        command: reason.command,
        remedy: reason.remedy,
        ..ClusterProblem::default()
    };
    let unwell = |severity| {
        let mut problem = problem(ProblemSubject::Job, &reasons.title, reasons.summary.clone());
        if problem.command.is_empty() {
            problem.command = command("job why", &job.namespace, &[job.id.as_str()]);
        }
        if let Some(cause) = &reasons.cause {
            problem.allocation.clone_from(&cause.allocation);
            problem.task.clone_from(&cause.task);
            problem.cause = Some(cause.clone());
        }
        Some((severity, problem))
    };
    let held = |title, reason| Some((Severity::HeldDeployment, problem(ProblemSubject::Deployment, title, reason)));
    let present = match health {
        JobHealth::Failing => unwell(Severity::FailingJob),
        JobHealth::Degraded => unwell(Severity::DegradedJob),
        JobHealth::Waiting => unwell(Severity::WaitingJob),
        JobHealth::Deploying | JobHealth::Starting | JobHealth::Healthy => match state.active_deployment(&job.key()) {
            Some(active) if active.status == DeploymentStatus::Paused => {
                held("Deployment is paused", pause_reason(active))
            }
            Some(active) if awaits_promotion(active) => held("Canaries wait for you", promotion_reason(active)),
            Some(_) | None => crate::volumes::csi::undeclared_fence(state, job).map(|reason| {
                (Severity::UndeclaredFence, problem(ProblemSubject::Job, "Fencing is not declared", reason))
            }),
        },
        JobHealth::Complete | JobHealth::ScaledToZero | JobHealth::Stopped => None,
    };
    let revert = reasons.revert.clone().map(|reason| {
        let problem = problem(ProblemSubject::Deployment, "Deployment failed and was reverted", reason);
        (Severity::Revert, ClusterProblem { state: "reverted".to_owned(), ..problem })
    });
    present.into_iter().chain(revert).collect()
}

/// Whether all canaries are healthy, and only a user can promote them.
fn awaits_promotion(deployment: &Deployment) -> bool {
    let mut with_canaries = deployment.groups.values().filter(|group| group.is_due_for_promotion()).peekable();
    deployment.status == DeploymentStatus::Running
        && deployment.running_reason() == DeploymentReason::NeedsPromotion
        && with_canaries.peek().is_some()
        && with_canaries.all(GroupRollout::has_enough_healthy)
}
