//! Chooses the nodes to ask about a job, and merges their answers.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, EventKind};
use orch_model::sizing::{JobHistory, OomKill, Resource};
use orch_model::{Allocation, Job, Nanos, NodeId, Timestamp};
use orch_state::State;

use super::{Assessment, LargestNode};

/// The known usage of a job's tasks.
#[derive(Debug)]
pub struct Evidence<'s> {
    state: &'s State,
    job: &'s Job,
    now: Timestamp,
    history: JobHistory,
    /// The nodes that have yet to answer, with the groups that they have run.
    unanswered: BTreeMap<NodeId, BTreeMap<&'s str, Presence>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Running,
    Past,
}

impl<'s> Evidence<'s> {
    /// Begins with the OOM kills in the events of allocations. Allocations younger than `min_age` add no node to ask.
    pub fn new(state: &'s State, job: &'s Job, now: Timestamp, nodes_per_group: usize, min_age: Nanos) -> Self {
        let mut evidence = Self { state, job, now, history: JobHistory::default(), unanswered: BTreeMap::new() };
        let mut allocs = allocs_with_children(state, job);
        allocs.iter().for_each(|alloc| evidence.add_kills(alloc));
        allocs.retain(|alloc| now.since(alloc.create_time).max(Nanos::ZERO) >= min_age);
        // Long-running allocations have the longest histories, and the last ended ones the most recent.
        allocs.sort_unstable_by_key(|alloc| {
            (alloc.is_client_terminal().then_some(Reverse(alloc.create_index)), alloc.create_index, alloc.id)
        });
        let mut chosen: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for alloc in allocs {
            let nodes = chosen.entry(alloc.group_name()).or_default();
            if nodes.len() < nodes_per_group && nodes.insert(alloc.node_id) {
                let presence = if alloc.is_client_terminal() { Presence::Past } else { Presence::Running };
                evidence.unanswered.entry(alloc.node_id).or_default().insert(alloc.group_name(), presence);
            }
        }
        evidence
    }

    fn add_kills(&mut self, alloc: &Allocation) {
        let Some(group) = alloc.task_group() else { return };
        for (task, state) in group
            .tasks
            .iter()
            .zip(alloc.tasks.iter())
            .filter(|(_, task_state)| task_state.restarts > 0 || task_state.failed)
        {
            let mut events = state.events.iter().rev();
            if let Some(kill) =
                events.find(|event| matches!(&event.kind, EventKind::Terminated(end) if end.has_exceeded_memory()))
            {
                let limit_mb = task.memory_limit(alloc.oversubscribed);
                let age = self.now.since(kill.time).max(Nanos::ZERO);
                self.history.task_mut(&group.name, &task.name).record_kill(OomKill { limit_mb, age });
            }
        }
    }

    /// The nodes to ask.
    pub fn unanswered(&self) -> impl Iterator<Item = NodeId> {
        self.unanswered.keys().copied()
    }

    /// Takes a node's answer; `None` if the node has measured nothing of the job.
    pub fn add(&mut self, node: NodeId, answer: Option<&JobHistory>) {
        self.unanswered.remove(&node);
        let Some(answer) = answer.filter(|answer| answer.create_index >= self.job.create_index) else { return };
        for group in &self.job.task_groups {
            for task in &group.tasks {
                if let Some(history) = answer.task(&group.name, &task.name) {
                    self.history.task_mut(&group.name, &task.name).merge(history);
                }
            }
        }
    }

    /// An assessment for each task and resource, except the CPU of tasks with whole cores.
    pub fn assessments(&self) -> Vec<Assessment<'s>> {
        let job = self.job;
        let mut found = Vec::new();
        let rows = self.state.recommendations_of(&job.key());
        for group in &job.task_groups {
            let runs_group = |groups: &&BTreeMap<&str, Presence>| groups.get(&*group.name) == Some(&Presence::Running);
            let silent_nodes = self.unanswered.values().filter(runs_group).count();
            for (task, resource) in group.tasks.iter().flat_map(|task| Resource::ALL.map(|resource| (task, resource))) {
                let Some(reserved) = resource.reserved_by(task) else { continue };
                let history = self.history.task(&group.name, &task.name);
                found.push(Assessment {
                    job,
                    group: &group.name,
                    task,
                    resource,
                    reserved,
                    usage: history.map(|history| history.of(resource).clone()).unwrap_or_default(),
                    peak: history.filter(|_| resource == Resource::Memory).map(|history| history.memory_peaks.max()),
                    observed: history.map_or(Nanos::ZERO, |history| history.observed),
                    oom_kill: history.and_then(|history| history.oom_kill).filter(|_| resource == Resource::Memory),
                    memory_limit: task.memory_limit(self.state.oversubscribes_memory(&job.node_pool)),
                    silent_nodes,
                    largest_node: resource.policy_of(task).and_then(|_| LargestNode::find(self.state, job, resource)),
                    stored: rows.iter().find(|row| row.recommendation.target() == (&group.name, &task.name, resource)),
                    now: self.now,
                });
            }
        }
        found
    }
}

/// The allocations that have started, without the allocations of a purged job with the same ID.
fn allocs_with_children<'s>(state: &'s State, job: &Job) -> Vec<&'s Arc<Allocation>> {
    let mut keys = vec![job.key()];
    let mut allocs = Vec::new();
    let mut next = 0;
    // A dispatched job can be periodic, and so have children of its own.
    while let Some(key) = keys.get(next).cloned() {
        keys.extend(state.children_of(&key).map(|child| child.job.key()));
        allocs.extend(state.allocs_of_job(&key).filter(|alloc| alloc.job.create_index >= job.create_index));
        next += 1;
    }
    allocs.retain(|alloc| alloc.client_status != ClientStatus::Pending || alloc.has_run());
    allocs
}
