//! `orch job why`: the summary and the health of a job. The lines about each of its groups are collected in [`group`].

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::why::{JobHealth, JobReasons, Reason, ReasonCode};
use orch_model::deployment::DeploymentReason;
use orch_model::evaluation::{EvalStatus, Unplaced};
use orch_model::job::{JobStatus, TaskGroup};
use orch_model::{Allocation, Deployment, Job, Timestamp};
use orch_scheduler::dependencies::Targets;
use orch_state::{JobRow, State};

mod attributes;
mod dependencies;
pub(crate) mod deployment;
pub(crate) mod drain;
mod failures;
mod gaps;
mod group;
mod launches;
mod loopback;
mod mesh;
mod nodes;
mod placement;
mod requests;
mod tally;
mod warm_up;

use self::dependencies::Standing;
use self::drain::Drains;
use self::group::{ExplainedGroup, Group};
use self::tally::Tally;
use crate::audience::Audience;
use crate::changes::revert_notice;
use crate::excluded_nodes::{examples, excluded, unavailable_nodes};
use crate::reasons::Weight;

/// Gives the verdict on jobs: the one place where their health is decided.
#[derive(Debug)]
pub struct Explainer<'s> {
    state: &'s State,
    drains: Drains,
    audience: Audience,
    now: Timestamp,
}

impl<'s> Explainer<'s> {
    pub fn new(state: &'s State, audience: Audience, now: Timestamp) -> Self {
        Self { state, drains: drain::drains(state), audience, now }
    }

    /// The health of a job, and its reasons. `unplaced` adds what the nodes lack, which only the scheduler can say.
    pub fn job(&self, row: &JobRow, unplaced: &[Unplaced]) -> JobReasons {
        explain_job(self, row, unplaced)
    }
}

fn explain_job<'s>(explainer: &'s Explainer<'s>, row: &'s JobRow, unplaced: &[Unplaced]) -> JobReasons {
    let Explainer { state, ref drains, audience, now } = *explainer;
    let job = &row.job;
    let next_launch = job.next_launch(now).filter(|_| !job.stop).map(Into::into);
    if row.follows_launches()
        && let Some(reasons) = explainer.launch_problem(row)
    {
        return JobReasons { next_launch, ..reasons };
    }
    if row.has_expired {
        return expired(job);
    }
    if let Some(mut summary) = without_allocs(job, now) {
        summary.text.push_str(&queue_of_children(state, row));
        let health = if job.stop { JobHealth::Stopped } else { JobHealth::Healthy };
        return JobReasons { summary, health: Some(health), next_launch, ..JobReasons::default() };
    }
    let deployment = state.latest_deployment(&job.key()).filter(|latest| latest.job == job.version_key());
    let has_recovered = unplaced.is_empty() && deployment.is_some_and(|latest| has_recovered(state, latest));
    let mut targets = Targets::new(state);
    let mut allocs = allocs_by_group(state, job);
    let unplaced: BTreeMap<_, _> = unplaced.iter().map(|unplaced| (unplaced.group.as_str(), unplaced)).collect();
    let unavailable = if unplaced.is_empty() { BTreeMap::new() } else { unavailable_nodes(state, job) };
    let waits_for_others = job.all_at_once && !unplaced.is_empty();
    let explain = |spec: &'s TaskGroup| {
        let standing = Standing::new(state, row, spec, &mut targets);
        let unplaced = unplaced.get(spec.name.as_str()).copied();
        let excluded = unplaced.map(|unplaced| {
            let examples = |reason: &str| examples(state, job, unplaced, reason);
            excluded(&unplaced.explanation, &unavailable, &examples)
        });
        let allocs = allocs.remove(spec.name.as_str()).unwrap_or_default();
        let deployment = deployment.map(Arc::as_ref);
        let tally = Tally::count(state, job, &allocs);
        let excluded = excluded.unwrap_or_default();
        Group {
            state,
            job,
            spec,
            allocs,
            tally,
            drains,
            deployment,
            has_recovered,
            unplaced,
            waits_for_others,
            excluded,
            standing,
            audience,
            now,
        }
        .explain()
    };
    let groups: Vec<_> = job.task_groups.iter().map(explain).collect();
    let first = groups.iter().filter(|group| !group.report.reasons.is_empty()).min_by_key(|group| group.weight);
    let is_evaluating = state.live_evals_of_job(&job.key()).any(|eval| is_due(eval, now));
    let first = first.filter(|group| !is_evaluating || group.weight < Weight::Waiting);
    let summary = match first {
        Some(group) => summary(group, job),
        None if is_evaluating => {
            Reason { code: ReasonCode::Evaluating, text: EVALUATING.to_owned(), ..Reason::default() }
        }
        None => Reason::default(),
    };
    let health = worst_health(job, &groups.iter().map(|group| group.health).collect::<Vec<_>>());
    let is_unwell = |group: &&ExplainedGroup| group.health >= JobHealth::Waiting;
    let unwell = first.filter(is_unwell).or_else(|| groups.iter().find(is_unwell));
    JobReasons {
        summary,
        title: unwell.map(|group| group.title.clone()).unwrap_or_default(),
        revert: revert_notice(state, job, audience, now),
        next_launch,
        cause: first.and_then(|group| group.cause.clone()),
        failing_deployment: groups
            .iter()
            .filter_map(|group| group.failing_deployment.clone())
            .min_by_key(|failing| failing.until.0),
        health,
        groups: groups.into_iter().map(|group| group.report).collect(),
    }
}

