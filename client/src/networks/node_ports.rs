//! Opens the node ports of standalone services. The relay passes their connections on.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use orch_catalog::Catalog;
use orch_host::files::{self, Durability, Mode};
use orch_model::mesh::{MeshCluster, MeshRecord, MeshTopic};
use orch_network::{EVERYWHERE, FurtherAddresses};
use tracing::warn;

use super::{Networks, REPAIR_INTERVAL};

/// Has the last record while it lists node ports, so that they stay open through a restart of the agent.
pub(super) const NODE_PORTS_FILE: &str = "node-ports.json";

pub(super) fn read_saved(file: &Path) -> Option<MeshCluster> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

impl Networks {
    /// Follows the range of the mesh and the node ports. `reserve` keeps the schedulers from giving one away. Never returns.
    pub(crate) async fn follow_cluster(self: Arc<Self>, catalog: Arc<Catalog>, reserve: impl Fn(SocketAddr)) {
        let key = MeshTopic::Cluster.key();
        let _interest = catalog.follow(&key);
        let mut changes = catalog.changes();
        let mut node = self.listeners.node.clone();
        let mut must_open = true;
        loop {
            // The file of the node ports is written at once, so it is newer than that of the catalogue.
            let is_outdated = catalog.is_restored(&key) && self.cluster.lock().is_some();
            if !is_outdated && let Some(MeshRecord::Cluster(cluster)) = catalog.mesh_record(&key).as_deref() {
                must_open |= self.take_cluster(cluster);
            }
            if must_open {
                self.open_node_ports().into_iter().for_each(&reserve);
            }
            let has_closed_ports = !self.closed_node_ports.lock().is_empty();
            must_open = tokio::select! {
                Ok(()) = changes.changed() => false,
                // The node may have another address.
                Ok(()) = node.changed() => true,
                () = tokio::time::sleep(REPAIR_INTERVAL), if has_closed_ports => true,
                else => return std::future::pending().await,
            };
        }
    }

    /// Returns whether the record has changed.
    fn take_cluster(&self, cluster: &MeshCluster) -> bool {
        let mut known = self.cluster.lock();
        if known.as_ref() == Some(cluster) {
            return false;
        }
        let had_ports = known.replace(cluster.clone()).is_some_and(|former| !former.node_ports.is_empty());
        drop(known);
        if had_ports || !cluster.node_ports.is_empty() {
            let content = serde_json::to_vec(cluster).unwrap_or_default();
            if let Err(error) = files::replace(&self.node_ports_file, &content, Mode::Ordinary, Durability::Unsynced) {
                warn!(%error, "cannot save the node ports: after a restart, they open only when a server answers");
            }
        }
        true
    }

    /// Opens the ports where the ports of jobs are open. Returns their addresses.
    pub(super) fn open_node_ports(&self) -> Vec<SocketAddr> {
        let ports = self.cluster.lock().as_ref().map(|cluster| cluster.node_ports.clone()).unwrap_or_default();
        let own =
            self.listeners.node.borrow().attributes.get("unique.network.ip-address").and_then(|ip| ip.parse().ok());
        let hosts = hosts_of(own, self.further_addresses);
        let mut wanted = BTreeMap::new();
        for (number, port) in &ports {
            wanted.extend(hosts.iter().map(|host| (SocketAddr::new(*host, *number), port.clone())));
        }
        let mut closed = self.listeners.set_node_ports(&wanted);
        // As for the port of a job, a program on loopback keeps what it has.
        closed.retain(|address, _| hosts.first() == Some(&address.ip()));
        *self.closed_node_ports.lock() = closed;
        wanted.into_keys().collect()
    }
}

/// The node's own address comes first.
fn hosts_of(own: Option<IpAddr>, further: FurtherAddresses) -> Vec<IpAddr> {
    let mut hosts = Vec::from_iter(own);
    match further {
        FurtherAddresses::None => {}
        FurtherAddresses::Loopback => hosts.push(Ipv4Addr::LOCALHOST.into()),
        FurtherAddresses::All => {
            hosts.retain(IpAddr::is_ipv6);
            hosts.push(EVERYWHERE);
        }
    }
    hosts.dedup();
    hosts
}
