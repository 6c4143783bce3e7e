//! Mesh membership of this node's allocations. An allocation is a member if it has upstreams, or a service with a sidecar.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use orch_model::AllocId;
use orch_relay::IssuedCertificate;
use orch_tls::MeshTrust;
use tracing::warn;

use super::Networks;
use crate::state::StoredNetwork;

impl Networks {
    /// Lets other allocations call `ports` of this one, each of which leads to an address in its network. Those on other
    /// nodes come through `endpoints`.
    pub(crate) fn offer_in_mesh(
        &self,
        alloc: AllocId,
        ports: BTreeMap<u16, SocketAddr>,
        endpoints: BTreeSet<SocketAddr>,
    ) {
        let is_changed = |former: &StoredNetwork| former.mesh_ports != ports || former.mesh_endpoints != endpoints;
        let Some(former) = self.read(alloc, StoredNetwork::clone).filter(is_changed) else { return };
        let record = StoredNetwork { mesh_ports: ports, mesh_endpoints: endpoints, ..former };
        match self.listeners.join_mesh(alloc, &self.namespace(alloc), &record) {
            Ok(()) => self.write(alloc, &record),
            Err(error) => warn!(alloc_id = %alloc, error, "upstreams cannot reach an allocation"),
        }
    }

    /// Takes the certificates and the trust that a server has sent.
    pub(crate) fn update_mesh_credentials(&self, trust: MeshTrust, issued: Vec<(AllocId, IssuedCertificate)>) {
        // By the records, not by the members: after a reboot, an allocation has no network until its first task starts.
        let records = self.records.borrow();
        self.mesh_certificates.update(trust, issued, |alloc| records.contains_key(alloc));
    }
}
