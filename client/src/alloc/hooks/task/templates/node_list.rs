//! The nodes of the cluster, for a task's templates.

use std::sync::Arc;
use std::time::Duration;

use orch_failure::OutageLog;
use orch_model::AllocId;
use orch_model::node::ListedNode;
use orch_template::Lookup;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::warn;

use super::{PrepareError, TaskSetup};
use crate::session::{ServerError, ServerLink};

/// Pause between two queries. Any change of a node ends a query, and in a large fleet nodes change all the time.
const PAUSE: Duration = Duration::from_secs(2);

/// Enough for 100,000 nodes.
const MAX_ANSWER_BYTES: usize = 32 << 20;

pub(super) struct NodeList {
    servers: Arc<ServerLink>,
    alloc: AllocId,
    task: String,
    known: Mutex<Lookup<Vec<ListedNode>>>,
    is_wanted: Notify,
}

impl NodeList {
    pub(super) fn new(setup: &TaskSetup) -> Result<Self, PrepareError> {
        Ok(Self {
            servers: Arc::clone(&setup.context.servers),
            alloc: setup.alloc.id,
            task: setup.task()?.name.clone(),
            known: Mutex::new(Lookup::Missing),
            is_wanted: Notify::new(),
        })
    }

    pub(super) fn look_up(&self) -> Lookup<Vec<ListedNode>> {
        self.is_wanted.notify_one();
        self.known.lock().clone()
    }

    /// From the first lookup on, increments `changes` for each changed answer. Never returns.
    pub(super) async fn follow(&self, changes: &watch::Sender<u64>) {
        self.is_wanted.notified().await;
        let mut outage = OutageLog::default();
        let mut index = 0;
        loop {
            // Boxed, so that a task that reads no nodes does not pay for the state of the request.
            match Box::pin(self.read(index)).await {
                Ok((nodes, newest)) => {
                    outage.succeeded();
                    index = newest;
                    let mut known = self.known.lock();
                    if *known != nodes {
                        *known = nodes;
                        changes.send_modify(|count| *count += 1);
                    }
                }
                Err(error) => {
                    outage
                        .failed(|| warn!(alloc_id = %self.alloc, %error, "cannot read nodes for templates: retrying"));
                    index = 0;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn read(&self, index: u64) -> Result<(Lookup<Vec<ListedNode>>, u64), ServerError> {
        let query = form_urlencoded::Serializer::new(String::new()).append_pair("task", &self.task).finish();
        let answer = self.servers.get_newer(self.alloc, "nodes", &query, index, MAX_ANSWER_BYTES);
        let (body, newest) = answer.await?;
        let nodes: Option<_> = serde_json::from_slice(&body).map_err(|error| ServerError::Failed(error.to_string()))?;
        let denied = "this task may not read nodes: attach a policy to its job with `orch acl policy apply -job`";
        Ok((nodes.map_or_else(|| Lookup::Unavailable(denied.into()), Lookup::Found), newest))
    }
}
