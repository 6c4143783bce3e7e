//! Collects the recent calls in the mesh from the nodes of their callers.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::job::TaskGroup;
use orch_model::mesh::{MeshEdge, MeshName};
use orch_model::{Namespace, Node, NodeId};
use orch_state::State;

use super::survey::{NodeSurvey, ask_nodes, ready_nodes};
use crate::control::ControlPlane;

pub(crate) const NODE_PATH: &str = "/v1/client/mesh-edges";

#[derive(Debug)]
pub(crate) struct MeshSurvey {
    /// By source and destination.
    pub(crate) edges: BTreeMap<(MeshName, MeshName), MeshEdge>,
    /// The nodes that were asked and did not answer.
    pub(crate) missing: BTreeMap<NodeId, CallingNode>,
}

#[derive(Debug)]
pub(crate) struct CallingNode {
    pub(crate) name: String,
    /// The namespaces of its allocations in the mesh.
    pub(crate) namespaces: BTreeSet<Namespace>,
}

impl NodeSurvey for MeshSurvey {
    async fn take(control: &dyn ControlPlane, state: &State) -> Self {
        let mut survey = Self { edges: BTreeMap::new(), missing: calling_nodes(state) };
        let nodes = survey.missing.keys().copied().collect();
        ask_nodes(control, nodes, NODE_PATH, |node, edges: Vec<MeshEdge>| {
            survey.missing.remove(&node);
            for edge in edges {
                let pair = (edge.source.clone(), edge.destination.clone());
                survey.edges.entry(pair).and_modify(|sum| sum.add(&edge)).or_insert(edge);
            }
        })
        .await;
        survey
    }
}

/// The nodes that can have made calls.
fn calling_nodes(state: &State) -> BTreeMap<NodeId, CallingNode> {
    // Servers do not know which nodes run an ingress. It calls only services with tags.
    let mut groups = state.jobs().flat_map(|row| &row.job.task_groups).filter(|group| group.is_in_mesh());
    let may_have_routes = groups.any(|group| group.all_services().any(|(_, service)| !service.tags.is_empty()));
    let nodes = ready_nodes(state).filter(|node| reports_calls(node)).map(|node| {
        let allocs =
            state.allocs_of_node(&node.id).filter(|alloc| alloc.task_group().is_some_and(TaskGroup::is_in_mesh));
        let namespaces = allocs.map(|alloc| alloc.job.namespace.clone()).collect();
        (node.id, CallingNode { name: node.described.name.clone(), namespaces })
    });
    nodes.filter(|(_, node)| may_have_routes || !node.namespaces.is_empty()).collect()
}

/// A node with a `heartbeat_interval` pays for its traffic.
fn reports_calls(node: &Node) -> bool {
    node.described.heartbeat_interval().is_none()
}
