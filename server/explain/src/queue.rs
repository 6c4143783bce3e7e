//! `orch job queue`: the waiting jobs in their order, and the outcomes of each parent's children.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use orch_api::queue::{JobQueue, QueuedJob, QueuedNamespace, QueuedParent};
use orch_model::evaluation::{EvalOutcome, EvalStatus};
use orch_model::{Evaluation, JobKey, Namespace, Timestamp};
use orch_scheduler::queue::share_permille;
use orch_state::queue::Line;
use orch_state::{JobRow, State};

use crate::excluded_nodes::excluded_nodes;
use crate::outcome::{Outcome, Outcomes};
use crate::wording::count;

/// The part of the queue to show.
#[derive(Clone, Copy)]
pub struct QueueSelection<'a> {
    pub is_wanted: &'a dyn Fn(&Namespace) -> bool,
    /// Only this job and its children.
    pub job: Option<&'a JobKey>,
    /// The most waiting jobs of each namespace.
    pub limit: usize,
}

impl std::fmt::Debug for QueueSelection<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("QueueSelection").field("job", &self.job).finish_non_exhaustive()
    }
}

/// A waiting job, with the line that it is in.
struct Waiting<'s> {
    row: &'s JobRow,
    eval: &'s Evaluation,
    line: &'s Line,
}

pub fn explain_queue(state: &State, selection: QueueSelection<'_>, now: Timestamp) -> JobQueue {
    let mut queue = JobQueue { parents: parents(state, selection, now), ..JobQueue::default() };
    let namespaces: BTreeSet<_> = state.lines().map(|(key, _)| &key.namespace).collect();
    for namespace in namespaces.into_iter().filter(|namespace| (selection.is_wanted)(namespace)) {
        let waiting = waiting_in(state, namespace);
        let settings = state.namespace_queue(namespace);
        queue.namespaces.push(QueuedNamespace {
            name: namespace.to_string(),
            waiting: waiting.len() as u64,
            max_waiting: settings.max_waiting().into(),
            share_permille: share_permille(state, namespace),
            weight: settings.weight(),
        });
        let is_selected = |row: &JobRow| {
            selection.job.is_none_or(|key| row.job.id == key.job_id || row.job.parent_id == key.job_id.as_str())
        };
        let mut selected = (1_u64..).zip(&waiting).filter(|(_, waiting)| is_selected(waiting.row));
        for (position, waiting) in selected.by_ref().take(selection.limit) {
            let job = &waiting.row.job;
            queue.jobs.push(QueuedJob {
                namespace: namespace.to_string(),
                id: job.id.to_string(),
                position,
                priority: job.priority,
                submit_time: job.submit_time.into(),
                waits_for: waits_for(state, waiting),
                has_reservation: waiting.eval.reservation().is_some(),
            });
        }
        queue.more_jobs += selected.count() as u64;
    }
    queue
}

/// The place of a job among the waiting jobs of its namespace, and their number; `None` if it does not wait.
pub fn queue_position(state: &State, job: &JobKey) -> Option<(usize, usize)> {
    state.live_evals_of_job(job).find(|eval| eval.is_queued())?;
    let waiting = waiting_in(state, &job.namespace);
    let position = waiting.iter().position(|other| other.row.job.id == job.job_id)?;
    Some((position + 1, waiting.len()))
}

/// The waiting jobs of a namespace, by level and age.
fn waiting_in<'s>(state: &'s State, namespace: &Namespace) -> Vec<Waiting<'s>> {
    let mut tickets = Vec::new();
    for (key, line) in state.lines().filter(|(key, _)| key.namespace == *namespace) {
        tickets.extend(line.tickets.iter().map(|ticket| (Reverse(key.level), ticket, line)));
    }
    tickets.sort_by_key(|(level, ticket, _)| (*level, *ticket));
    let mut seen = BTreeSet::new();
    let mut waiting = Vec::with_capacity(tickets.len());
    for (_, (_, id), line) in tickets {
        let Some(eval) = state.eval(id) else { continue };
        let Some(row) = state.job_row(&eval.job_key()).filter(|row| !row.job.stop) else { continue };
        // Only a job with several evaluations can be in the queue twice.
        if row.live_evals == 1 || seen.insert(&eval.job_id) {
            waiting.push(Waiting { row, eval, line });
        }
    }
    waiting
}

