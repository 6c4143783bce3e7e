//! Ports of allocations.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket};

use orch_host::sockets;
use orch_model::Allocation;
use orch_model::driver::Isolation;
use orch_model::job::{DEFAULT_HOST_NETWORK, PortProtocol};
use orch_network::{EVERYWHERE, EVERYWHERE_IPV6, FURTHER, SingleTransports, Transport};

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
    pub(crate) protocol: PortProtocol,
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
    /// `::`, which is IPv4 and IPv6.
    BothWildcards,
}

impl Reach {
    fn of(host_network: &str) -> Self {
        match host_network.parse::<IpAddr>() {
            Ok(EVERYWHERE) => Self::Wildcard,
            Ok(EVERYWHERE_IPV6) => Self::BothWildcards,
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
        let is_wildcard = matches!(self.reach, Reach::Wildcard | Reach::BothWildcards);
        if is_wildcard && may_be_wildcard { EVERYWHERE } else { self.host_ip }
    }

    /// Whether it is also open at every IPv6 address.
    pub(crate) fn is_on_ipv6(&self, config: &Config) -> bool {
        self.reach == Reach::BothWildcards && self.listen_ip(config) == EVERYWHERE
    }

    /// The addresses of the host from which it is forwarded, apart from the further ones of a bridge.
    pub(crate) fn host_addresses(&self, config: &Config) -> impl Iterator<Item = SocketAddr> + use<> {
        let port = self.host_port;
        let hosts = [self.listen_ip(config)].into_iter().chain(self.is_on_ipv6(config).then_some(EVERYWHERE_IPV6));
        hosts.map(move |host| SocketAddr::new(host, port))
    }

    /// Whether a program of the machine has the port at `host`. A port for UDP leaves a program with TCP alone.
    fn is_taken_at(&self, host: IpAddr) -> bool {
        let address = SocketAddr::new(host, self.host_port);
        match self.protocol {
            PortProtocol::Both | PortProtocol::Tcp => sockets::is_taken(address),
            PortProtocol::Udp => UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse),
        }
    }
}

/// The addresses of the ports with a `protocol`.
pub(crate) fn single_transports(ports: &[LabelledPort], config: &Config) -> SingleTransports {
    let mut listed = Vec::new();
    for port in ports {
        let transport = match port.protocol {
            PortProtocol::Both => continue,
            PortProtocol::Tcp => Transport::Tcp,
            PortProtocol::Udp => Transport::Udp,
        };
        let addresses = port.host_addresses(config).chain([SocketAddr::new(FURTHER, port.host_port)]);
        listed.extend(addresses.map(|address| (address, transport)));
    }
    SingleTransports(listed)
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
        Some(LabelledPort {
            label: ask.label.clone(),
            host_ip: port.address,
            host_port: port.value,
            task_port,
            reach,
            protocol: ask.protocol,
        })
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
    let is_free = |port: &LabelledPort| !port.is_taken_at(Ipv4Addr::LOCALHOST.into());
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
    let port = ports_of(alloc)
        .find(|port| !is_shared(port) && port.host_addresses(config).any(|host| port.is_taken_at(host.ip())))?;
    foreign.add(address(&port));
    let holder = sockets::listening_process(address(&port)).unwrap_or_else(|| "another program".to_owned());
    Some(format!("port {} ({:?}) is in use by {holder}", port.host_port, port.label))
}
