//! Garbage collection: finds objects that ended long enough ago, without I/O.
//!
//! A pass visits allocations, evaluations, deployments, jobs and nodes, because deleting objects of one table makes
//! more of the next collectable. It consists of steps that are short enough not to delay anything else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_model::allocation::ClientStatus;
use orch_model::deployment::{Deployment, DeploymentStatus};
use orch_model::evaluation::EvalStatus;
use orch_model::job::{JobStatus, JobType};
use orch_model::node::NodeStatus;
use orch_model::{
    AllocId, Allocation, DeploymentId, EvalId, Evaluation, JobKey, Nanos, Node, NodeId, StateIndex, Timestamp,
};
use orch_state::commands::Reap;
use orch_state::{Garbage, JobRow, State};
use uuid::Uuid;

use crate::config::GcConfig;

/// The most ids in one log entry.
const MAX_IDS: usize = 2_000;

/// Rows that one step visits.
const ROWS: usize = 10_000;

/// Position of a pass: the last visited row, if any, of a table.
#[derive(Debug, Clone, PartialEq, Eq)]
enum GcCursor {
    Allocs(Option<AllocId>),
    Evals(Option<EvalId>),
    Deployments(Option<DeploymentId>),
    Jobs(Option<JobKey>),
    Nodes(Option<NodeId>),
}

/// A pass over the state.
#[derive(Debug)]
pub struct Collector {
    /// `None` after the last row.
    cursor: Option<GcCursor>,
    /// Whether to collect ended objects of any age.
    all: bool,
    /// Rows per step.
    rows: usize,
    /// Filled on demand, and kept for the whole pass: the allocations of one job can be more than a step visits.
    references: BTreeMap<JobKey, References>,
}

/// The objects that the allocations of a job keep from being collected.
#[derive(Debug)]
struct References {
    /// The index of the state in which they were found. They say nothing about objects that have changed since.
    index: StateIndex,
    evals: BTreeSet<EvalId>,
    deployments: BTreeSet<DeploymentId>,
}

impl Collector {
    /// Starts a pass. With `all`, it collects ended objects of any age.
    pub const fn begin(all: bool) -> Self {
        Self { cursor: Some(GcCursor::Allocs(None)), all, rows: ROWS, references: BTreeMap::new() }
    }

    /// Whether all rows were visited.
    pub const fn is_idle(&self) -> bool {
        self.cursor.is_none()
    }

    /// Visits the next rows, and returns the ids of objects that are collectable at `now`.
    pub fn step(&mut self, state: &State, config: &GcConfig, now: Timestamp) -> Reap {
        // The clock of the state stands still while nothing is written.
        let mut step = GcStep::new(state, config, now.max(state.now()), self.all, self.rows, &mut self.references);
        while let Some(cursor) = self.cursor.take() {
            self.cursor = step.visit(cursor);
            if step.is_full() {
                break;
            }
        }
        step.reap
    }
}

pub fn is_empty(reap: &Reap) -> bool {
    count(reap) == 0
}

/// Number of ids in `reap`.
pub fn count(reap: &Reap) -> usize {
    let Reap { evals, allocs, jobs, nodes, deployments } = reap;
    evals.len() + allocs.len() + jobs.len() + nodes.len() + deployments.len()
}

struct GcStep<'a> {
    state: &'a State,
    config: &'a GcConfig,
    now: Timestamp,
    all: bool,
    rows: usize,
    visited: usize,
    reap: Reap,
    references: &'a mut BTreeMap<JobKey, References>,
}

impl<'a> GcStep<'a> {
    const fn new(
        state: &'a State,
        config: &'a GcConfig,
        now: Timestamp,
        all: bool,
        rows: usize,
        references: &'a mut BTreeMap<JobKey, References>,
    ) -> Self {
        let reap = Reap {
            evals: Vec::new(),
            allocs: Vec::new(),
            jobs: Vec::new(),
            nodes: Vec::new(),
            deployments: Vec::new(),
        };
        Self { state, config, now, all, rows, visited: 0, reap, references }
    }

    fn is_full(&self) -> bool {
        self.visited >= self.rows || count(&self.reap) >= MAX_IDS
    }

