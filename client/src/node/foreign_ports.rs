//! Ports that other programs were found to hold, and node ports. They count as reserved, so that schedulers avoid them on this node.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use orch_host::sockets;
use tokio::sync::watch;
use tracing::info;

use crate::node::DescriptionSender;

/// How often they are checked for being free again.
const INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Default)]
pub(crate) struct ForeignPorts(watch::Sender<BTreeSet<SocketAddr>>);

impl ForeignPorts {
    pub(crate) fn add(&self, address: SocketAddr) {
        self.0.send_if_modified(|ports| ports.insert(address));
    }

    /// Keeps them in the node's description while they are in use. Never returns.
    pub(crate) async fn publish(self, description: DescriptionSender) {
        let configured = description.borrow().reserved.ports.clone();
        let mut changes = self.0.subscribe();
        loop {
            let taken = changes.borrow_and_update().clone();
            let mut reserved = configured.clone();
            taken.iter().for_each(|address| reserved.insert(address.port()));
            if description.borrow().reserved.ports != reserved {
                info!(ports = ?taken, "ports in use are reserved");
                description.send_modify(|node| Arc::make_mut(node).reserved.ports = reserved);
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = tokio::time::sleep(INTERVAL), if !taken.is_empty() => {
                    self.0.send_modify(|ports| ports.retain(|address| sockets::is_taken(*address)));
                }
            }
        }
    }
}
