//! Notices a second machine with the identity of a node, as copies of a disk image have it.
//!
//! When a second agent says hello with the ID of a ready node, the server asks the agent that has the session. Only an
//! answer makes the newcomer a copy, so a node that has rebooted is never taken for one.

use std::time::Duration;

use orch_http::{Body, IDENTITY_CLAIM_PATH};
use orch_model::NodeId;
use orch_model::node::secret::hash_of_stored;
use orch_model::node::{NodeDescription, NodeStatus};
use orch_proto::v1::Hello;
use tower::ServiceExt as _;
use uuid::Uuid;

use super::SessionContext;

/// Time for the agent with the session to answer. It is below the time that a client waits for its welcome.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Time to answer for a node with a `heartbeat_interval`.
const FAR_TIMEOUT: Duration = Duration::from_secs(10);

impl SessionContext {
    /// Whether another agent has the node's session, answers, and keeps the identity.
    ///
    /// A node that has restarted or lost its link looks the same until then, so silence never makes a copy.
    pub(crate) async fn is_copy(&self, node_id: NodeId, hello: &Hello, description: &NodeDescription) -> bool {
        let is_contested = self.store.snapshot().node(&node_id).is_some_and(|node| {
            node.status == NodeStatus::Ready
                && node.session.epoch != hello.resumed_epoch
                && hash_of_stored(&node.described.secret_id) == hash_of_stored(&description.secret_id)
        });
        let Some(instance) = Uuid::try_parse(&hello.instance).ok().filter(|_| is_contested) else { return false };
        let timeout = if description.heartbeat_interval().is_some() { FAR_TIMEOUT } else { TIMEOUT };
        let uri = format!("{IDENTITY_CLAIM_PATH}?node_id={node_id}&instance={instance}&has_moved={}", hello.has_moved);
        tokio::time::timeout(timeout, self.ask_holder(&uri)).await == Ok(Some(true))
    }

    async fn ask_holder(&self, uri: &str) -> Option<bool> {
        let request = http::Request::put(uri).header(http::header::HOST, "node").body(Body::empty()).ok()?;
        let Ok(response) = self.routers.get()?.servers.clone().oneshot(request).await;
        serde_json::from_slice(&axum::body::to_bytes(response.into_body(), 16).await.ok()?).ok()
    }
}
