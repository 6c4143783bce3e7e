//! Forwarding a request to the agent that can serve it: a node, the leader, another server, or another region.

use std::sync::Arc;

use http::HeaderValue;
use orch_api::RaftServer;
use orch_model::{AllocId, NodeId};
use orch_node_api::calls::FORWARDED;

pub(crate) mod other_region;
pub(crate) mod region_rollout;

use crate::call::{Call, Shared};
use crate::control::{Consistency, ControlPlane};
use crate::error::{Error, Kind};
use crate::local::LocalNode;
use crate::protocol::ids;
use crate::route::{Param, text};
use crate::{Request, Response};

/// More servers than a request passes on its way to a node.
const TOO_MANY_HOPS: usize = 4;

/// The parameters that [`for_agent`] reads.
pub(crate) const AGENT: [Param; 2] = [
    text("node_id", "ID of a node; default: this agent"),
    text("server_id", "ID or name of a server, or `leader`; default: this agent"),
];

/// Result of routing a request to the agent that serves it.
pub(crate) enum Routed {
    /// This agent serves it.
    Local(Arc<dyn LocalNode>, Call),
    /// The response of another agent.
    Forwarded(Response),
}

/// Locates an allocation, and forwards the request if another node runs it.
pub(crate) async fn for_alloc(call: Call, alloc: AllocId) -> Result<Routed, Error> {
    let is_last = call.was_forwarded() && call.agent.control.is_none();
    if let Some(local) = call.agent.local.clone().filter(|local| is_last || local.has_alloc(alloc)) {
        return Ok(Routed::Local(local, call));
    }
    let Some(control) = call.agent.control.clone() else { return tunnel_call(call).await };
    let unknown = || Error::not_found(format!("Unknown allocation \"{alloc}\""));
    // An allocation never changes its node, so stale state is sufficient if it contains the allocation.
    let known = control.view(Consistency::Stale).await?.alloc(&alloc).cloned();
    let known = match known {
        Some(known) => known,
        None => control.view(Consistency::Linearizable).await?.alloc(&alloc).cloned().ok_or_else(unknown)?,
    };
    if let Some(local) = call.agent.local.clone().filter(|local| local.node_id() == known.node_id) {
        return Ok(Routed::Local(local, call));
    }
    forward_to_node(&*control, known.node_id, call).await
}

/// Locates the node in the query (default: this one), and forwards the request if it is another.
pub(crate) async fn for_node(call: Call) -> Result<Routed, Error> {
    let named = match call.params.get("node_id") {
        "" => None,
        id => Some(ids::parse::<NodeId>(id, "node not found")?),
    };
    // This applies to forwarded requests, too: the agent may be both server and client.
    let is_local = |local: &Arc<dyn LocalNode>| named.is_none_or(|id| id == local.node_id());
    if let Some(local) = call.agent.local.clone().filter(is_local) {
        return Ok(Routed::Local(local, call));
    }
    let id = named.ok_or_else(|| Error::invalid("No local Node and node_id not provided"))?;
    match call.agent.control.clone() {
        Some(control) => forward_to_node(&*control, id, call).await,
        None => tunnel_call(call).await,
    }
}

/// Result of routing a request to the leader, or to another agent that it names.
pub(crate) enum Answerer {
    /// This server can.
    Here(Call),
    /// The response of the leader.
    Forwarded(Response),
}

/// Forwards a request to the leader if this server lacks the keys for secrets.
pub(crate) async fn to_keyring(call: Call) -> Result<Answerer, Error> {
    let needs_leader = call.agent.control()?.needs_keys_of_leader().await;
    if call.was_forwarded() || !needs_leader { Ok(Answerer::Here(call)) } else { ask_leader(call).await }
}

/// Forwards a request to the leader, unless this server is the leader.
pub(crate) async fn to_leader(call: Call) -> Result<Answerer, Error> {
    if call.agent.control()?.leads() {
        return Ok(Answerer::Here(call));
    }
    // The leadership has changed on the way.
    if call.was_forwarded() { Err(Error::no_leader()) } else { ask_leader(call).await }
}

