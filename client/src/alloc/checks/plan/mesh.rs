//! The ports of services in the mesh. The host does not reach them, so their checks run in the allocation's network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orch_model::allocation::MeshAddress;
use orch_model::job::{ConsulExposePath, Service, ServiceCheck};
use orch_relay::SidecarPort;

use super::{Planner, ServicePlan};
use crate::alloc::hooks::allocation::behind_sidecar;
use crate::alloc::ports::LabelledPort;

/// A service in the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MeshPort {
    pub(crate) address: MeshAddress,
    /// Where its task listens, if it has a sidecar.
    behind_sidecar: Option<SocketAddr>,
}

impl ServicePlan {
    pub(crate) fn sidecar_ports(&self) -> BTreeMap<u16, SidecarPort> {
        let mut ports = BTreeMap::new();
        for service in &self.services {
            if let Some(MeshPort { address, behind_sidecar: Some(task) }) = service.mesh {
                let port = ports.entry(address.port).or_insert(SidecarPort { task, services: Vec::new() });
                port.services.push(service.name.to_ascii_lowercase());
            }
        }
        ports
    }

    pub(crate) fn mesh_endpoints(&self) -> BTreeSet<SocketAddr> {
        self.services.iter().filter_map(|service| service.mesh?.address.endpoint).collect()
    }
}

/// The exposed path at whose port a check aims.
pub(super) fn exposed_path<'s>(service: &'s Service, check: &ServiceCheck) -> Option<&'s ConsulExposePath> {
    let paths = service.sidecar_proxy()?.expose.as_ref()?.paths.iter();
    paths.filter(|path| path.listener_port == check.port_label).max_by_key(|path| path.path == check.path)
}

impl Planner<'_> {
    pub(super) fn mesh_ip(&self) -> Option<IpAddr> {
        self.inputs.alloc.mesh_ip.map(|own| own.addr().into())
    }

    /// The label or number of a service's port.
    pub(super) fn port_label(&self, service: &Service) -> String {
        let closed = service.unpublished_port().filter(|_| self.group.has_closed_sidecar(service));
        closed.map_or_else(|| service.published_label(), |port| port.to_string())
    }

    fn published(&self, label: &str) -> Option<&LabelledPort> {
        let label = self.text(label);
        self.ports.iter().find(|port| port.label == label)
    }

    fn port_inside(&self, label: &str) -> Option<u16> {
        self.published(label).map(|port| port.task_port).or_else(|| self.text(label).parse().ok())
    }

    /// `listed` is the address under which the service is registered.
    pub(super) fn mesh_port(&self, service: &Service, listed: &str) -> Option<MeshPort> {
        let label = self.port_label(service);
        let port = self.port_inside(&label);
        let behind_sidecar =
            port.filter(|_| service.has_sidecar()).map(|port| behind_sidecar(service, port, &self.variables.public));
        if behind_sidecar.is_none() && self.mesh_ip().is_none() {
            return None;
        }
        let published = self.published(&label);
        // The links of a sidecar take the same `host_network` as its published port.
        let of_port = published.filter(|_| self.mesh_ip().is_none()).map(|port| port.host_ip);
        let endpoint =
            of_port.or_else(|| self.inputs.node_address.parse().ok()).and_then(|own| self.inputs.mesh.endpoint(own));
        let is_private = published.is_none() || self.mesh_ip().is_some_and(|own| listed.parse() == Ok(own));
        Some(MeshPort { address: MeshAddress { port: port.unwrap_or(0), endpoint, is_private }, behind_sidecar })
    }

    /// Where a call of the mesh to the port `label` arrives; `None` if the port is checked from the host.
    pub(super) fn address_inside(&self, service: &Service, label: &str) -> Option<SocketAddr> {
        let port = self.port_inside(label).filter(|_| service.address.is_empty())?;
        let is_sidecars = service.has_sidecar() && label == self.port_label(service);
        if is_sidecars && (self.mesh_ip().is_some() || self.published(label).is_none()) {
            return Some(behind_sidecar(service, port, &self.variables.public));
        }
        Some((self.mesh_ip()?, port).into())
    }

    pub(super) fn check_address_inside(
        &self,
        service: &Service,
        check: &ServiceCheck,
        label: &str,
    ) -> Option<SocketAddr> {
        let exposed = exposed_path(service, check)
            .and_then(|path| u16::try_from(path.local_path_port).ok())
            .filter(|port| *port > 0);
        let address =
            exposed.map(|port| (Ipv4Addr::LOCALHOST, port).into()).or_else(|| self.address_inside(service, label));
        address.filter(|_| !check.runs_command())
    }
}
