//! The open connections to the RPC port, so that they can be closed when their agent may no longer connect.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use orch_tls::Peer;
use parking_lot::Mutex;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

#[derive(Debug, Default)]
pub struct OpenConnections {
    open: Mutex<Registry>,
}

#[derive(Debug, Default)]
struct Registry {
    next_id: u64,
    connections: BTreeMap<u64, (Peer, CancellationToken)>,
}

impl OpenConnections {
    /// Registers a connection until the handle is dropped.
    pub fn register(self: &Arc<Self>, peer: Peer) -> OpenConnection {
        let mut open = self.open.lock();
        open.next_id += 1;
        let id = open.next_id;
        let closing = CancellationToken::new();
        open.connections.insert(id, (peer, closing.clone()));
        OpenConnection { registry: Arc::clone(self), id, closing }
    }

    /// Closes all connections of agents that are not admitted, or whose certificate has expired.
    pub fn close_unless(&self, is_admitted: impl Fn(&Peer) -> bool) {
        // Only the cluster's time ends a certificate.
        let now = orch_host::clock::kept().unwrap_or(SystemTime::UNIX_EPOCH);
        for (peer, closing) in self.open.lock().connections.values() {
            let has_ended = matches!(peer, Peer::Member(member) if member.until < now);
            if has_ended || !is_admitted(peer) {
                closing.cancel();
            }
        }
    }
}

/// The entry of one connection.
#[derive(Debug)]
pub struct OpenConnection {
    registry: Arc<OpenConnections>,
    id: u64,
    closing: CancellationToken,
}

impl OpenConnection {
    /// Completes when the connection must be closed.
    pub fn closing(&self) -> WaitForCancellationFutureOwned {
        self.closing.clone().cancelled_owned()
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.registry.open.lock().connections.remove(&self.id);
    }
}
