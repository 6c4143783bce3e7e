//! The mesh: groups call each other by name and port, through the relays of their nodes.
//!
//! A group has a [`MeshIdentity`], and a [`MeshPolicy`] of [`Intention`]s decides who may call it. Nodes learn about addresses,
//! services and policies by following a [`MeshTopic`].

use std::net::Ipv4Addr;

pub use ipnet::Ipv4Net;
use serde::{Deserialize, Serialize};

mod host_names;
mod identity;
mod intention;
mod policy;
mod records;
mod reports;
mod standalone;

pub use self::host_names::{name_in_services, name_of_address, normal_label};
pub use self::identity::{INGRESS, INGRESS_MEMBER, MAX_GROUP_SERVICES, MeshIdentity};
pub use self::intention::{Intention, IntentionAction, IntentionKey, MAX_INTENTIONS, MeshName};
pub use self::policy::{MeshPolicy, Verdict};
pub use self::records::{
    DottedNames, ExternalRules, MeshAlloc, MeshCluster, MeshNode, MeshOffer, MeshRecord, MeshService, MeshTopic,
    NamedAlloc, NodePort, StandaloneRecord, offered_services, offers_of, services_in_scopes, sole_services,
};
pub use self::reports::{
    CheckStep, CheckStepKind, MAX_EDGES, MeshEdge, OTHER, RendezvousOrder, RendezvousRequest, RendezvousToken,
};
pub use self::standalone::{
    DEFAULT_NODE_PORTS, MAX_NODE_PORTS, MAX_STANDALONE_SERVICES, SelectableAlloc, ServicePort, ServiceSelector,
    StandaloneService, is_outside_address,
};
pub use crate::job::mesh_options::{HttpOptions, MAX_SCOPES, MESH_MODE, MeshOptions};
use crate::job::{Service, TaskGroup};
use crate::node::PortRange;

/// The port at which a node takes links, unless its configuration names another.
pub const DEFAULT_PORT: u16 = 4650;

/// The user ID of the relay. A task with it could read the relay's keys, unless it runs in a container.
pub const RELAY_USER: u32 = 65_531;

/// The mark of the packets that the relay writes into the network of an allocation. Only a privileged process can set one.
pub const RELAY_MARK: u32 = 0x6f72_6368;

/// In `orch.features` of a node that knows standalone services, and the keys `subdomain`, `internal` and `protocol`.
pub const NETWORK_FEATURE: &str = "network_keys";

/// The attribute with the address and port at which a node takes links. A node on loopback has none.
pub const ENDPOINT_ATTRIBUTE: &str = "unique.orch.mesh.endpoint";
/// The attribute of a node that joins the links of nodes behind NAT.
pub const HUB_ATTRIBUTE: &str = "orch.mesh.hub";

/// Addresses of services in one namespace.
pub const MAX_SERVICE_ADDRESSES: usize = 10_000;

/// Addresses at the beginning of the range that are never assigned: see [`MeshIdentity::source_in`].
pub const RESERVED_ADDRESSES: u32 = 3;

/// The cluster's settings of the mesh. The leader copies them from its configuration into the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MeshSettings {
    pub range: Ipv4Net,
    /// Whether a call between namespaces needs an intention. That is so under access control.
    pub isolates_namespaces: bool,
    /// Whether services with a sidecar get no port on their node.
    pub closes_sidecar_ports: bool,
    /// The range of node ports, unless it is [`DEFAULT_NODE_PORTS`]. Since rules 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node_ports: Option<PortRange>,
}

impl Default for MeshSettings {
    fn default() -> Self {
        let range = Ipv4Net::new_assert(Ipv4Addr::new(10, 112, 0, 0), 12);
        Self { range, isolates_namespaces: false, closes_sidecar_ports: false, node_ports: None }
    }
}

impl TaskGroup {
    /// Whether its allocations get an address in the mesh, and resolve the names of the mesh.
    pub fn has_mesh_address(&self) -> bool {
        self.networks.iter().any(|network| network.mode == MESH_MODE)
            || self.services.iter().any(Service::is_transparent)
    }

    /// Whether its allocations get a certificate for links: they have an address in the mesh, or a sidecar.
    pub fn is_in_mesh(&self) -> bool {
        self.has_mesh_address() || self.services.iter().any(Service::has_sidecar)
    }

    /// Whether the service has a sidecar, and a port on its node at which no intentions apply.
    pub fn has_open_sidecar(&self, service: &Service) -> bool {
        service.has_sidecar() && !service.published_label().is_empty() && !self.has_closed_sidecar(service)
    }

    /// Whether the service has a sidecar, and only the mesh reaches its port.
    pub fn has_closed_sidecar(&self, service: &Service) -> bool {
        let mut ports = self.networks.iter().flat_map(|network| network.ports());
        let label = service.published_label();
        service.unpublished_port().is_some() && ports.all(|port| port.label != label)
    }
}

impl Service {
    /// Whether its sidecar has a `transparent_proxy`.
    pub fn is_transparent(&self) -> bool {
        self.sidecar_proxy().is_some_and(|proxy| proxy.transparent_proxy.is_some())
    }
}