async fn ask_leader(call: Call) -> Result<Answerer, Error> {
    let control = Arc::clone(call.agent.control()?);
    let upgrades = call.upgrades.clone();
    let lease = Some(call.lease());
    let send = |mut request: Request| {
        request.headers_mut().insert(FORWARDED, HeaderValue::from_static("1"));
        control.leader_http(request)
    };
    upgrades.forward(lease, call.into_request(), send).await.map(Answerer::Forwarded)
}

/// Forwards the request if `node_id` or `server_id` names another agent.
pub(crate) async fn for_agent(call: Call) -> Result<Answerer, Error> {
    match (call.params.get("node_id").is_empty(), call.params.get("server_id").is_empty()) {
        (true, true) => Ok(Answerer::Here(call)),
        (false, true) => Ok(match for_node(call).await? {
            Routed::Local(_, call) => Answerer::Here(call),
            Routed::Forwarded(response) => Answerer::Forwarded(response),
        }),
        (true, false) => for_server(call).await,
        (false, false) => Err(Error::invalid("Cannot target node and server simultaneously")),
    }
}

/// Forwards the request unless `server_id` names this server.
pub(crate) async fn for_server(call: Call) -> Result<Answerer, Error> {
    let Some(control) = call.agent.control.clone() else {
        let shared = Arc::clone(&call.shared);
        return tunnel(&shared, call.into_request()).await.map(Answerer::Forwarded);
    };
    let wanted = call.params.get("server_id");
    let with_region = format!("{wanted}.{}", call.agent.info.region);
    let is_wanted = |server: &RaftServer| match wanted {
        "leader" => server.leader,
        _ => server.id == wanted || server.node == wanted || server.node == with_region,
    };
    let servers = control.raft_configuration(Consistency::Stale).await?.servers;
    match servers.into_iter().find(is_wanted) {
        // The leadership may have changed on the way, and the request must not go in circles.
        Some(server) if server.id == control.server_id() || call.was_forwarded() => Ok(Answerer::Here(call)),
        Some(server) => ask_server(call, &server.address).await,
        None if wanted == "leader" => Err(Error::no_leader()),
        None => Err(Error::invalid(format!("unknown Nomad server {wanted}: see `orch server members`"))),
    }
}

/// Forwards a request to the server with this RPC address.
async fn ask_server(call: Call, address: &str) -> Result<Answerer, Error> {
    let control = Arc::clone(call.agent.control()?);
    let upgrades = call.upgrades.clone();
    let lease = Some(call.lease());
    let send = |mut request: Request| {
        request.headers_mut().insert(FORWARDED, HeaderValue::from_static("1"));
        control.server_http(address, request)
    };
    upgrades.forward(lease, call.into_request(), send).await.map(Answerer::Forwarded)
}

async fn tunnel_call(call: Call) -> Result<Routed, Error> {
    let shared = Arc::clone(&call.shared);
    tunnel(&shared, call.into_request()).await.map(Routed::Forwarded)
}

async fn forward_to_node(control: &dyn ControlPlane, node: NodeId, mut call: Call) -> Result<Routed, Error> {
    // A client sends requests for routes that it does not know back to a server.
    if call.request_mut().headers().get_all(FORWARDED).iter().count() >= TOO_MANY_HOPS {
        let message = format!("node {node} does not know this request: run a newer orch on it");
        return Err(Error::new(Kind::NotImplemented, message));
    }
    let upgrades = call.upgrades.clone();
    let lease = Some(call.lease());
    let send = |mut request: Request| {
        request.headers_mut().append(FORWARDED, HeaderValue::from_static("1"));
        control.node_http(node, request)
    };
    let response = upgrades.forward(lease, call.into_request(), send).await?;
    // Callers would follow it with their token.
    if response.status().is_redirection() {
        return Err(Error::internal(format!("node {node} answers with a redirect, which no client does")));
    }
    Ok(Routed::Forwarded(response))
}

impl Call {
    /// Whether a server forwarded the request to this agent.
    pub(crate) fn was_forwarded(&self) -> bool {
        self.has_header(&FORWARDED)
    }
}

/// Forwards a request to a server.
pub(crate) async fn tunnel(shared: &Shared, request: Request) -> Result<Response, Error> {
    match &shared.agent.local {
        Some(local) => shared.upgrades.forward(None, request, |request| local.tunnel(request)).await,
        None => Err(Error::internal("this agent is neither a server nor a client")),
    }
}
