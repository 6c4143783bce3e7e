//! How far the current version of a job has come on its nodes. Unlike the counts of a deployment, this keeps changing
//! after the deployment has ended, as nodes return.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::evaluation::Trigger;
use orch_model::job::TaskGroup;
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Job, Node, NodeId};
use orch_state::State;

use crate::Memo;
use crate::every_node::NodeFitness;
use crate::reconcile::Fitness;

/// The state of one instance of a group in the rollout of the current version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InstanceProgress {
    /// It has become healthy in that version, whether its node is connected now or not.
    Done,
    Failed,
    /// It gets the version when its node returns.
    Away,
    /// Its node has the version, which is not healthy yet.
    Updating,
    /// Its turn has not come.
    Waiting,
}

/// One instance of a group.
#[derive(Debug, Clone, Copy)]
pub struct RolloutInstance<'a> {
    pub node: &'a Node,
    /// The version of its newest allocation, or of the allocation that its node has gone back to; `None` if it has
    /// none.
    pub version: Option<u64>,
    pub progress: InstanceProgress,
}

/// The instances of each group of `job` that stay on their nodes. Other groups are left out.
pub fn rollout_progress<'a>(state: &'a State, job: &'a Job) -> Vec<(&'a TaskGroup, Vec<RolloutInstance<'a>>)> {
    let groups = || job.task_groups.iter().enumerate().filter(|(_, group)| job.keeps_nodes(group));
    if job.is_stopped() || job.is_batch() || groups().next().is_none() {
        return Vec::new();
    }
    let fitness = NodeFitness::of(state, Some(job), Trigger::JobRegister, &mut Memo::new()).ok();
    let instances = |(position, group): (usize, &'a TaskGroup)| {
        let rows =
            fitness.as_ref().and_then(|fitness| Some(fitness.table.ids.iter().zip(fitness.groups.get(position)?)));
        let mut newest: BTreeMap<(NodeId, u32), Option<&Allocation>> = BTreeMap::new();
        for (id, fitness) in rows.into_iter().flatten() {
            let may_return = || state.node(id).is_some_and(|node| is_away(node) && node.drain.is_none());
            if *fitness == Fitness::Eligible || *fitness == Fitness::KeepOnly && may_return() {
                newest.insert((*id, 0), None);
            }
        }
        for alloc in state.allocs_of_job(&job.key()).filter(|alloc| holds_instance(alloc, job, group)) {
            let known = newest.entry((alloc.node_id, alloc.index)).or_default();
            if known.is_none_or(|known| known.create_index < alloc.create_index) {
                *known = Some(alloc);
            }
        }
        let failed = failed_instances(state, job, group);
        let instance = |(key, alloc): ((NodeId, u32), Option<&Allocation>)| {
            let node = state.node(&key.0)?;
            let current = alloc.filter(|alloc| alloc.job.version == job.version);
            // The serving version has replaced the allocation that failed.
            let has_gone_back = current.is_none() && failed.contains(&key);
            let progress = if has_gone_back { InstanceProgress::Failed } else { progress(node, current) };
            let running = alloc.map(|alloc| state.stand_in_for(alloc).map_or(alloc, |old| old.as_ref()));
            Some(RolloutInstance { node, version: running.map(|alloc| alloc.job.version), progress })
        };
        (group, newest.into_iter().filter_map(instance).collect())
    };
    groups().map(instances).collect()
}

/// The nodes and indexes on which an allocation of the current version has failed.
fn failed_instances(state: &State, job: &Job, group: &TaskGroup) -> BTreeSet<(NodeId, u32)> {
    let mut failed = BTreeSet::new();
    for alloc in state.allocs_of_job(&job.key()) {
        let is_current = alloc.job.create_index == job.create_index && alloc.job.version == job.version;
        if is_current && alloc.group_name() == group.name && has_failed(alloc) {
            failed.insert((alloc.node_id, alloc.index));
        }
    }
    failed
}

fn has_failed(alloc: &Allocation) -> bool {
    alloc.is_unhealthy() || alloc.client_status == ClientStatus::Failed
}

fn is_away(node: &Node) -> bool {
    node.status != NodeStatus::Ready
}

/// A lost allocation counts until it is replaced: its node keeps running it.
fn holds_instance(alloc: &Allocation, job: &Job, group: &TaskGroup) -> bool {
    alloc.job.create_index == job.create_index
        && alloc.group_name() == group.name
        && alloc.next.is_none()
        && (!alloc.desired.is_stop() || alloc.stop_reason == Some(StopReason::Lost))
}

/// `current` is the instance's allocation, if that has the current version.
fn progress(node: &Node, current: Option<&Allocation>) -> InstanceProgress {
    let is_done = |alloc: &Allocation| {
        let has_started = alloc.tasks.iter().any(|task| !task.started_at.is_none());
        alloc.is_healthy() || alloc.deployment_id.is_none() && has_started
    };
    match current {
        Some(alloc) if has_failed(alloc) => InstanceProgress::Failed,
        Some(alloc) if is_done(alloc) => InstanceProgress::Done,
        _ if is_away(node) => InstanceProgress::Away,
        Some(_) => InstanceProgress::Updating,
        None => InstanceProgress::Waiting,
    }
}