    /// Visits one table from `cursor` on until the step is full. Returns the next position.
    fn visit(&mut self, cursor: GcCursor) -> Option<GcCursor> {
        match cursor {
            GcCursor::Allocs(after) => {
                let first = after.unwrap_or_else(|| AllocId::from_uuid(Uuid::nil()));
                let rows = self.state.allocs_between(first, AllocId::from_uuid(Uuid::max()));
                for alloc in rows.filter(|alloc| Some(alloc.id) != after) {
                    self.visited += 1;
                    if self.is_alloc_collectable(alloc) {
                        self.reap.allocs.push(alloc.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Allocs(Some(alloc.id)));
                    }
                }
                Some(GcCursor::Evals(None))
            }
            GcCursor::Evals(after) => {
                let first = after.unwrap_or_else(|| EvalId::from_uuid(Uuid::nil()));
                let rows = self.state.evals_between(first, EvalId::from_uuid(Uuid::max()));
                for eval in rows.filter(|eval| Some(eval.id) != after) {
                    self.visited += 1;
                    if self.is_eval_collectable(eval) {
                        self.reap.evals.push(eval.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Evals(Some(eval.id)));
                    }
                }
                Some(GcCursor::Deployments(None))
            }
            GcCursor::Deployments(after) => {
                let first = after.unwrap_or_else(|| DeploymentId::from_uuid(Uuid::nil()));
                let rows = self.state.deployments_between(first, DeploymentId::from_uuid(Uuid::max()));
                for deployment in rows.filter(|deployment| Some(deployment.id) != after) {
                    self.visited += 1;
                    if self.is_deployment_collectable(deployment) {
                        self.reap.deployments.push(deployment.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Deployments(Some(deployment.id)));
                    }
                }
                Some(GcCursor::Jobs(None))
            }
            GcCursor::Jobs(after) => {
                for row in self.state.jobs() {
                    let key = row.job.key();
                    if after.as_ref().is_some_and(|after| key <= *after) {
                        continue;
                    }
                    self.visited += 1;
                    if self.is_job_collectable(row, &key) {
                        self.reap.jobs.push(key.clone());
                    }
                    if self.is_full() {
                        return Some(GcCursor::Jobs(Some(key)));
                    }
                }
                Some(GcCursor::Nodes(None))
            }
            GcCursor::Nodes(after) => {
                let first = after.unwrap_or_else(|| NodeId::from_uuid(Uuid::nil()));
                let rows = self.state.nodes_between(first, NodeId::from_uuid(Uuid::max()));
                for node in rows.filter(|node| Some(node.id) != after) {
                    self.visited += 1;
                    if self.is_node_collectable(node) {
                        self.reap.nodes.push(node.id);
                    }
                    if self.is_full() {
                        return Some(GcCursor::Nodes(Some(node.id)));
                    }
                }
                None
            }
        }
    }

    fn is_old(&self, since: Timestamp, limit: Duration) -> bool {
        self.all || self.has_passed(since, limit.into())
    }

    fn has_passed(&self, since: Timestamp, period: Nanos) -> bool {
        self.state.clock_steps().has_passed(since, period, self.now)
    }

    /// Whether an allocation ended long enough ago, and no future decision about its job depends on it.
    fn is_alloc_collectable(&self, alloc: &Allocation) -> bool {
        if !alloc.is_client_terminal() {
            return false;
        }
        let kind = alloc.job.kind();
        let limit = if kind == Some(JobType::Batch) { self.config.batch_evals } else { self.config.evals };
        self.is_old(alloc.modify_time, limit)
            && self.state.may_collect(Garbage::Alloc(alloc))
            && !self.is_awaited(alloc)
            && !self.may_stand_in(alloc)
            && !self.has_stand_in(alloc)
            && !self.has_wanted_data(alloc)
            && !self.explains_failed_deployment(alloc)
    }

    /// Whether a successor still needs an allocation to find its data: one that has not begun, or one that its job may get
    /// until the job itself is collected. The node would discard a sticky disk together with the allocation.
    fn has_wanted_data(&self, alloc: &Allocation) -> bool {
        let is_over = |job: &orch_model::Job| job.stop && self.is_old(alloc.modify_time, self.config.jobs);
        self.state.job_that_needs_data(alloc).is_some_and(|job| !is_over(job))
            || self.state.heir_of_disk(alloc).is_some()
    }

