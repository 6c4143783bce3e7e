//! Links through NAT: a node asks a server, which orders the callee's node to dial back or to dial a hub.
//!
//! Failures are a part of the answers and have no HTTP status: they are routine, and reach users word for word.

use std::net::SocketAddr;
use std::time::Duration;

use http::Method;
use orch_model::mesh::{HUB_ATTRIBUTE, RendezvousOrder, RendezvousRequest};
use orch_model::node::NodeStatus;
use orch_model::{Node, NodeId};
use orch_node_api::calls::{json_body, report};
use orch_state::State;
use uuid::Uuid;

use super::workload::permitted_node;
use crate::Response;
use crate::call::Call;
use crate::control::{Consistency, ControlPlane};
use crate::error::Error;
use crate::forward::{Routed, for_node};
use crate::route::{Access, Route, text};

const ORDER_PATH: &str = "/v1/client/rendezvous";
const ORDER_TIMEOUT: Duration = Duration::from_secs(10);
const CALLEE_NOT_CONNECTED: &str = "the callee's node is not connected to a server";

/// The endpoint of the hub, if there is one.
type Arranged = Result<Option<SocketAddr>, String>;

pub(crate) fn routes_for_clients() -> Vec<Route> {
    vec![
        Route::put("/v1/internal/rendezvous", Access::NodeSecret, "Ask for a link through NAT", request)
            .params(&[text("node_id", "The node that asks")])
            .takes::<RendezvousRequest>()
            .answers::<Arranged>(),
    ]
}

pub(crate) fn routes_between_agents() -> Vec<Route> {
    vec![
        Route::put(ORDER_PATH, Access::Agents, "Have a node dial or join a link through NAT", obey)
            .params(&[text("node_id", "ID of the node")])
            .takes::<RendezvousOrder>()
            .answers::<Result<(), String>>(),
    ]
}

async fn request(mut call: Call) -> Result<Response, Error> {
    // Stale, so that links do not depend on a leader.
    let view = call.agent.control()?.view(Consistency::Stale).await?;
    let caller = permitted_node(&call, &view)?.id;
    let request: RendezvousRequest = call.json().await?;
    let control = &**call.agent.control()?;
    let arranged = if request.via_hub {
        meet_at_hub(control, &view, caller, request).await
    } else {
        dial_back(control, &view, caller, request).await
    };
    call.answer(&arranged)
}

async fn dial_back(control: &dyn ControlPlane, state: &State, caller: NodeId, request: RendezvousRequest) -> Arranged {
    let endpoint = state.mesh_endpoint(&caller).ok_or("the caller's node has no endpoint: set `mesh { advertise }`")?;
    let order = RendezvousOrder::Dial { endpoint, token: request.token };
    send(control, request.callee, order).await.ok_or(CALLEE_NOT_CONNECTED)?.map(|()| None)
}

async fn meet_at_hub(
    control: &dyn ControlPlane,
    state: &State,
    caller: NodeId,
    request: RendezvousRequest,
) -> Arranged {
    let RendezvousRequest { callee, token, .. } = request;
    let mut hubs: Vec<_> = state.nodes().filter(|node| is_hub(node)).collect();
    let mut failure = if hubs.is_empty() {
        "no node is a hub: set `mesh { hub = true }` on one".to_owned()
    } else {
        "no hub is ready and has an endpoint".to_owned()
    };
    hubs.retain(|hub| hub.status == NodeStatus::Ready);
    // The two ends come last, because they have just failed to reach each other.
    hubs.sort_by_cached_key(|hub| ([caller, callee].contains(&hub.id), Uuid::new_v4()));
    let saves_traffic = |id| state.node(&id).is_none_or(|node| node.described.heartbeat_interval().is_some());
    let probes_often = ![caller, callee].into_iter().any(saves_traffic);
    for hub in hubs {
        let Some(endpoint) = state.mesh_endpoint(&hub.id) else { continue };
        let dial = RendezvousOrder::Dial { endpoint, token };
        let outcome = match send(control, hub.id, RendezvousOrder::Join { token, probes_often }).await {
            Some(Ok(())) => send(control, callee, dial).await.ok_or(CALLEE_NOT_CONNECTED)?,
            Some(refusal) => refusal,
            None => Err("not connected to a server".to_owned()),
        };
        match outcome {
            Ok(()) => return Ok(Some(endpoint)),
            Err(reason) => failure = format!("hub {}: {reason}", hub.described.name),
        }
    }
    Err(failure)
}

fn is_hub(node: &Node) -> bool {
    node.described.attributes.get(HUB_ATTRIBUTE).is_some_and(|value| value == "true")
}

/// `None` if the node does not answer.
async fn send(control: &dyn ControlPlane, node: NodeId, order: RendezvousOrder) -> Option<Result<(), String>> {
    let body = json_body(&order).ok()?;
    report::ask_node(control, node, Method::PUT, ORDER_PATH, body, ORDER_TIMEOUT).await
}

async fn obey(call: Call) -> Result<Response, Error> {
    match for_node(call).await? {
        Routed::Local(local, mut call) => {
            let order = call.json().await?;
            let outcome = local.rendezvous(order).await;
            call.answer(&outcome)
        }
        Routed::Forwarded(response) => Ok(response),
    }
}
