//! Reads one node's part of a job's log.

use std::sync::Arc;
use std::time::Duration;

use axum::body::BodyDataStream;
use bytes::BytesMut;
use futures::StreamExt as _;
use http::{Method, StatusCode};
use orch_api::Time;
use orch_api::job_logs::{JobLogLine, LogCursor, MAX_TAIL, NodeLogLine, NodeLogQuery};
use orch_model::node::NodeStatus;
use orch_model::{NodeId, StateIndex, Timestamp};
use orch_node_api::calls;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{sleep, timeout};

use crate::Body;
use crate::clock::now;
use crate::control::{Consistency, ControlPlane};

pub(super) const NODE_PATH: &str = "/v1/client/job-logs";

/// Time for the head of the response, which a node sends before it searches.
const HEAD_TIMEOUT: Duration = Duration::from_secs(3);
/// Time for all past lines; less than clients wait for the head of the server's response.
const PAST_TIMEOUT: Duration = Duration::from_secs(45);
/// Time without a line or a heartbeat after which a node counts as lost.
const SILENCE: Duration = Duration::from_secs(15);
/// Pause before a followed node is asked again.
const RETRY_DELAY: Duration = Duration::from_secs(3);
/// Bytes of a line in JSON, where a byte of text can take six.
const MAX_ENCODED_BYTES: usize = 256 << 10;

/// What to ask of a node.
pub(super) enum ReadMode {
    /// Past lines of the allocations up to an index, once `turns` has a permit.
    Past { placed_until: StateIndex, turns: Arc<Semaphore> },
    /// Past and new lines of the allocations after an index.
    Follow { placed_after: StateIndex, tail: u32 },
}

/// Why a node's lines are missing.
enum NodeFailure {
    /// The servers have no contact with it.
    Absent,
    /// It does not know the route.
    Older,
    Other(String),
}

fn failed(reason: impl ToString) -> NodeFailure {
    NodeFailure::Other(reason.to_string())
}

pub(super) struct NodeReader {
    control: Arc<dyn ControlPlane>,
    node: NodeId,
    query: Arc<NodeLogQuery>,
    mode: ReadMode,
    /// Where a repeated request continues; `None` before the first line or complete answer.
    cursor: Option<LogCursor>,
    /// The number of past lines to ask for, until the node has sent them all.
    first_tail: Option<u32>,
    /// The number of lines so far, and the order of the first.
    lines: u64,
    oldest: Option<i64>,
}

impl NodeReader {
    pub(super) fn new(control: Arc<dyn ControlPlane>, node: NodeId, query: Arc<NodeLogQuery>, mode: ReadMode) -> Self {
        let tail = match mode {
            ReadMode::Past { .. } => query.tail,
            ReadMode::Follow { tail, .. } => tail,
        };
        Self {
            control,
            node,
            cursor: query.cursor.clone(),
            query,
            mode,
            first_tail: Some(tail),
            lines: 0,
            oldest: None,
        }
    }

    /// Sends the past lines to `past`, and drops it. In a followed log it goes on, also across failures.
    pub(super) async fn run(mut self, past: mpsc::Sender<NodeLogLine>, live: mpsc::Sender<NodeLogLine>) {
        let answer = timeout(PAST_TIMEOUT, self.read_past(&past)).await;
        let mut answer = answer.unwrap_or_else(|_| Err(failed(format!("no complete answer within {PAST_TIMEOUT:?}"))));
        let mut is_reported = false;
        if let Err(failure) = &answer {
            is_reported = self.report(failure, &past).await;
        }
        drop(past);
        let is_followed = matches!(self.mode, ReadMode::Follow { .. });
        while is_followed || (is_reported && self.query.follow) {
            if let Ok(mut open) = answer {
                let failure = loop {
                    if let Err(failure) = self.copy_until_heartbeat(&mut open, &live).await {
                        break failure;
                    }
                };
                is_reported = self.report(&failure, &live).await;
            }
            sleep(RETRY_DELAY).await;
            answer = self.read_past(&live).await;
            if answer.is_ok() && std::mem::take(&mut is_reported) {
                let line = JobLogLine { returned_node: self.node_name().await, ..JobLogLine::default() };
                let _request_ended = live.send(NodeLogLine { order: 0, line }).await;
            }
        }
    }

    async fn read_past(&mut self, to: &mpsc::Sender<NodeLogLine>) -> Result<NodeAnswer, NodeFailure> {
        let view = self.control.view(Consistency::Stale).await.map_err(failed)?;
        match view.node(&self.node).map(|node| node.status) {
            Some(NodeStatus::Ready | NodeStatus::Initializing) => drop(view),
            Some(NodeStatus::Down | NodeStatus::Disconnected) | None => return Err(NodeFailure::Absent),
        }
        let _turn = match &self.mode {
            ReadMode::Past { turns, .. } => Arc::clone(turns).acquire_owned().await.ok(),
            ReadMode::Follow { .. } => None,
        };
        let answer = timeout(HEAD_TIMEOUT, self.ask()).await;
        let mut answer = answer.map_err(|_| failed(format!("no answer within {HEAD_TIMEOUT:?}")))??;
        self.copy_until_heartbeat(&mut answer, to).await?;
        let cursor = self.cursor.get_or_insert_default();
        if self.first_tail.take().is_some_and(|tail| self.lines >= u64::from(tail)) {
            // The answer has left older lines out, and so must later ones.
            cursor.since = Time(self.oldest.map_or_else(now, Timestamp));
        }
        Ok(answer)
    }

