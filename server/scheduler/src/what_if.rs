//! Changes of a copy of the state, for plans, previews and simulations. Nothing here reaches the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus};
use orch_model::evaluation::{Evaluation, Trigger};
use orch_model::progress::Gate;
use orch_model::seed::Seed;
use orch_model::{Allocation, EvalId, JobKey, NodeId, Timestamp};
use orch_state::commands::AdvanceJob;
use orch_state::{Command, Entry, Reply, State, apply};

use crate::dependencies::{Fulfilment, Targets, listed_per_group};
use crate::memo::Memo;
use crate::overlay::Overlay;
use crate::request::{Decision, Request};
use crate::schedule::schedule;

/// Applies a command as the next entry of the log.
pub fn commit(state: &mut State, command: Command) -> Reply {
    commit_at(state, command, state.now())
}

/// Like [`commit`], at a later time.
pub fn commit_at(state: &mut State, command: Command, now: Timestamp) -> Reply {
    let log_index = state.last_index().0.saturating_sub(state.meta().index_base).saturating_add(1);
    let entry = Entry::new(state.rules(), now, command);
    apply(state, log_index, &entry).reply
}

/// What the node of an allocation reports when that has ended.
pub fn completion(alloc: &Allocation) -> (NodeId, AllocUpdate) {
    let tasks = Arc::clone(&alloc.tasks);
    let client_status = ClientStatus::Complete;
    (alloc.node_id, AllocUpdate { id: alloc.id, client_status, tasks, health: None, services: None })
}

/// Schedules a job; `None` if it does not exist.
pub fn evaluate(state: &State, key: &JobKey, mut seed: Seed, memo: &mut Memo) -> Option<Decision> {
    let job = state.job(key)?;
    let id = EvalId::from_uuid(seed.uuid());
    let priority = job.priority.try_into().unwrap_or_default();
    let eval = Evaluation::new(id, key, priority, job.kind()?, Trigger::NodeUpdate);
    Some(schedule(Request { state, overlay: &Overlay::default(), eval: &eval, now: state.now(), seed, memo }))
}

/// Opens the waiting gates of a job. Returns the dependencies that were not met, by group, as many as are listed.
///
/// The later steps of a batch job stay closed: they get the room of the earlier steps, and need none beside them.
pub fn open_gates(state: &mut State, key: &JobKey, eval_id: EvalId) -> BTreeMap<String, Vec<String>> {
    let Some(row) = state.job_row(key).filter(|row| row.progress.is_waiting()).cloned() else {
        return BTreeMap::new();
    };
    let mut targets = Targets::new(state);
    let mut gates = BTreeMap::new();
    let mut unmet = BTreeMap::new();
    for group in row.job.task_groups.iter().filter(|group| *row.progress.gate(&group.name) == Gate::Waiting) {
        let mut dependencies = row.job.dependencies_of(group);
        if !row.job.is_batch()
            || !dependencies.any(|dependency| dependency.job.is_empty() && dependency.condition().needs_end())
        {
            gates.insert(group.name.clone(), Gate::Open);
        }
        let mut awaited = row
            .job
            .dependencies_of(group)
            .filter(|dependency| targets.verdict(&row.job, dependency) != Fulfilment::Met);
        let mut listed: Vec<_> = awaited.by_ref().take(listed_per_group(&row.job)).map(ToString::to_string).collect();
        listed.extend(Some(awaited.count()).filter(|more| *more > 0).map(|more| format!("{more} more")));
        if !listed.is_empty() {
            unmet.insert(group.name.clone(), listed);
        }
    }
    let job = row.job.version_key();
    let attempt = row.progress.attempt;
    commit(state, Command::AdvanceJob(Box::new(AdvanceJob { job, attempt, gates, completed: Vec::new(), eval_id })));
    unmet
}
