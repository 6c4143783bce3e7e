//! Calls of servers to nodes, for the handlers of the HTTP API and for the leader.
//!
//! A call is an HTTP request to an internal route of the node's agent. Each subject has a module.

pub mod csi;
pub mod report;
pub mod usage_history;
pub mod volume;

use async_trait::async_trait;
use http::{HeaderName, HeaderValue, Method, header};
use orch_model::NodeId;

use crate::error::Error;
use crate::{Body, Request, Response};

/// Marks requests that a server has forwarded, which prevents forwarding loops.
pub const FORWARDED: HeaderName = HeaderName::from_static("x-orch-forwarded");

/// Carries requests from a server to nodes.
#[async_trait]
pub trait NodeTransport: Send + Sync {
    /// Forwards a request to a node's agent, through the server that has the session with the node.
    ///
    /// Bodies are streamed. Errors: [`Error::no_path_to_node`] if the node has no session.
    async fn node_http(&self, node: NodeId, request: Request) -> Result<Response, Error>;
}

/// A server's own request to another agent.
///
/// For a node, `uri` must have the parameter `node_id`: the server with the node's session forwards by it.
pub fn request(method: Method, uri: &str, body: Body) -> Result<Request, Error> {
    let request = http::Request::builder().method(method).uri(uri);
    let request = request.header(header::HOST, "node").header(FORWARDED, HeaderValue::from_static("1"));
    request.body(body).map_err(|error| Error::internal(error.to_string()))
}

/// A body with the JSON of the API.
pub fn json_body(value: &impl serde::Serialize) -> Result<Body, Error> {
    let json = orch_go_json::to_vec(value, orch_go_json::Layout::Compact);
    json.map(Body::from).map_err(|error| Error::internal(error.to_string()))
}
