//! Networks and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orch_go_json::GoJson;

use super::{NetworkMode, TaskGroup};

/// The host network of a port that names none.
pub const DEFAULT_HOST_NETWORK: &str = "default";

/// The network of a group. Empty fields are omitted.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NetworkResource {
    /// `host` (default), `bridge`, `mesh`, `none` or `cni/<name>`.
    #[json(omit_empty)]
    pub mode: String,
    /// Name of an interface. Deprecated.
    #[json(omit_empty)]
    pub device: String,
    /// Address block. Deprecated.
    #[json(rename = "CIDR", omit_empty)]
    pub cidr: String,
    /// Assigned address, in an allocation.
    #[json(rename = "IP", omit_empty)]
    pub ip: String,
    /// Host name of the allocation in a bridge network.
    #[json(omit_empty)]
    pub hostname: String,
    /// Bandwidth. Deprecated, has no effect.
    #[json(rename = "MBits", omit_empty)]
    pub mbits: i64,
    /// DNS configuration.
    #[json(rename = "DNS", omit_empty)]
    pub dns: Option<DnsConfig>,
    /// Ports with a fixed number.
    #[json(omit_empty)]
    pub reserved_ports: Vec<Port>,
    /// Ports with a number that the scheduler assigns.
    #[json(omit_empty)]
    pub dynamic_ports: Vec<Port>,
    /// Arguments for CNI plugins.
    #[json(rename = "CNI", omit_empty)]
    pub cni: Option<CniConfig>,
}

/// A port of a network. Empty fields are omitted.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Port {
    /// Label, unique in the group.
    #[json(omit_empty)]
    pub label: String,
    /// Port on the host; 0 if the scheduler assigns it.
    #[json(omit_empty)]
    pub value: i64,
    /// Port inside the allocation's network. 0 and -1 mean the port on the host; with -1, allocations show its
    /// number.
    #[json(omit_empty)]
    pub to: i64,
    /// Host network of the port, or an address of the node; default: `default`.
    #[json(omit_empty)]
    pub host_network: String,
    /// Whether other allocations on the host may use the same port.
    #[json(omit_empty)]
    pub ignore_collision: bool,
}

impl Port {
    /// The address that `host_network` gives in place of a name.
    pub fn chosen_address(&self) -> Option<IpAddr> {
        self.host_network.parse().ok()
    }
}

impl TaskGroup {
    /// The addresses that its ports give in place of a host network.
    pub fn chosen_addresses(&self) -> BTreeSet<IpAddr> {
        let of_tasks = self.tasks.iter().flat_map(|task| &task.resources).flat_map(|resources| &resources.networks);
        self.networks.iter().chain(of_tasks).flat_map(NetworkResource::ports).filter_map(Port::chosen_address).collect()
    }
}

/// DNS configuration of an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DnsConfig {
    /// Addresses of the name servers.
    pub servers: Vec<String>,
    /// Search domains.
    pub searches: Vec<String>,
    /// Resolver options.
    pub options: Vec<String>,
}

/// Arguments for CNI plugins.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CniConfig {
    /// Arguments by name.
    pub args: BTreeMap<String, String>,
}

impl NetworkResource {
    /// The network mode; `None` if it is unknown.
    pub fn mode(&self) -> Option<NetworkMode> {
        NetworkMode::parse(&self.mode)
    }

    /// All ports, those with a fixed number first.
    pub fn ports(&self) -> impl Iterator<Item = &Port> {
        self.reserved_ports.iter().chain(&self.dynamic_ports)
    }
}
