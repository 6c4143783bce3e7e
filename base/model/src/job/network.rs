//! Networks and ports.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use orch_go_json::GoJson;
use serde::{Deserialize, Serialize};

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
    /// In the mesh, makes the allocation's full name `HOSTNAME.SUBDOMAIN.NAMESPACE.svc.cluster.local`.
    #[json(omit_empty)]
    pub subdomain: String,
    /// Whether tasks reach only the mesh, and nothing outside it.
    #[json(omit_empty)]
    pub internal: bool,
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
    /// `tcp` or `udp`; default: both are forwarded.
    #[json(omit_empty)]
    pub protocol: String,
}

/// The protocols that a port forwards.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PortProtocol {
    #[default]
    Both,
    Tcp,
    Udp,
}

impl PortProtocol {
    /// `None` if the text names none.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" => Some(Self::Both),
            "tcp" => Some(Self::Tcp),
            "udp" => Some(Self::Udp),
            _ => None,
        }
    }

    /// `tcp`, `udp`, or both.
    pub const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Both => &["tcp", "udp"],
            Self::Tcp => &["tcp"],
            Self::Udp => &["udp"],
        }
    }
}

impl Port {
    /// The address that `host_network` gives in place of a name.
    pub fn chosen_address(&self) -> Option<IpAddr> {
        self.host_network.parse().ok()
    }
}

impl TaskGroup {
    /// Its network, and those in the resources of its tasks.
    pub fn all_networks(&self) -> impl Iterator<Item = &NetworkResource> {
        let of_tasks = self.tasks.iter().flat_map(|task| &task.resources).flat_map(|resources| &resources.networks);
        self.networks.iter().chain(of_tasks)
    }

    /// The addresses that its ports give in place of a host network.
    pub fn chosen_addresses(&self) -> BTreeSet<IpAddr> {
        self.all_networks().flat_map(NetworkResource::ports).filter_map(Port::chosen_address).collect()
    }

    /// Whether it sets `subdomain`, `internal` or `protocol`, which agents of 0.4.0 do not know.
    pub fn has_network_keys(&self) -> bool {
        self.all_networks().any(|network| {
            network.internal || !network.subdomain.is_empty() || network.ports().any(|port| !port.protocol.is_empty())
        })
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
