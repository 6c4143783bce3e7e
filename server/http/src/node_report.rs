//! Asks a node or another server for a report that this server can do without.

use std::time::Duration;

use axum::body::Bytes;
use http::header;
use orch_model::NodeId;
use serde::de::DeserializeOwned;
use tracing::debug;

use crate::control::Forwarding;
use crate::{Body, Request, Response};

/// Nodes that are asked at a time.
pub(crate) const CONCURRENT_NODES: usize = 128;

const MAX_REPORT_BYTES: usize = 16 << 20;

/// Sends `request` to `path` of a node. `None` if the node does not answer in time, or is too old for the question.
pub(crate) async fn ask<T: DeserializeOwned>(
    nodes: &dyn Forwarding,
    node: NodeId,
    path: &str,
    request: Request,
    timeout: Duration,
) -> Option<T> {
    let answer = tokio::time::timeout(timeout, send(nodes, node, path, request)).await.map_err(reason).flatten();
    let report = answer.and_then(|body| serde_json::from_slice(&body).map_err(reason));
    report.inspect_err(|error| debug!(node_id = %node, path, error, "node did not report its usage")).ok()
}

/// Reads `path` of the server with this RPC address. `None` if it does not answer in time, or is too old for that.
pub(crate) async fn ask_server<T: DeserializeOwned>(
    servers: &dyn Forwarding,
    address: &str,
    path: &str,
    timeout: Duration,
) -> Option<T> {
    let send = async {
        let request = addressed(Request::new(Body::empty()), path)?;
        body_of(servers.server_http(address, request).await.map_err(reason)?).await
    };
    let answer = tokio::time::timeout(timeout, send).await.map_err(reason).flatten();
    let report = answer.and_then(|body| serde_json::from_slice(&body).map_err(reason));
    report.inspect_err(|error| debug!(address, path, error, "server did not report")).ok()
}

async fn send(nodes: &dyn Forwarding, node: NodeId, path: &str, request: Request) -> Result<Bytes, String> {
    let request = addressed(request, &format!("{path}?node_id={node}"))?;
    body_of(nodes.node_http(node, request).await.map_err(reason)?).await
}

fn addressed(mut request: Request, uri: &str) -> Result<Request, String> {
    *request.uri_mut() = uri.parse().map_err(reason)?;
    request.headers_mut().insert(header::HOST, header::HeaderValue::from_static("node"));
    request.headers_mut().insert(crate::hop::FORWARDED, header::HeaderValue::from_static("1"));
    Ok(request)
}

async fn body_of(response: Response) -> Result<Bytes, String> {
    let (head, body) = response.into_parts();
    if !head.status.is_success() {
        return Err(reason(head.status));
    }
    axum::body::to_bytes(body, MAX_REPORT_BYTES).await.map_err(reason)
}

fn reason(error: impl ToString) -> String {
    error.to_string()
}
