//! Ports of allocations.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use orch_host::sockets;
use orch_model::Allocation;
use orch_model::driver::Isolation;
use orch_model::job::DEFAULT_HOST_NETWORK;
use orch_network::EVERYWHERE;

use crate::alloc::own_network;
use crate::config::Config;
use crate::node::foreign_ports::ForeignPorts;

/// An allocated port with its label in the job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct LabelledPort {
    pub(crate) label: String,
    pub(crate) host_ip: IpAddr,
    pub(crate) host_port: u16,
    /// The port inside the task's own network: the job's `to`, or else the host port.
    pub(crate) task_port: u16,
    pub(crate) reach: Reach,
}

/// Where a port is open beside its own address. Its `host_network` decides.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    /// Nowhere: it names a host network or one address.
    Address,
    /// At the further addresses of the bridge: it names nothing.
    Default,
    /// `0.0.0.0`
    Wildcard,
}

impl Reach {
    fn of(host_network: &str) -> Self {
        match host_network.parse::<IpAddr>() {
            Ok(address) if address.is_unspecified() => Self::Wildcard,
            _ if host_network == DEFAULT_HOST_NETWORK => Self::Default,
            _ => Self::Address,
        }
    }
}

impl LabelledPort {
    /// The address to listen at: its own, or [`EVERYWHERE`].
    pub(crate) fn listen_ip(&self, config: &Config) -> IpAddr {
        const DNS: u16 = 53;
        // A wildcard would shadow the ports of named host networks, and the name server on the bridge.
        let may_be_wildcard = config.host_networks.is_empty() && self.host_port != DNS && self.host_ip.is_ipv4();
        if self.reach == Reach::Wildcard && may_be_wildcard { EVERYWHERE } else { self.host_ip }
    }
}

/// The ports of an allocation, in the order of its group.
pub(crate) fn ports_of(alloc: &Allocation) -> impl Iterator<Item = LabelledPort> {
    let asked = alloc.task_group().and_then(|group| group.ask().ok()).map(|ask| ask.ports).unwrap_or_default();
    alloc.ports.iter().filter_map(move |port| {
        let ask = asked.get(usize::from(port.ask))?;
        let task_port = match ask.to.recorded(port.value) {
            0 => port.value,
            to => to,
        };
        let reach = Reach::of(&ask.host_network);
        Some(LabelledPort { label: ask.label.clone(), host_ip: port.address, host_port: port.value, task_port, reach })
    })
}

/// The ports as the task named `name` knows them: its own by their labels, and none of others with a shared label.
pub(crate) fn ports_of_task(alloc: &Allocation, name: &str) -> Vec<LabelledPort> {
    let Some(group) = alloc.task_group() else { return Vec::new() };
    let of_tasks: BTreeMap<_, _> =
        group.task_ports().into_iter().map(|port| (port.in_group.label.clone(), port)).collect();
    let seen = |mut port: LabelledPort| {
        let Some(declared) = of_tasks.get(&port.label) else { return Some(port) };
        let owner = &group.tasks[declared.task];
        if owner.name != name {
            return (declared.label == port.label).then_some(port);
        }
        // Nothing would forward the host's port to the port in `to`.
        if !owner.isolation().is_some_and(Isolation::forwards_ports) && own_network(group).is_none() {
            port.task_port = port.host_port;
        }
        Some(LabelledPort { label: declared.label.clone(), ..port })
    };
    ports_of(alloc).filter_map(seen).collect()
}

/// The host ports that are also open at a bridge's further addresses, each with the port inside. They take nothing from a
/// program on loopback.
pub(crate) fn open_elsewhere(alloc: &Allocation, config: &Config) -> Vec<(u16, u16)> {
    let is_free = |port: &LabelledPort| !sockets::is_taken((Ipv4Addr::LOCALHOST, port.host_port).into());
    ports_of(alloc)
        .filter(|port| port.reach != Reach::Address && port.listen_ip(config) != EVERYWHERE && is_free(port))
        .map(|port| (port.host_port, port.task_port))
        .collect()
}

/// Why an allocation cannot start: another program has one of its ports. Its tasks must not run yet.
///
/// Tasks in a network of their own would not notice, and take the port away from the program.
pub(crate) fn conflict(alloc: &Allocation, config: &Config, foreign: &ForeignPorts) -> Option<String> {
    let is_shared = |port: &LabelledPort| {
        alloc.ports.iter().any(|assigned| assigned.value == port.host_port && assigned.ignore_collision)
    };
    let address = |port: &LabelledPort| SocketAddr::new(port.listen_ip(config), port.host_port);
    let port = ports_of(alloc).find(|port| !is_shared(port) && sockets::is_taken(address(port)))?;
    foreign.add(address(&port));
    let holder = sockets::listening_process(address(&port)).unwrap_or_else(|| "another program".to_owned());
    Some(format!("port {} ({:?}) is in use by {holder}", port.host_port, port.label))
}
