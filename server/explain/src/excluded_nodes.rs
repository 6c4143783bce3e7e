//! The nodes that a placement could not use, by reason.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::why::{ExcludedNodes, NamedNode};
use orch_model::evaluation::{Explanation, Unplaced};
use orch_model::node::NodeStatus;
use orch_model::{Job, Node};
use orch_scheduler::missing_mesh;
use orch_state::State;

/// The nodes that a placement of `job` could not use, by reason.
pub fn excluded_nodes(state: &State, job: &Job, explanation: &Explanation) -> Vec<ExcludedNodes> {
    excluded(explanation, &unavailable_nodes(state, job), &|_| Vec::new())
}

/// Excluded nodes by reason, the most frequent one first. `examples` gets a reason as the scheduler words it.
pub(crate) fn excluded(
    explanation: &Explanation,
    unavailable: &BTreeMap<&'static str, u32>,
    examples: &dyn Fn(&str) -> Vec<NamedNode>,
) -> Vec<ExcludedNodes> {
    let filtered = explanation.constraint_filtered.iter().map(|(text, nodes)| {
        let unmet = || text.contains("${").then(|| format!("constraint {text} not met"));
        (text.as_str(), missing_mesh(text).map(str::to_owned).or_else(unmet), *nodes)
    });
    let exhausted = explanation.dimension_exhausted.iter().map(|(dimension, nodes)| {
        let is_resource = matches!(dimension.as_str(), "cpu" | "memory" | "disk" | "cores" | "devices");
        (dimension.as_str(), is_resource.then(|| format!("not enough {dimension}")), *nodes)
    });
    let elsewhere = explanation.nodes_in_pool.saturating_sub(explanation.nodes_evaluated);
    let elsewhere = (elsewhere > 0).then_some((Unplaced::OTHER_DATACENTER, None, elsewhere));
    let unavailable = unavailable.iter().map(|(reason, nodes)| (*reason, None, *nodes));
    let all = exhausted.chain(filtered).chain(elsewhere).chain(unavailable).map(|(reason, reworded, nodes)| {
        let examples = examples(reason);
        let nodes = u64::from(nodes);
        ExcludedNodes { reason: reworded.unwrap_or_else(|| reason.to_owned()), nodes, examples }
    });
    let mut excluded: Vec<_> = all.collect();
    excluded.sort_by_key(|group| std::cmp::Reverse(group.nodes));
    excluded
}

/// Why a draining node takes no allocations.
pub(crate) const DRAINING: &str = "being drained";

/// The number of nodes in the job's pool that take no allocations, by reason.
pub(crate) fn unavailable_nodes(state: &State, job: &Job) -> BTreeMap<&'static str, u32> {
    let mut unavailable = BTreeMap::new();
    for node in unready_in_pool(state, job) {
        *unavailable.entry(unavailability(node)).or_default() += 1;
    }
    unavailable
}

fn unready_in_pool<'s>(state: &'s State, job: &'s Job) -> impl Iterator<Item = &'s Arc<Node>> {
    let is_in_pool = |pool: &str| matches!(job.node_pool.as_str(), "" | "all") || job.node_pool == pool;
    state.nodes().filter(move |node| !node.is_ready() && is_in_pool(&node.described.node_pool))
}

/// Some of the nodes that are excluded for `reason`.
pub(crate) fn examples(state: &State, job: &Job, unplaced: &Unplaced, reason: &str) -> Vec<NamedNode> {
    let ready = unplaced.examples.get(reason).into_iter().flatten().filter_map(|id| state.node(id));
    let unready = unready_in_pool(state, job).filter(|node| unavailability(node) == reason);
    let named = |node: &Arc<Node>| NamedNode { id: node.id.to_string(), name: node.described.name.clone() };
    ready.chain(unready).take(Unplaced::MAX_EXAMPLES).map(named).collect()
}

/// Why a node that is not ready takes no allocations.
pub(crate) fn unavailability(node: &Node) -> &'static str {
    match node.status {
        NodeStatus::Down => "down",
        NodeStatus::Disconnected => "disconnected",
        NodeStatus::Initializing => "initializing",
        NodeStatus::Ready if node.drain.is_some() => DRAINING,
        NodeStatus::Ready => "ineligible",
    }
}
