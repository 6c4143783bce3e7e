//! The state of the session, and the requests that this node sends to the servers over its connection.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use bytes::Bytes;
use http::{HeaderMap, Method, StatusCode};
use orch_model::ids::Secret;
use orch_model::load::Load;
use orch_model::{AllocId, NodeId};
use orch_node_api::AccessMode;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, watch};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;
use tonic::transport::Channel;

use super::tunnel;
use crate::config::Config;
use crate::node::identity::Identity;
use crate::state::StoredMeta;

/// How long the servers may wait for a change before they answer a blocking query.
const WAIT: Duration = Duration::from_secs(120);

/// Time for an answer, beyond [`WAIT`] and its jitter.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the servers did not answer a request.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ServerError {
    #[error("the servers do not know it")]
    NotFound,
    #[error("{0}")]
    Failed(String),
}

fn failed(error: impl ToString) -> ServerError {
    ServerError::Failed(error.to_string())
}

/// The session as the rest of the agent sees it.
#[derive(Debug)]
pub(crate) struct ServerLink {
    pub(crate) node_id: NodeId,
    node_secret: Secret<String>,
    /// The configured `heartbeat_interval`.
    pub(super) heartbeat_interval: Option<Duration>,
    /// The session's connection to a server, while there is one.
    pub(crate) connected: watch::Receiver<Option<Channel>>,
    /// When the last session ended, or else when the agent started.
    pub(crate) lost_at: Mutex<Instant>,
    /// Asks for a heartbeat ahead of a long interval, when it matters whether the connection still works.
    pub(crate) probe: Notify,
    /// Whose requests the servers accept, as they said last; `None` before the first session.
    pub(crate) access_mode: Mutex<Option<AccessMode>>,
    /// Takes reports of load for the leader.
    pub(crate) load: mpsc::Sender<Load>,
    /// Tracks the streams that serve others. The agent waits for them when it stops.
    pub(crate) streams: TaskTracker,
}

impl ServerLink {
    pub(crate) fn new(
        config: &Config,
        identity: &Identity,
        stored: &StoredMeta,
        connected: watch::Receiver<Option<Channel>>,
        load: mpsc::Sender<Load>,
    ) -> Self {
        let has_joined = !stored.cluster_id.is_empty();
        Self {
            node_id: identity.node_id,
            node_secret: identity.secret.clone(),
            heartbeat_interval: config.heartbeat_interval,
            connected,
            lost_at: Mutex::new(Instant::now()),
            probe: Notify::new(),
            access_mode: Mutex::new(
                has_joined.then(|| AccessMode::from_flags(stored.requires_tokens, stored.is_private)),
            ),
            load,
            streams: TaskTracker::new(),
        }
    }

    pub(crate) fn is_connected(&self) -> bool {
        self.connected.borrow().is_some()
    }

    /// Sends a GET request for `what` of an allocation. Waits for a connection to a server first.
    pub(crate) async fn get(
        &self,
        alloc: AllocId,
        what: &str,
        query: &str,
        limit: usize,
        timeout: Duration,
    ) -> Result<(HeaderMap, Bytes), ServerError> {
        let path = format!("allocation/{alloc}/{what}?node_id={}&{query}", self.node_id);
        self.send(&path, None, limit, timeout).await
    }

    /// Like [`Self::get`], as a blocking query for a change after `index`. Returns the body with its index.
    pub(crate) async fn get_newer(
        &self,
        alloc: AllocId,
        what: &str,
        query: &str,
        index: u64,
        limit: usize,
    ) -> Result<(Bytes, u64), ServerError> {
        let wait = self.wait(WAIT);
        let query = format!("{query}&index={index}&wait={}s", wait.as_secs());
        let (headers, body) = self.get(alloc, what, &query, limit, wait + wait / 16 + ANSWER_TIMEOUT).await?;
        let newest = headers.get("x-nomad-index").and_then(|index| index.to_str().ok()?.parse().ok());
        Ok((body, newest.unwrap_or(0)))
    }

    /// Sends a PUT request for `what` of an allocation. Waits for a connection to a server first.
    pub(crate) async fn put(
        &self,
        alloc: AllocId,
        what: &str,
        query: &str,
        body: Vec<u8>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Bytes, ServerError> {
        let path = format!("allocation/{alloc}/{what}?node_id={}&{query}", self.node_id);
        self.send(&path, Some(body), limit, timeout).await.map(|(_, body)| body)
    }

    /// Sends a GET request of the node itself.
    pub(crate) async fn get_own(
        &self,
        what: &str,
        query: &str,
        limit: usize,
        timeout: Duration,
    ) -> Result<Bytes, ServerError> {
        let path = format!("{what}?node_id={}&{query}", self.node_id);
        self.send(&path, None, limit, timeout).await.map(|(_, body)| body)
    }

    /// Sends a PUT request of the node itself.
    pub(crate) async fn put_own(
        &self,
        what: &str,
        body: Vec<u8>,
        limit: usize,
        timeout: Duration,
    ) -> Result<Bytes, ServerError> {
        let path = format!("{what}?node_id={}", self.node_id);
        self.send(&path, Some(body), limit, timeout).await.map(|(_, body)| body)
    }

    async fn send(
        &self,
        path: &str,
        body: Option<Vec<u8>>,
        limit: usize,
        timeout: Duration,
    ) -> Result<(HeaderMap, Bytes), ServerError> {
        let mut connected = self.connected.clone();
        let channel = connected.wait_for(Option::is_some).await.map_err(failed)?.clone();
        let channel = channel.ok_or_else(|| failed("this client has no connection to a server"))?;
        let request = http::Request::builder()
            .method(if body.is_some() { Method::PUT } else { Method::GET })
            .uri(format!("/v1/internal/{path}"))
            .header("host", "orch")
            .header("x-orch-node-secret", self.node_secret.reveal())
            .body(body.map_or_else(Body::empty, Body::from))
            .map_err(failed)?;
        let answer = async {
            let (head, body) = tunnel(channel, request, &self.streams).await.map_err(failed)?.into_parts();
            let body = to_bytes(body, limit).await.map_err(failed)?;
            match head.status {
                status if status.is_success() => Ok((head.headers, body)),
                StatusCode::NOT_FOUND => Err(ServerError::NotFound),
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
    pub(crate) fn wait(&self, usual: Duration) -> Duration {
        if self.heartbeat_interval.is_some() { Duration::from_secs(24 * 3600) } else { usual }
    }
}
