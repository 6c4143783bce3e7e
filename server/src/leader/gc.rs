//! Garbage collection: finds objects that ended long enough ago, without I/O. The state has the reasons to keep them longer.
//!
//! A pass visits allocations, evaluations, deployments, jobs and nodes, because deleting objects of one table makes
//! more of the next collectable. It consists of steps that are short enough not to delay anything else.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use orch_model::deployment::Deployment;
use orch_model::evaluation::EvalStatus;
use orch_model::job::{JobStatus, JobType};
use orch_model::node::NodeStatus;
use orch_model::{AllocId, Allocation, DeploymentId, EvalId, Evaluation, JobKey, Node, NodeId, StateIndex, Timestamp};
use orch_state::commands::Reap;
use orch_state::{Garbage, GracePeriods, JobRow, State};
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
        self.all || self.state.clock_steps().has_passed(since, limit.into(), self.now)
    }

    fn grace(&self) -> GracePeriods {
        let GcConfig { jobs, nodes, .. } = *self.config;
        GracePeriods { now: self.now, jobs: jobs.into(), nodes: nodes.into(), is_forced: self.all }
    }

    fn may_collect(&self, garbage: Garbage<'_>) -> bool {
        self.state.may_collect(garbage, self.grace())
    }

    fn is_alloc_collectable(&self, alloc: &Allocation) -> bool {
        if !alloc.is_client_terminal() {
            return false;
        }
        let kind = alloc.job.kind();
        let limit = if kind == Some(JobType::Batch) { self.config.batch_evals } else { self.config.evals };
        self.is_old(alloc.modify_time, limit) && self.may_collect(Garbage::Alloc(alloc))
    }

    /// Whether an evaluation ended long enough ago, and none of its allocations exist any more.
    fn is_eval_collectable(&mut self, eval: &Evaluation) -> bool {
        let limit = if eval.kind == JobType::Batch { self.config.batch_evals } else { self.config.evals };
        if !self.may_collect(Garbage::Eval(eval)) {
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
                if !alloc.is_terminal() {
                    found.deployments.extend(alloc.deployment_id);
                }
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
        self.may_collect(Garbage::Deployment(deployment))
    }

    fn is_job_collectable(&mut self, row: &JobRow, key: &JobKey) -> bool {
        let has_ended = row.status == JobStatus::Dead && row.live_evals == 0 && row.evaluated;
        if !has_ended || row.job.create_index == StateIndex(0) || !self.is_old(row.job.submit_time, self.config.jobs) {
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
        self.is_old(last, self.config.jobs) && self.may_collect(Garbage::Job(key))
    }

    fn is_node_collectable(&mut self, node: &Node) -> bool {
        if node.status != NodeStatus::Down || !self.state.is_node_old(node, self.grace()) {
            return false;
        }
        self.visited += self.state.allocs_of_node(&node.id).count();
        self.may_collect(Garbage::Node(node))
    }
}

#[cfg(test)]
mod tests;
