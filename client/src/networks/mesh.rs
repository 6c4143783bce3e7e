//! The members of the mesh on this node: allocations with an address in it or with a sidecar, and the ingress.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use orch_model::mesh::{INGRESS_MEMBER, MeshIdentity, SelectableAlloc, services_in_scopes, sole_services};
use orch_model::{AllocId, Allocation};
use orch_relay::{IssuedCertificate, MemberSpec, SidecarPort};
use orch_tls::MeshTrust;
use tracing::warn;

use super::Networks;
use crate::state::StoredNetwork;

/// `None` if the allocation is outside the mesh.
pub(crate) fn member_spec(alloc: &Allocation, sidecars: BTreeMap<u16, SidecarPort>) -> Option<Arc<MemberSpec>> {
    let identity = MeshIdentity::of_alloc(alloc)?;
    let group = alloc.task_group()?;
    Some(Arc::new(MemberSpec {
        address: alloc.mesh_ip,
        sidecars,
        task_names: group.tasks.iter().map(|task| task.name.clone()).collect(),
        job_id: alloc.job.id.to_string(),
        own_services: services_in_scopes(&alloc.job, &identity.scopes),
        sole_services: sole_services(&alloc.job, group),
        selectable: SelectableAlloc::of(alloc),
        is_internal: group.networks.iter().any(|network| network.internal),
        identity,
    }))
}

impl Networks {
    /// Updates the names of an allocation in the mesh, and the ports and endpoints of its sidecars.
    pub(crate) fn update_member(
        &self,
        alloc: &Allocation,
        sidecars: BTreeMap<u16, SidecarPort>,
        endpoints: BTreeSet<SocketAddr>,
    ) {
        let member = member_spec(alloc, sidecars);
        let alloc = alloc.id;
        let is_changed = |former: &StoredNetwork| former.member != member || former.mesh_endpoints != endpoints;
        let Some(former) = self.read(alloc, StoredNetwork::clone).filter(is_changed) else { return };
        let record = StoredNetwork { member, mesh_endpoints: endpoints, ..former };
        match self.listeners.join_mesh(alloc, &self.namespace(alloc), &record) {
            Ok(()) => self.write(alloc, &record),
            Err(error) => warn!(alloc_id = %alloc, error, "cannot update an allocation in the mesh"),
        }
    }

    /// Where in the allocation's network a call of the mesh to `port` arrives.
    pub(crate) fn mesh_task_address(&self, alloc: AllocId, port: u16) -> Option<SocketAddr> {
        self.read(alloc, |record| record.member.as_ref()?.task_address(port))?
    }

    /// The ingress's end of its socket to the relay. From the first call on, the relay runs.
    pub(crate) fn ingress_socket(&self) -> io::Result<OwnedFd> {
        match &mut *self.ingress_socket.lock() {
            Some(socket) => socket.try_clone(),
            none @ None => none.insert(self.listeners.open_for_ingress()?).try_clone(),
        }
    }

    /// Takes the certificates and the trust that a server has sent.
    pub(crate) fn update_mesh_credentials(&self, trust: MeshTrust, issued: Vec<(AllocId, IssuedCertificate)>) {
        // By the records, not by the members: after a reboot, an allocation has no network until its first task starts.
        let records = self.records.borrow();
        self.mesh_certificates.update(trust, issued, |alloc| *alloc == INGRESS_MEMBER || records.contains_key(alloc));
    }
}
