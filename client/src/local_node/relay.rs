//! Connects the relay with the rest of the agent.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use async_trait::async_trait;
use orch_model::AllocId;
use orch_model::mesh::RendezvousRequest;
use orch_model::timeline::GroupRequests;
use orch_relay::{ChildFaults, Keeper, RelayConfig, RelayHost};

use super::Handle;
use crate::services::catalogue::dns_sources;

impl Handle {
    /// The keeper of the relay. Groups with networks of their own have neither DNS nor the mesh unless it runs.
    pub fn relay_keeper(&self) -> Keeper {
        let config = &self.context.config;
        let networks = &self.context.networks;
        Keeper {
            duties: networks.relay_duties(),
            credentials: networks.mesh_certificates.subscribe(),
            sources: dns_sources(&self.context.services),
            config: RelayConfig {
                addresses: config.upstream_addresses.clone(),
                keep_alive: config.heartbeat_interval.unwrap_or_default(),
                is_hub: config.mesh.is_hub,
            },
            handle: networks.relay.clone(),
            host: Arc::new(self.clone()),
            load: self.load_reports(),
            faults: Arc::clone(&networks.relay_faults),
        }
    }

    /// Takes the faults of the ingress, which become conditions of the node.
    pub fn ingress_faults(&self) -> Arc<ChildFaults> {
        Arc::clone(&self.context.networks.ingress_faults)
    }

    /// Makes the ingress a caller in the mesh, and returns its socket to the relay.
    pub fn open_mesh_for_ingress(&self) -> io::Result<OwnedFd> {
        self.context.networks.ingress_socket()
    }
}

#[async_trait]
impl RelayHost for Handle {
    async fn request_rendezvous(&self, request: RendezvousRequest) -> Result<Option<SocketAddr>, String> {
        self.context.servers.request_rendezvous(request).await
    }

    fn add_event(&self, alloc: AllocId, message: String) {
        if let Some(runner) = self.registry.get(alloc).and_then(|view| view.runner) {
            runner.note_problem(message);
        }
    }

    fn record_requests(&self, requests: Vec<GroupRequests>) {
        self.context.measurements.timeline.record_requests(requests);
    }

    fn publishes_names(&self) -> bool {
        self.context.config.telemetry.allocations
            || *self.context.servers.access_mode.lock() == Some(orch_node_api::AccessMode::Open)
    }
}
