//! Asks many nodes for a report, and keeps the result for a few seconds.
//!
//! Nodes are asked only while a user asks, so an unwatched cluster sends nothing but heartbeats. All requests to a server
//! share one survey.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::Method;
use orch_model::node::NodeStatus;
use orch_model::{Node, NodeId};
use orch_node_api::calls::report::{self, CONCURRENT_NODES};
use orch_state::State;
use serde::de::DeserializeOwned;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Body;
use crate::control::{Consistency, ControlPlane};
use crate::error::{Error, Kind};

/// Shortest time between two surveys.
const MIN_LIFETIME: Duration = Duration::from_secs(4);
/// Time between two surveys for each node, so that a server asks at most 100 nodes a second.
const LIFETIME_PER_NODE: Duration = Duration::from_millis(10);
/// An expired survey stands in for a slow new one until it is this many lifetimes old.
const STALE_LIFETIMES: u32 = 5;
/// Time that a request waits for a new survey, if an expired one can stand in.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes that have not answered by then are left out.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// The sums of one kind of reports.
pub(crate) trait NodeSurvey: Sized + Send + Sync + 'static {
    fn take(control: &dyn ControlPlane, state: &State) -> impl Future<Output = Self> + Send;
}

#[derive(Debug)]
struct FinishedSurvey<S> {
    sums: Arc<S>,
    ended: Instant,
    lifetime: Duration,
}

/// The latest survey of this server.
#[derive(Debug)]
pub(crate) struct SurveyCache<S> {
    latest: watch::Sender<Option<Arc<FinishedSurvey<S>>>>,
    /// Held while nodes are being asked.
    turn: Arc<Semaphore>,
}

impl<S: NodeSurvey> SurveyCache<S> {
    pub(crate) fn new() -> Self {
        Self { latest: watch::Sender::new(None), turn: Arc::new(Semaphore::new(1)) }
    }

    /// A recent survey. Starts a new one if the last has expired.
    pub(crate) async fn current(&self, control: &Arc<dyn ControlPlane>) -> Result<Arc<S>, Error> {
        let mut latest = self.latest.subscribe();
        let last = latest.borrow_and_update().clone();
        let younger_than = |lifetimes| last.clone().filter(|last| last.ended.elapsed() < last.lifetime * lifetimes);
        if let Some(fresh) = younger_than(1) {
            return Ok(Arc::clone(&fresh.sums));
        }
        let state = control.view(Consistency::Stale).await?.state;
        if let Ok(turn) = Arc::clone(&self.turn).try_acquire_owned() {
            let control = Arc::clone(control);
            let publisher = self.latest.clone();
            // In a task of its own, because other requests wait for it even if this one is dropped.
            tokio::spawn(async move {
                let sums = Arc::new(S::take(&*control, &state).await);
                let nodes = u32::try_from(ready_nodes(&state).count()).unwrap_or(u32::MAX);
                let lifetime = MIN_LIFETIME.max(LIFETIME_PER_NODE * nodes);
                publisher.send_replace(Some(Arc::new(FinishedSurvey { sums, ended: Instant::now(), lifetime })));
                drop(turn);
            });
        }
        let stand_in = younger_than(STALE_LIFETIMES);
        let longest_wait = if stand_in.is_some() { REFRESH_TIMEOUT } else { SURVEY_TIMEOUT * 2 };
        let has_ended = timeout(longest_wait, latest.changed()).await.is_ok();
        let survey = if has_ended { latest.borrow().clone() } else { stand_in };
        let sums = survey.map(|survey| Arc::clone(&survey.sums));
        sums.ok_or_else(|| Error::new(Kind::Unavailable, "the nodes have not reported in time"))
    }
}

pub(super) fn ready_nodes(state: &State) -> impl Iterator<Item = &Arc<Node>> {
    state.nodes().filter(|node| node.status == NodeStatus::Ready)
}

/// Calls `record` with each report that arrives in time.
pub(super) async fn ask_nodes<R: DeserializeOwned>(
    control: &dyn ControlPlane,
    nodes: Vec<NodeId>,
    path: &str,
    mut record: impl FnMut(NodeId, R),
) {
    let questions: Vec<_> = nodes.into_iter().map(|node| ask(control, node, path)).collect();
    let deadline = Instant::now() + SURVEY_TIMEOUT;
    let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
    while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
        if let Some((node, report)) = answer {
            record(node, report);
        }
    }
}

async fn ask<R: DeserializeOwned>(control: &dyn ControlPlane, node: NodeId, path: &str) -> Option<(NodeId, R)> {
    Some((node, report::ask_node(control, node, Method::GET, path, Body::empty(), NODE_TIMEOUT).await?))
}
