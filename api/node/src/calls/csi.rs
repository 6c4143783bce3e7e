//! Calls of servers to the CSI plugins on nodes, for requests of users and for the leader.

use std::time::Duration;

use http::Method;
use orch_model::NodeId;
use orch_model::csi::calls::{CsiCall, CsiFailure, CsiReply, CsiRequest, VolumeAction};
use orch_model::csi::{CsiVolume, Protocol, VolumeSecrets};
use orch_model::keyring::Sealed;

use super::NodeTransport;

/// The route of nodes that takes a [`CsiRequest`].
pub const PATH: &str = "/v1/client/csi";

/// Longer than the two minutes that a node gives its plugin.
const TIMEOUT: Duration = Duration::from_secs(150);

/// Twice the limit of gRPC, for lists.
const MAX_REPLY_BYTES: usize = 8 << 20;

/// Decrypts data with the context that it is bound to.
pub type Unseal<'a> = &'a dyn Fn(&[u8], &Sealed) -> Result<Vec<u8>, String>;

/// The decrypted secrets of a volume.
pub fn secrets_of(volume: &CsiVolume, open: Unseal<'_>) -> Result<VolumeSecrets, String> {
    let Some(sealed) = &volume.secrets else { return Ok(VolumeSecrets::default()) };
    let plain = open(&volume.key.sealed_record().seal_context(), sealed)?;
    // The error of the parser would show a part of them.
    serde_json::from_slice(&plain).map_err(|_| format!("the secrets of volume {} are damaged", volume.key))
}

/// A request to the controller of a volume.
pub fn about(volume: &CsiVolume, secrets: VolumeSecrets, action: VolumeAction) -> CsiRequest {
    let call = CsiCall::Volume { volume: Box::new(volume.without_secrets()), action, is_published: false };
    CsiRequest { plugin_id: volume.plugin_id.clone(), secrets, call }
}

pub fn no_controller(plugin: &str) -> CsiFailure {
    let hint = Protocol::requirements_hint(plugin);
    CsiFailure::undecided(format!("the CSI plugin {plugin:?} has no healthy controller{hint}"))
}

/// Sends a request to a node, and waits for the answer of its plugin.
pub async fn ask_node(nodes: &dyn NodeTransport, node: NodeId, request: &CsiRequest) -> Result<CsiReply, CsiFailure> {
    let answer = tokio::time::timeout(TIMEOUT, exchange(nodes, node, request)).await;
    let answer = answer.unwrap_or_else(|_| Err(format!("no answer within {TIMEOUT:?}")));
    answer.map_err(|why| CsiFailure::undecided(format!("cannot reach the plugin on node {node}: {why}")))?
}

async fn exchange(
    nodes: &dyn NodeTransport,
    node: NodeId,
    request: &CsiRequest,
) -> Result<Result<CsiReply, CsiFailure>, String> {
    let body = serde_json::to_vec(request).map_err(|error| error.to_string())?;
    let request = super::request(Method::PUT, &format!("{PATH}?node_id={node}"), body.into())
        .map_err(|error| error.to_string())?;
    let (head, body) = nodes.node_http(node, request).await.map_err(|error| error.to_string())?.into_parts();
    let body = axum::body::to_bytes(body, MAX_REPLY_BYTES).await.map_err(|error| error.to_string())?;
    if !head.status.is_success() {
        return Err(String::from_utf8_lossy(&body).trim().to_owned());
    }
    serde_json::from_slice(&body).map_err(|error| error.to_string())
}
