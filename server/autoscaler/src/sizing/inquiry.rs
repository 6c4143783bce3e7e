//! The evidence about several jobs, for which each node is asked once.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_model::node::NodeStatus;
use orch_model::sizing::JobHistory;
use orch_model::{Job, JobKey, Nanos, NodeId, Timestamp};
use orch_state::State;

use super::assessment::HINT_AFTER;
use super::{Assessment, Evidence};

/// How many nodes are asked, and how long they may take.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    nodes_per_group: usize,
    min_age: Nanos,
    pub timeout: Duration,
}

impl Effort {
    /// For recommendations.
    pub const THOROUGH: Self = Self { nodes_per_group: 100, min_age: Nanos::ZERO, timeout: Duration::from_secs(3) };

    /// For hints, which must not slow `job status` down.
    pub const QUICK: Self = Self { nodes_per_group: 10, min_age: HINT_AFTER, timeout: Duration::from_millis(250) };
}

/// One round of questions to nodes about the past usage of jobs.
#[derive(Debug)]
pub struct Inquiry<'s> {
    jobs: Vec<(JobKey, Evidence<'s>)>,
    /// For each node to ask, the positions of its jobs in `jobs`.
    positions: BTreeMap<NodeId, Vec<usize>>,
}

impl<'s> Inquiry<'s> {
    pub fn new(state: &'s State, jobs: &[&'s Job], now: Timestamp, effort: Effort) -> Self {
        let evidence = |job| Evidence::new(state, job, now, effort.nodes_per_group, effort.min_age);
        let jobs: Vec<_> = jobs.iter().map(|&job| (job.key(), evidence(job))).collect();
        let mut positions: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
        for (at, (_, evidence)) in jobs.iter().enumerate() {
            evidence.unanswered().for_each(|node| positions.entry(node).or_default().push(at));
        }
        positions.retain(|node, _| state.node(node).is_some_and(|node| node.status == NodeStatus::Ready));
        Self { jobs, positions }
    }

    /// The nodes to ask, each with its jobs.
    pub fn questions(&self) -> BTreeMap<NodeId, Vec<JobKey>> {
        let keys = |positions: &[usize]| positions.iter().map(|&at| self.jobs[at].0.clone()).collect();
        self.positions.iter().map(|(node, positions)| (*node, keys(positions))).collect()
    }

    /// Takes a node's answer.
    pub fn add(&mut self, node: NodeId, histories: &[JobHistory]) {
        let histories: BTreeMap<_, _> = histories.iter().map(|history| (history.key(), history)).collect();
        for &at in self.positions.get(&node).into_iter().flatten() {
            let (job, evidence) = &mut self.jobs[at];
            evidence.add(node, histories.get(job).copied());
        }
    }

    /// The assessments of all jobs, by the answers so far.
    pub fn assessments(&self) -> impl Iterator<Item = Assessment<'s>> {
        self.jobs.iter().flat_map(|(_, evidence)| evidence.assessments())
    }
}