    fn node_query(&self) -> NodeLogQuery {
        let mut query = NodeLogQuery::clone(&self.query);
        match &self.mode {
            ReadMode::Past { placed_until, .. } => (query.placed_until, query.follow) = (Some(placed_until.0), false),
            ReadMode::Follow { placed_after, .. } => query.placed_after = placed_after.0,
        }
        query.tail = self.first_tail.unwrap_or(MAX_TAIL);
        query.cursor.clone_from(&self.cursor);
        query
    }

    async fn ask(&self) -> Result<NodeAnswer, NodeFailure> {
        let query = Body::from(serde_json::to_vec(&self.node_query()).map_err(failed)?);
        let uri = format!("{NODE_PATH}?node_id={}", self.node);
        let request = calls::request(Method::PUT, &uri, query).map_err(failed)?;
        let (head, body) = self.control.node_http(self.node, request).await.map_err(failed)?.into_parts();
        if head.status.is_success() {
            return Ok(NodeAnswer { body: body.into_data_stream(), unread: BytesMut::new() });
        }
        let message = axum::body::to_bytes(body, 4096).await.map_err(failed)?;
        if head.status == StatusCode::NOT_FOUND && message.is_empty() {
            return Err(NodeFailure::Older);
        }
        Err(failed(String::from_utf8_lossy(&message).trim()))
    }

    async fn copy_until_heartbeat(
        &mut self,
        answer: &mut NodeAnswer,
        to: &mpsc::Sender<NodeLogLine>,
    ) -> Result<(), NodeFailure> {
        loop {
            let line = answer.next().await?;
            if line.line.is_heartbeat() {
                return Ok(());
            }
            if line.line.error.is_empty() {
                self.cursor.get_or_insert_default().advance(&line.line);
                self.lines += 1;
                self.oldest.get_or_insert(line.order);
            }
            to.send(line).await.map_err(failed)?;
        }
    }

    async fn node_name(&self) -> String {
        let view = self.control.view(Consistency::Stale).await.ok();
        let node = view.as_ref().and_then(|view| view.node(&self.node));
        node.map_or_else(|| self.node.to_string(), |node| node.described.name.clone())
    }

    /// Sends an error for each selected allocation of the node. Returns whether there was any.
    async fn report(&self, failure: &NodeFailure, to: &mpsc::Sender<NodeLogLine>) -> bool {
        let name = self.node_name().await;
        let Ok(view) = self.control.view(Consistency::Stale).await else { return false };
        let message = match failure {
            NodeFailure::Absent => format!("node {name} is down or disconnected"),
            NodeFailure::Older => format!("node {name} or its server runs an older orch: use `orch alloc logs`"),
            NodeFailure::Other(reason) => format!("node {name} does not answer: {reason}"),
        };
        let query = self.node_query();
        let selected = view.allocs_of_node(&self.node).filter(|alloc| query.includes(&(&***alloc).into()));
        let mut allocs: Vec<_> = selected.map(|alloc| alloc.id.to_string()).collect();
        drop(view);
        // The node may have kept logs. Absent nodes are not named: they would be in every job's log.
        if allocs.is_empty() && matches!(failure, NodeFailure::Other(_)) {
            allocs.push(String::new());
        }
        for alloc in &allocs {
            let mut report = NodeLogLine::error(alloc, message.clone());
            if !matches!(failure, NodeFailure::Older) {
                report.line.silent_node.clone_from(&name);
            }
            let _request_ended = to.send(report).await;
        }
        !allocs.is_empty()
    }
}

/// The body of a node's response.
struct NodeAnswer {
    body: BodyDataStream,
    unread: BytesMut,
}

impl NodeAnswer {
    async fn next(&mut self) -> Result<NodeLogLine, NodeFailure> {
        loop {
            if let Some(end) = self.unread.iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(&self.unread.split_to(end + 1)).map_err(failed);
            }
            if self.unread.len() > MAX_ENCODED_BYTES {
                return Err(failed("it sent a line that is too long"));
            }
            let next =
                timeout(SILENCE, self.body.next()).await.map_err(|_| failed(format!("silent for {SILENCE:?}")))?;
            let bytes = next.and_then(Result::ok).ok_or_else(|| failed("the connection was closed"))?;
            self.unread.extend_from_slice(&bytes);
        }
    }
}