fn waits_for(state: &State, Waiting { row, eval, line }: &Waiting<'_>) -> String {
    if let Some(limit) = state.parent_limit(row) {
        return limit.to_string();
    }
    // Only the first of a line is tried again, so the reasons of the others are outdated.
    let first = line.tickets.get_min().and_then(|(_, id)| state.eval(id)).map_or(*eval, |first| first);
    let Some(explanation) = last_outcome(state, first).and_then(|outcome| outcome.failed.values().next()) else {
        return "its turn".to_owned();
    };
    if let Some(exceeded) = explanation.quota_exhausted.first() {
        return format!("quota: {exceeded}");
    }
    match excluded_nodes(state, &row.job, explanation).first() {
        Some(most) => format!("{} on {}", most.reason, count(usize::try_from(most.nodes).unwrap_or(0), "node")),
        None => format!("a node in pool {:?}", row.job.node_pool),
    }
}

/// The outcome of a blocked evaluation. Until its first retry, that is the outcome of the evaluation that created it.
fn last_outcome<'s>(state: &'s State, eval: &'s Evaluation) -> Option<&'s EvalOutcome> {
    if eval.status != EvalStatus::Blocked {
        return None;
    }
    eval.outcome.as_deref().or_else(|| state.eval(&eval.previous?)?.outcome.as_deref())
}

fn parents(state: &State, selection: QueueSelection<'_>, now: Timestamp) -> Vec<QueuedParent> {
    let rows: Vec<&JobRow> = match selection.job {
        Some(key) => state.job_row(key).into_iter().chain(state.children_of(key)).map(AsRef::as_ref).collect(),
        None => state.jobs().map(AsRef::as_ref).collect(),
    };
    let outcomes = Outcomes::new(state, now);
    let mut parents: BTreeMap<(&Namespace, &str), Option<QueuedParent>> = BTreeMap::new();
    for row in rows {
        let job = &row.job;
        let is_child = !job.parent_id.is_empty() && !job.is_template();
        if !is_child && !row.is_held {
            continue;
        }
        let id = if is_child { job.parent_id.as_str() } else { job.id.as_str() };
        let is_selected = || selection.job.is_none_or(|key| key.job_id.as_str() == id);
        let new =
            || (is_selected() && (selection.is_wanted)(&job.namespace)).then(|| parent(state, &job.namespace, id));
        let Some(counts) = parents.entry((&job.namespace, id)).or_insert_with(new).as_mut().filter(|_| is_child) else {
            continue;
        };
        match outcomes.of(row) {
            Outcome::Waiting => counts.waiting += 1,
            Outcome::Running => counts.running += 1,
            Outcome::Succeeded => counts.succeeded += 1,
            Outcome::Failed => counts.failed += 1,
            Outcome::Expired => counts.expired += 1,
            Outcome::Cancelled => counts.cancelled += 1,
        }
    }
    parents.into_values().flatten().collect()
}

/// A parent, with all counts at zero.
fn parent(state: &State, namespace: &Namespace, id: &str) -> QueuedParent {
    let row = state.job_row(&JobKey::new(namespace, &id.into()));
    let max_running = row.and_then(|row| row.job.queue.as_ref()?.max_running);
    QueuedParent {
        namespace: namespace.to_string(),
        id: id.to_owned(),
        held: row.is_some_and(|row| row.is_held),
        max_running: max_running.and_then(|limit| u64::try_from(limit).ok()).unwrap_or(0),
        ..QueuedParent::default()
    }
}
