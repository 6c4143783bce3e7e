//! Asks a node or another server for a report that this server can do without.

use std::time::Duration;

use http::Method;
use orch_model::NodeId;
use serde::de::DeserializeOwned;
use tracing::debug;

use super::NodeTransport;
use crate::error::Error;
use crate::{Body, Response};

/// Nodes that are asked at a time.
pub const CONCURRENT_NODES: usize = 128;

const MAX_REPORT_BYTES: usize = 16 << 20;

/// Sends a request to `path` of a node. `None` if the node does not answer in time.
pub async fn ask_node<T: DeserializeOwned>(
    nodes: &dyn NodeTransport,
    node: NodeId,
    method: Method,
    path: &str,
    body: Body,
    timeout: Duration,
) -> Option<T> {
    let request = super::request(method, &format!("{path}?node_id={node}"), body).ok()?;
    let report = read(nodes.node_http(node, request), timeout).await;
    report.inspect_err(|error| debug!(node_id = %node, path, error, "node did not answer")).ok()
}

/// The JSON in a successful response that is complete within `timeout`; otherwise a reason for the log.
pub async fn read<T: DeserializeOwned>(
    response: impl Future<Output = Result<Response, Error>>,
    timeout: Duration,
) -> Result<T, String> {
    let body = async {
        let (head, body) = response.await.map_err(reason)?.into_parts();
        if !head.status.is_success() {
            return Err(reason(head.status));
        }
        axum::body::to_bytes(body, MAX_REPORT_BYTES).await.map_err(reason)
    };
    let body = tokio::time::timeout(timeout, body).await.map_err(reason)??;
    serde_json::from_slice(&body).map_err(reason)
}

fn reason(error: impl ToString) -> String {
    error.to_string()
}