    /// Whether a failed allocation is the only record of why a job that is still wanted does not run.
    fn explains_failed_deployment(&self, alloc: &Allocation) -> bool {
        let is_current = |deployment: &Deployment| {
            self.state.job(deployment.job_key()).is_some_and(|job| job.version_key() == deployment.job)
        };
        let deployment = alloc.deployment_id.and_then(|id| self.state.deployment(&id));
        alloc.client_status == ClientStatus::Failed
            && alloc.next.is_none()
            && deployment
                .is_some_and(|deployment| deployment.status == DeploymentStatus::Failed && is_current(deployment))
    }

    /// Whether a job is the last ended launch of a periodic job, and has failed. Its parent's health depends on it.
    fn is_last_failed_launch(&mut self, row: &JobRow, key: &JobKey) -> bool {
        let parent = JobKey::new(&key.namespace, &row.job.parent_id.as_str().into());
        let has_failed = |alloc: &Allocation| alloc.client_status == ClientStatus::Failed && alloc.next.is_none();
        if !self.state.job_row(&parent).is_some_and(|parent| parent.follows_launches())
            || !self.state.allocs_of_job(key).any(|alloc| has_failed(alloc))
        {
            return false;
        }
        !self.state.children_of(&parent).any(|other| {
            self.visited += 1;
            other.status == JobStatus::Dead && other.job.create_index > row.job.create_index
        })
    }

    /// Whether a lost allocation has to be kept, because it goes on if its node returns.
    fn is_awaited(&self, alloc: &Allocation) -> bool {
        let node = self.state.node(&alloc.node_id).filter(|_| alloc.client_status == ClientStatus::Lost);
        // Without its record, a node that returns would stop the allocation before its successor has been downloaded.
        let stays = |node: &Node| node.status == NodeStatus::Disconnected || !self.is_node_old(node);
        let is_kept = |node: &Node| self.is_node_awaited(node) || alloc.keeps_node() && stays(node);
        node.is_some_and(|node| self.state.may_reclaim(alloc, node) && is_kept(node))
    }

    /// Whether the node of an outdated allocation may still run it, or go back to it: its successor there is not proven.
    fn may_stand_in(&self, alloc: &Allocation) -> bool {
        let next = alloc.next.filter(|_| alloc.handed_over).and_then(|next| self.state.alloc(&next));
        next.is_some_and(|next| {
            next.deployment_id.is_some() && !next.is_healthy() && (!next.desired.is_stop() || self.is_awaited(next))
        })
    }

    /// Whether an older allocation may run in place of a failed one. Its node would stop it when that is removed.
    fn has_stand_in(&self, alloc: &Allocation) -> bool {
        let is_away = |other: &Allocation| other.job_key() == alloc.job_key() && self.is_awaited(other);
        alloc.client_status == ClientStatus::Failed
            && !alloc.desired.is_stop()
            && (self.state.stand_in_for(alloc).is_some()
                || alloc.keeps_node() && self.state.allocs_of_node(&alloc.node_id).any(|other| is_away(other)))
    }

    /// How long the pool of a node keeps it while it is down, if the pool says.
    fn pool_threshold(&self, node: &Node) -> Option<Nanos> {
        self.state.node_pool(&node.described.node_pool)?.node_gc_threshold
    }

    /// Whether a node's status is old enough for its removal. The threshold of a pool also holds with `all`.
    fn is_node_old(&self, node: &Node) -> bool {
        match self.pool_threshold(node) {
            Some(threshold) => self.has_passed(node.status_updated_at, threshold),
            None => self.is_old(node.status_updated_at, self.config.nodes),
        }
    }

    /// Whether a node is down with work that has found no other node. Such a node gets its full time, also with `all`.
    ///
    /// Jobs that run on every node do not count: they are never replaced, and would keep every node that is gone.
    fn is_node_awaited(&self, node: &Node) -> bool {
        let waits = |alloc: &Allocation| {
            !matches!(alloc.job.kind(), Some(JobType::System | JobType::Sysbatch))
                && self.state.may_reclaim(alloc, node)
        };
        node.status == NodeStatus::Down
            && !self.has_passed(node.status_updated_at, self.pool_threshold(node).unwrap_or(self.config.nodes.into()))
            && self.state.allocs_of_node(&node.id).any(|alloc| waits(alloc))
    }

