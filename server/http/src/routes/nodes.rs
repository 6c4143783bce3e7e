//! Nodes.

use std::sync::Arc;

use orch_api::node::{
    DrainSpec, NodeDrainRequest, NodeDrainResponse, NodeEligibilityRequest, NodeEligibilityResponse, NodeUpdateResponse,
};
use orch_api::{Allocation, Node as NodeShape, NodeListParts, NodeListStub};
use orch_model::node::{DrainDeadline, Eligibility};
use orch_model::{Node, NodeId};
use orch_state::{Command, commands};

use super::allocations;
use crate::Response;
use crate::call::write::new_seed;
use crate::call::{Call, query};
use crate::control::{Scope, Table, View};
use crate::error::Error;
use crate::list::{Key, Page, Rows, page, to_value};
use crate::protocol::ids;
use crate::protocol::lenient::field_names;
use crate::protocol::params::Read;
use crate::route::{Access, Capability, Level, Param, Route, flag};

pub(super) const MISSING: &str = "node not found";

/// Parameters of each list of nodes.
pub(crate) const PARTS: [Param; 2] =
    [flag("resources", "Include the resources of the nodes"), flag("os", "Include the operating system")];

pub(crate) fn routes() -> Vec<Route> {
    const READ: Access = Access::Node(Level::Read);
    const WRITE: Access = Access::Node(Level::Write);
    vec![
        Route::get("/v1/nodes", READ, "List nodes", all).lists::<NodeListStub>().params(&PARTS),
        Route::get("/v1/node/{node_id}", READ, "Read a node", read_node).reads::<NodeShape>(),
        Route::get(
            "/v1/node/{node_id}/allocations",
            READ,
            "Read the allocations of a node, each in full",
            allocations_of,
        )
        .reads::<Vec<Allocation>>(),
        Route::put("/v1/node/{node_id}/eligibility", WRITE, "Allow or forbid new allocations on a node", eligibility)
            .takes::<NodeEligibilityRequest>()
            .answers::<NodeEligibilityResponse>(),
        Route::put(
            "/v1/node/{node_id}/drain",
            WRITE,
            "Move the allocations of a node elsewhere, or cancel that",
            drain,
        )
        .takes::<NodeDrainRequest>()
        .answers::<NodeDrainResponse>(),
        Route::put("/v1/node/{node_id}/evaluate", WRITE, "Create evaluations of the jobs of a node", evaluate)
            .answers::<NodeUpdateResponse>(),
        Route::put("/v1/node/{node_id}/purge", WRITE, "Remove a node; it registers again if it is alive", purge)
            .answers::<NodeUpdateResponse>(),
    ]
}

async fn all(call: Call) -> Result<Response, Error> {
    let parts = parts(&call)?;
    query::list(&call, &[Scope::Table(Table::Nodes)], |view, read| stubs(read, with_prefix(view, read)?, parts)).await
}

/// The nodes that `read` asks for.
pub(crate) fn with_prefix(view: &View, read: &Read) -> Result<Vec<Arc<Node>>, Error> {
    let (first, last) = ids::range(&read.prefix)?;
    Ok(view.nodes_between(NodeId::from_uuid(first), NodeId::from_uuid(last)).cloned().collect())
}

/// The optional parts that a list of nodes includes.
pub(crate) fn parts(call: &Call) -> Result<NodeListParts, Error> {
    Ok(NodeListParts {
        resources: call.params.flag("resources")?.unwrap_or(false),
        os: call.params.flag("os")?.unwrap_or(false),
    })
}

/// The rows of `nodes`.
pub(crate) fn stubs(read: &Read, nodes: Vec<Arc<Node>>, parts: NodeListParts) -> Result<Page<NodeListStub>, Error> {
    page(
        read,
        nodes,
        &Rows {
            key: &|node: &Arc<Node>| Key::Text(node.id.to_string()),
            full: &|node| to_value(&NodeShape::of(node)),
            fields: field_names::<NodeShape>(),
            row: &|node| NodeListStub::of(node, parts),
        },
    )
}

async fn read_node(call: Call, id: String) -> Result<Response, Error> {
    let id: NodeId = ids::parse(&id, MISSING)?;
    query::object(&call, &[Scope::Node(Table::Nodes, id)], |view| {
        view.node(&id).map(|node| NodeShape::of(node)).ok_or_else(|| Error::not_found(MISSING))
    })
    .await
}

