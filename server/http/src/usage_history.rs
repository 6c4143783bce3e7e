//! Collects the past usage of jobs from the nodes that have run them.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use orch_api::usage::UsageHistoryQuery;
use orch_autoscaler::sizing::{Evidence, HINT_AFTER};
use orch_model::node::NodeStatus;
use orch_model::sizing::JobHistory;
use orch_model::{Job, Nanos, NodeId};
use orch_state::State;

use crate::control::Forwarding;
use crate::node_report::{self, CONCURRENT_NODES};
use crate::write::now;
use crate::{Body, Request};

pub(crate) const NODE_PATH: &str = "/v1/client/usage-history";

/// How many nodes are asked, and how long they may take.
#[derive(Debug, Clone, Copy)]
pub struct Effort {
    nodes_per_group: usize,
    min_age: Nanos,
    timeout: Duration,
}

impl Effort {
    /// For recommendations.
    pub const THOROUGH: Self = Self { nodes_per_group: 100, min_age: Nanos::ZERO, timeout: Duration::from_secs(3) };

    /// For hints, which must not slow `job status` down.
    pub(crate) const QUICK: Self =
        Self { nodes_per_group: 10, min_age: HINT_AFTER, timeout: Duration::from_millis(250) };
}

/// The evidence about each of `jobs`, and the number of nodes that were asked. A node gets one request for all its jobs.
pub async fn collect<'s>(
    nodes: &dyn Forwarding,
    state: &'s State,
    jobs: &[&'s Job],
    effort: Effort,
) -> (Vec<Evidence<'s>>, usize) {
    let mut found: Vec<_> =
        jobs.iter().map(|job| Evidence::new(state, job, now(), effort.nodes_per_group, effort.min_age)).collect();
    let mut jobs_by_node: BTreeMap<NodeId, Vec<usize>> = BTreeMap::new();
    for (at, evidence) in found.iter().enumerate() {
        evidence.unanswered().for_each(|node| jobs_by_node.entry(node).or_default().push(at));
    }
    jobs_by_node.retain(|node, _| state.node(node).is_some_and(|node| node.status == NodeStatus::Ready));
    let mut questions = Vec::new();
    for (node, positions) in &jobs_by_node {
        let mut query = UsageHistoryQuery::default();
        for job in positions.iter().map(|at| jobs[*at]) {
            query.jobs.entry(job.namespace.to_string()).or_default().push(job.id.to_string());
        }
        questions.push(ask(nodes, *node, query, effort.timeout));
    }
    let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
    while let Some(answer) = answers.next().await {
        let Some((node, histories)) = answer else { continue };
        let histories: BTreeMap<_, _> = histories.iter().map(|history| (history.key(), history)).collect();
        for &at in &jobs_by_node[&node] {
            found[at].add(node, histories.get(&jobs[at].key()).copied());
        }
    }
    (found, jobs_by_node.len())
}

async fn ask(
    nodes: &dyn Forwarding,
    node: NodeId,
    query: UsageHistoryQuery,
    timeout: Duration,
) -> Option<(NodeId, Vec<JobHistory>)> {
    let mut request = Request::new(Body::from(orch_go_json::to_vec(&query, orch_go_json::Layout::Compact).ok()?));
    *request.method_mut() = http::Method::PUT;
    Some((node, node_report::ask(nodes, node, NODE_PATH, request, timeout).await?))
}
