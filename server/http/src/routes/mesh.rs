//! The graph of the calls in the mesh, and checks of a call's path.

use std::cmp::Reverse;

use orch_api::mesh::{MeshCheckRequest, MeshGraph};
use orch_api::usage::TRAFFIC_SECONDS;
use orch_model::AllocId;
use orch_model::mesh::{CheckStep, MAX_EDGES, MeshEdge, MeshName, OTHER};

use crate::Response;
use crate::caches::mesh_survey::{MeshSurvey, NODE_PATH};
use crate::call::Call;
use crate::error::Error;
use crate::forward::{Routed, for_alloc, for_node};
use crate::protocol::ids;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Level, Route, text};

/// The longest name in DNS.
const MAX_HOST_BYTES: usize = 253;

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get("/v1/orch/mesh", Access::READ_JOB, "Read the calls of the last minute, by caller and callee", graph)
            .answers::<MeshGraph>(),
    ]
}

pub(crate) fn routes_of_every_agent() -> Vec<Route> {
    vec![
        Route::put(
            "/v1/client/allocation/{alloc_id}/mesh-check",
            // It connects with the allocation's identity, as a command inside could.
            Access::alloc(&[Capability::AllocExec]),
            "Open a connection as an allocation, and list the steps up to the first that fails",
            check,
        )
        .of_every_agent()
        .takes::<MeshCheckRequest>()
        .answers::<Vec<CheckStep>>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::get(NODE_PATH, Access::Agents, "List the recent calls of a node", node_edges)
            .params(&[text("node_id", "ID of the node")])
            .answers::<Vec<MeshEdge>>(),
    ]
}

async fn graph(call: Call) -> Result<Response, Error> {
    let survey = call.mesh.current(call.agent.control()?).await?;
    let read = call.read()?;
    let reads_nodes = call.acl().allows_node(Level::Read);
    // Allocations show the name of their node, too.
    let missing =
        survey.missing.values().filter(|node| reads_nodes || node.namespaces.iter().any(|own| read.is_in(own)));
    let mut missing_nodes: Vec<_> = missing.map(|node| node.name.clone()).collect();
    missing_nodes.sort();
    call.answer(&MeshGraph { seconds: TRAFFIC_SECONDS, edges: visible_edges(&survey, &read), missing_nodes })
}

fn visible_edges(survey: &MeshSurvey, read: &Read) -> Vec<MeshEdge> {
    // The ingress has an empty namespace, which the pattern `*` of a policy would match.
    let is_visible = |end: &MeshName| !end.namespace.is_empty() && read.is_in(&end.namespace.as_str().into());
    let mut edges: Vec<_> =
        survey.edges.values().filter(|edge| is_visible(&edge.source) || is_visible(&edge.destination)).collect();
    edges.sort_by_key(|edge| Reverse(edge.connections.saturating_add(edge.requests)));
    let mut rest = edges.split_off(edges.len().min(MAX_EDGES));
    edges.sort_by_key(|&edge| (&edge.source, &edge.destination));
    let other = MeshName::new("", OTHER);
    // The overflow of nodes has calls of any namespace.
    if read.namespace.is_none() && read.visible.acl.is_management() {
        rest.extend(survey.edges.get(&(other.clone(), other.clone())));
    }
    let mut sum = MeshEdge { source: other.clone(), destination: other, ..MeshEdge::default() };
    rest.iter().for_each(|edge| sum.add(edge));
    edges.into_iter().cloned().chain((!rest.is_empty()).then_some(sum)).collect()
}

async fn node_edges(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, call) => call.answer(&local.mesh_edges()),
        Routed::Forwarded(response) => Ok(response),
    }
}

async fn check(call: Call, id: String) -> Result<Response, Error> {
    let alloc: AllocId = ids::parse(&id, &format!("Unknown allocation {id:?}"))?;
    let (local, mut call) = match for_alloc(call, alloc).await? {
        Routed::Local(local, call) => (local, call),
        Routed::Forwarded(response) => return Ok(response),
    };
    let request: MeshCheckRequest = call.json().await?;
    if !(1..=MAX_HOST_BYTES).contains(&request.host.len()) || request.port == 0 {
        return Err(Error::invalid(format!("a check needs a host of up to {MAX_HOST_BYTES} bytes, and a port")));
    }
    let steps = local.check_mesh(alloc, request).await?;
    call.answer(&steps)
}