    /// Whether an evaluation ended long enough ago, and none of its allocations exist any more.
    fn is_eval_collectable(&mut self, eval: &Evaluation) -> bool {
        let limit = if eval.kind == JobType::Batch { self.config.batch_evals } else { self.config.evals };
        if !self.state.may_collect(Garbage::Eval(eval)) {
            return false;
        }
        match eval.status {
            EvalStatus::Pending | EvalStatus::Blocked => false,
            EvalStatus::Canceled | EvalStatus::Failed => self.is_old(eval.modify_time, limit),
            EvalStatus::Complete => {
                let placed = eval.outcome.as_ref().is_some_and(|outcome| !outcome.placed.is_empty());
                self.is_old(eval.modify_time, limit) && !(placed && self.has_allocs(eval))
            }
        }
    }

    /// Whether an allocation that `eval` placed may still exist.
    fn has_allocs(&mut self, eval: &Evaluation) -> bool {
        let references = self.references_of(&eval.job_key());
        eval.modify_index > references.index || references.evals.contains(&eval.id)
    }

    fn references_of(&mut self, key: &JobKey) -> &References {
        if !self.references.contains_key(key) {
            let mut found =
                References { index: self.state.last_index(), evals: BTreeSet::new(), deployments: BTreeSet::new() };
            for alloc in self.state.allocs_of_job(key) {
                self.visited += 1;
                found.evals.insert(alloc.placing_eval());
                found
                    .deployments
                    .extend(alloc.deployment_id.filter(|_| !alloc.is_terminal() || self.is_awaited(alloc)));
            }
            self.references.insert(key.clone(), found);
        }
        &self.references[key]
    }

    fn is_deployment_collectable(&mut self, deployment: &Deployment) -> bool {
        if deployment.is_active() || !self.is_old(deployment.modify_time, self.config.deployments) {
            return false;
        }
        // The overview tells of the revert for as long as the deployment is known.
        if !self.all && orch_explain::is_recent_revert(self.state, deployment, self.now) {
            return false;
        }
        let references = self.references_of(deployment.job_key());
        if deployment.modify_index > references.index || references.deployments.contains(&deployment.id) {
            return false;
        }
        // The command visits them, too, and must not hold up the log.
        self.visited += self.state.allocs_of_job(deployment.job_key()).count();
        self.state.may_collect(Garbage::Deployment(deployment))
    }

    /// Whether callers or visitors would reach another namespace without this job. For a launch, its parent does that.
    fn guards_name(&self, job: &orch_model::Job) -> bool {
        job.parent_id.is_empty()
            && (self.state.declared_services().hides_default(job) || self.state.holds_contested_host(job))
    }

    fn is_job_collectable(&mut self, row: &JobRow, key: &JobKey) -> bool {
        // A service without allocations has failed or is scaled to 0, and is still wanted.
        // So is a batch job that its policy can scale up from 0.
        let is_at_zero = row.job.task_groups.iter().any(|group| group.is_autoscaled() && group.count == 0);
        let is_batch = matches!(row.job.kind(), Some(JobType::Batch | JobType::Sysbatch));
        let is_over = row.job.stop || is_batch && !is_at_zero;
        let ended = is_over && row.status == JobStatus::Dead && row.live_evals == 0 && row.evaluated;
        if !ended || row.job.create_index == StateIndex(0) || !self.is_old(row.job.submit_time, self.config.jobs) {
            return false;
        }
        if self.state.job_versions(key).any(|job| job.version_tag.is_some())
            || !self.state.may_collect(Garbage::Job(key))
            || self.guards_name(&row.job)
        {
            return false;
        }
        // Jobs do not record when they ended, so the last change of their allocations and evaluations counts.
        let mut last = Timestamp::NONE;
        for alloc in self.state.allocs_of_job(key) {
            self.visited += 1;
            if !alloc.is_client_terminal() {
                return false;
            }
            last = last.max(alloc.modify_time);
        }
        for eval in self.state.evals_of_job(key) {
            self.visited += 1;
            last = last.max(eval.modify_time);
        }
        self.is_old(last, self.config.jobs) && !self.is_last_failed_launch(row, key)
    }

    fn is_node_collectable(&mut self, node: &Node) -> bool {
        if node.status != NodeStatus::Down || !self.is_node_old(node) {
            return false;
        }
        if self.is_node_awaited(node) {
            return false;
        }
        self.visited += self.state.allocs_of_node(&node.id).count();
        self.state.may_collect(Garbage::Node(node))
    }
}

#[cfg(test)]
mod tests;