/// Whether a deployment has failed for the health of its allocations, which are all ready by now.
fn has_recovered(state: &State, deployment: &Deployment) -> bool {
    if !matches!(deployment.reason, DeploymentReason::ProgressDeadline(_) | DeploymentReason::UnhealthyAllocs(_)) {
        return false;
    }
    let own = state.allocs_of_job(deployment.job_key()).filter(|alloc| alloc.deployment_id == Some(deployment.id));
    let mut wanted =
        own.filter(|alloc| state.is_latest(alloc) && !alloc.desired.is_stop() && !alloc.has_succeeded()).peekable();
    wanted.peek().is_some() && wanted.all(|alloc| alloc.is_ready())
}

/// A service at 0 is not complete, though its migration is.
fn worst_health(job: &Job, groups: &[JobHealth]) -> Option<JobHealth> {
    let sleeps = !job.is_batch() && groups.contains(&JobHealth::ScaledToZero);
    groups.iter().copied().filter(|health| !sleeps || *health != JobHealth::Complete).max()
}

const EVALUATING: &str = "The scheduler has yet to process the latest change";

/// The first reason of a group, with the group's name if the job has several.
fn summary(group: &ExplainedGroup, job: &Job) -> Reason {
    let mut reason = group.report.reasons.first().cloned().unwrap_or_default();
    if job.task_groups.len() > 1 {
        reason.text = format!("Group {:?}: {}", group.report.name, reason.text);
    }
    reason
}

/// The reasons for a job that lacks a node, without what the nodes lack. Only the scheduler can say that, at some cost.
pub fn without_node(job: &Job) -> JobReasons {
    let command = crate::command::command("job why", &job.namespace, &[job.id.as_str()]);
    let text =
        format!("No node can run {}", if job.parent_id.is_empty() { "a part of the job" } else { "one of its runs" });
    let title = "No node can run it".to_owned();
    let summary = Reason { code: ReasonCode::Unplaced, text, command, ..Reason::default() };
    JobReasons { summary, health: Some(JobHealth::Waiting), title, ..JobReasons::default() }
}

/// The reasons of a job that has not started within its `max_wait`.
fn expired(job: &Job) -> JobReasons {
    let max_wait = job.queue.as_ref().and_then(|queue| queue.max_wait).unwrap_or_default();
    let text = format!("The job was given up, because it had not started within its max_wait of {max_wait}");
    let summary = Reason {
        code: ReasonCode::Expired,
        text,
        command: crate::command::command("job queue", &job.namespace, &[]),
        ..Reason::default()
    };
    JobReasons {
        summary,
        health: Some(JobHealth::Failing),
        title: "Waited too long".to_owned(),
        ..JobReasons::default()
    }
}

/// The end of a sentence about a parent: whether its children are held, and how many wait.
fn queue_of_children(state: &State, parent: &JobRow) -> String {
    if !parent.job.is_template() {
        return String::new();
    }
    let waiting = state.children_of(&parent.job.key()).filter(|child| child.status == JobStatus::Pending).count();
    let held = if parent.is_held { "; it is held, so none of its children starts" } else { "" };
    match waiting {
        0 => held.to_owned(),
        1 => format!("{held}; 1 child waits in the queue"),
        _ => format!("{held}; {waiting} children wait in the queue"),
    }
}

/// The only reason of a job that has no allocations of its own.
fn without_allocs(job: &Job, now: Timestamp) -> Option<Reason> {
    let reason = |code, text: &str, until: Timestamp| {
        Some(Reason { code, text: text.to_owned(), until: until.into(), ..Reason::default() })
    };
    if job.stop {
        return reason(ReasonCode::Stopped, "The job was stopped", Timestamp::NONE);
    }
    if job.is_parameterized() {
        return reason(ReasonCode::Idle, "The job runs when it is dispatched", Timestamp::NONE);
    }
    match job.next_launch(now) {
        Some(next) => reason(ReasonCode::Idle, "The job waits for its next launch", next),
        None if job.is_periodic() => reason(ReasonCode::Idle, "The job has no launch ahead", Timestamp::NONE),
        None => None,
    }
}

fn is_due(eval: &orch_model::Evaluation, now: Timestamp) -> bool {
    eval.status == EvalStatus::Pending && eval.wait_until <= now
}

fn allocs_by_group<'s>(state: &'s State, job: &Job) -> BTreeMap<&'s str, Vec<&'s Arc<Allocation>>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for alloc in state.allocs_of_job(&job.key()).filter(|alloc| alloc.job.create_index == job.create_index) {
        groups.entry(alloc.group_name()).or_default().push(alloc);
    }
    groups
}