async fn evaluate(call: Call, id: String) -> Result<Response, Error> {
    let command = commands::EvaluateNode { node_id: ids::parse(&id, MISSING)?, seed: new_seed() };
    update(&call, Command::EvaluateNode(command)).await
}

async fn purge(call: Call, id: String) -> Result<Response, Error> {
    let command = commands::PurgeNode { node_id: ids::parse(&id, MISSING)?, seed: new_seed() };
    update(&call, Command::PurgeNode(command)).await
}

async fn allocations_of(call: Call, id: String) -> Result<Response, Error> {
    // A text that is no ID names an unknown node, whose list is empty.
    let id: Option<NodeId> = id.parse().ok();
    let scope = id.map_or(Scope::Table(Table::Nodes), |id| Scope::Node(Table::Allocs, id));
    query::list(&call, &[scope], |view, read| {
        let readable = read.visible.with(&[Capability::ReadJob]);
        let allocs = id.iter().flat_map(|id| view.allocs_of_node(id));
        let allocs = allocs.filter(|alloc| readable.includes(&alloc.job.namespace));
        Ok(Page::whole(allocs.map(|alloc| allocations::full(view, alloc)).collect()))
    })
    .await
}

async fn eligibility(mut call: Call, path_id: String) -> Result<Response, Error> {
    let id: NodeId = ids::parse(&path_id, MISSING)?;
    let request: NodeEligibilityRequest = call.json().await?;
    must_match(&request.node_id, &path_id)?;
    let eligibility = match request.eligibility.as_str() {
        "eligible" => Eligibility::Eligible,
        "ineligible" => Eligibility::Ineligible,
        other => {
            return Err(Error::invalid(format!(
                "invalid scheduling eligibility {other:?}: use \"eligible\" or \"ineligible\""
            )));
        }
    };
    call.note_action(&format!("Make a node {}", request.eligibility));
    let command = commands::SetEligibility { node_id: id, eligibility };
    let written = call.write_evals(Command::SetEligibility(command)).await?;
    let response = NodeEligibilityResponse {
        node_modify_index: written.index.0,
        eval_ids: written.eval_ids.iter().map(ToString::to_string).collect(),
        eval_create_index: written.eval_create_index().0,
        index: written.index.0,
    };
    call.written(&response, written.index)
}

async fn drain(mut call: Call, path_id: String) -> Result<Response, Error> {
    let node_id: NodeId = ids::parse(&path_id, MISSING)?;
    let NodeDrainRequest { node_id: named, drain_spec, mark_eligible, meta } = call.json().await?;
    must_match(&named, &path_id)?;
    call.note_action(if drain_spec.is_some() { "Drain a node" } else { "Cancel the drain of a node" });
    let command = commands::SetDrain { node_id, drain: drain_spec.map(drain_request), mark_eligible, meta };
    let written = call.write_evals(Command::SetDrain(command)).await?;
    let response = NodeDrainResponse {
        node_modify_index: written.index.0,
        eval_ids: written.eval_ids.iter().map(ToString::to_string).collect(),
        eval_create_index: written.eval_create_index().0,
        index: written.index.0,
    };
    call.written(&response, written.index)
}

pub(super) fn drain_request(spec: DrainSpec) -> commands::DrainRequest {
    commands::DrainRequest {
        deadline: DrainDeadline::from_nanos(spec.deadline),
        ignore_system_jobs: spec.ignore_system_jobs,
    }
}

/// Checks that the ID in a body, if any, is the one in the path.
pub(super) fn must_match(body_id: &str, path_id: &str) -> Result<(), Error> {
    if body_id.is_empty() || body_id.eq_ignore_ascii_case(path_id) {
        return Ok(());
    }
    Err(Error::invalid("NodeID does not match the one in the path"))
}

async fn update(call: &Call, command: Command) -> Result<Response, Error> {
    let written = call.write_evals(command).await?;
    let response = NodeUpdateResponse {
        eval_ids: written.eval_ids.iter().map(ToString::to_string).collect(),
        eval_create_index: written.eval_create_index().0,
        node_modify_index: written.index.0,
        leader_rpc_addr: call.agent.control()?.leader().await.unwrap_or_default(),
        index: written.index.0,
        ..NodeUpdateResponse::default()
    };
    call.written(&response, written.index)
}
