//! Requests that this node sends to the servers, for its allocations and for itself.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use orch_model::AllocId;

use crate::context::Context;
use crate::session::tunnel;

/// How long the servers may wait for a change before they answer a blocking query.
const WAIT: Duration = Duration::from_secs(120);

/// Time for an answer, beyond [`WAIT`] and its jitter.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the servers did not answer a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum RequestError {
    /// They are too old for it.
    #[error("the servers are too old")]
    Unsupported,
    #[error("{0}")]
    Failed(String),
}

fn failed(error: impl ToString) -> RequestError {
    RequestError::Failed(error.to_string())
}

/// Sends a GET request for `what` of an allocation. Waits for a connection to a server first.
pub(crate) async fn get(
    context: &Context,
    alloc: AllocId,
    what: &str,
    query: &str,
    limit: usize,
    timeout: Duration,
) -> Result<(HeaderMap, Bytes), RequestError> {
    let path = format!("allocation/{alloc}/{what}?node_id={}&{query}", context.node_id);
    send(context, &path, None, limit, timeout).await
}

/// Like [`get`], as a blocking query for a change after `index`. Returns the body with its index.
pub(crate) async fn get_newer(
    context: &Context,
    alloc: AllocId,
    what: &str,
    query: &str,
    index: u64,
    limit: usize,
) -> Result<(Bytes, u64), RequestError> {
    let wait = wait(context, WAIT);
    let query = format!("{query}&index={index}&wait={}s", wait.as_secs());
    let (headers, body) = get(context, alloc, what, &query, limit, wait + wait / 16 + ANSWER_TIMEOUT).await?;
    let newest = headers.get("x-nomad-index").and_then(|index| index.to_str().ok()?.parse().ok());
    Ok((body, newest.unwrap_or(0)))
}

/// Sends a GET request of the node itself.
pub(crate) async fn get_own(
    context: &Context,
    what: &str,
    query: &str,
    limit: usize,
    timeout: Duration,
) -> Result<Bytes, RequestError> {
    let path = format!("{what}?node_id={}&{query}", context.node_id);
    send(context, &path, None, limit, timeout).await.map(|(_, body)| body)
}

/// Sends a PUT request of the node itself.
pub(crate) async fn put_own(
    context: &Context,
    what: &str,
    body: Vec<u8>,
    limit: usize,
    timeout: Duration,
) -> Result<Bytes, RequestError> {
    let path = format!("{what}?node_id={}", context.node_id);
    send(context, &path, Some(body), limit, timeout).await.map(|(_, body)| body)
}

async fn send(
    context: &Context,
    path: &str,
    body: Option<Vec<u8>>,
    limit: usize,
    timeout: Duration,
) -> Result<(HeaderMap, Bytes), RequestError> {
    let mut connected = context.connected.clone();
    let channel = connected.wait_for(Option::is_some).await.map_err(failed)?.clone();
    let channel = channel.ok_or_else(|| failed("this client has no connection to a server"))?;
    let secret = context.description.borrow().secret_id.clone();
    let request = http::Request::builder()
        .method(if body.is_some() { Method::PUT } else { Method::GET })
        .uri(format!("/v1/internal/{path}"))
        .header("host", "orch")
        .header("x-orch-node-secret", secret.reveal())
        .body(body.map_or_else(Body::empty, Body::from))
        .map_err(failed)?;
    let answer = async {
        let (head, body) = tunnel(channel, request, &context.streams).await.map_err(failed)?.into_parts();
        let body = to_bytes(body, limit).await.map_err(failed)?;
        match head.status {
            status if status.is_success() => Ok((head.headers, body)),
            StatusCode::NOT_FOUND => Err(RequestError::Unsupported),
            status => Err(failed(format!("{status}: {}", String::from_utf8_lossy(&body).trim()))),
        }
    };
    tokio::select! {
        answer = tokio::time::timeout(timeout, answer) => answer.map_err(|_| failed("the server did not answer"))?,
        // A connection that has broken silently would keep a query waiting for its whole time.
        _ = connected.changed() => Err(failed("the session was lost")),
    }
}

/// How long a query of this node waits for a change. Each repetition costs traffic, so a node with a
/// `heartbeat_interval` asks for a day. Servers that do not grant it answer after 5 minutes.
pub(crate) fn wait(context: &Context, usual: Duration) -> Duration {
    if context.config.heartbeat_interval.is_some() { Duration::from_secs(24 * 3600) } else { usual }
}
