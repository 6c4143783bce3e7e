//! Asks the servers for a link to a node that this node cannot dial.

use std::net::SocketAddr;
use std::time::Duration;

use orch_model::mesh::RendezvousRequest;

use super::link::ServerLink;

/// As long as a caller waits for an instance. The server may try several hubs in this time.
const TIMEOUT: Duration = Duration::from_secs(30);
const MAX_ANSWER_BYTES: usize = 64 << 10;

impl ServerLink {
    /// Returns the hub to dial, or `None` if the callee dials this node. The error is a phrase for users.
    pub(crate) async fn request_rendezvous(&self, request: RendezvousRequest) -> Result<Option<SocketAddr>, String> {
        // `put_own` would wait for a session.
        if !self.is_connected() {
            return Err("the caller's node is not connected to a server".to_owned());
        }
        let body = serde_json::to_vec(&request).map_err(|error| error.to_string())?;
        let answer = self.put_own("rendezvous", body, MAX_ANSWER_BYTES, TIMEOUT).await;
        serde_json::from_slice(&answer.map_err(|error| error.to_string())?).map_err(|error| error.to_string())?
    }
}
