//! Networks of allocations: namespaces that a bridge connects with each other, the host and the outside.
//!
//! The bridge needs no programs: [`namespace`] and links are made by netlink, ports are forwarded by one packet filter
//! table. Addresses and ports come from the caller's records, from which [`Bridge::restore`] builds everything anew.
//! [`cni`] connects a namespace with plugins instead. [`mesh`] leads its calls in the mesh to the relay.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod closed_port;
pub mod cni;
mod connections;
mod firewall;
mod foreign_tables;
mod links;
pub mod mesh;
pub mod namespace;
mod netlink;
mod sysctl;
mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsFd as _;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr as UnixAddr, UnixListener};
use std::path::Path;
use std::str::FromStr;

use ipnet::IpNet;
pub use ipnet::Ipv6Net;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::closed_port::FirewallWatch;
use self::connections::FlowSweeper;
use self::links::{add_address, add_bridge, add_pair, index_of, reflect, set_up};
use self::netlink::Netlink;
use self::table::Table;

/// The addresses of a bridge and its allocations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subnet {
    /// The first address, which belongs to no interface.
    pub address: Ipv4Addr,
    pub prefix: u8,
}

impl Subnet {
    /// The subnet of nodes that configure none. As all have the same, no operator can have a route to it.
    pub const DEFAULT: Self = Self { address: Ipv4Addr::new(172, 26, 64, 0), prefix: 20 };

    /// The address of the bridge, which leads allocations to everything else.
    pub fn gateway(self) -> Ipv4Addr {
        self.host(1)
    }

    pub fn contains(self, address: Ipv4Addr) -> bool {
        address.to_bits() & self.mask() == self.address.to_bits()
    }

    fn host(self, number: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.address.to_bits().saturating_add(number))
    }

    /// Number of addresses, without the first and the last.
    fn hosts(self) -> u32 {
        (1u32 << (32 - self.prefix)) - 2
    }

    fn mask(self) -> u32 {
        u32::MAX << (32 - self.prefix)
    }
}

impl FromStr for Subnet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || format!("must be an IPv4 network such as 172.26.64.0/20, not {text:?}");
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let prefix = prefix.parse().ok().filter(|prefix| (8..=30).contains(prefix)).ok_or_else(invalid)?;
        let address: Ipv4Addr = address.parse().map_err(|_| invalid())?;
        let subnet = Self { address, prefix };
        Ok(Self { address: Ipv4Addr::from_bits(address.to_bits() & subnet.mask()), prefix })
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Transport {
    Tcp,
    Udp,
}

/// The ports of the host that forward only one protocol. All others forward TCP and UDP.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SingleTransports(pub Vec<(SocketAddr, Transport)>);

impl SingleTransports {
    fn of(&self, port: SocketAddr) -> Option<Transport> {
        self.0.iter().find(|(listed, _)| *listed == port).map(|(_, transport)| *transport)
    }
}

/// A port that leads to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PortForward {
    pub from: SocketAddr,
    pub to: SocketAddr,
    /// `None` for TCP and UDP.
    pub only: Option<Transport>,
}

/// As the address of a port of the host, it stands for the bridge's [`FurtherAddresses`].
pub const FURTHER: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0));

/// As the address of a port of the host, it stands for every IPv4 address.
pub const EVERYWHERE: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);

/// The same for every IPv6 address but `::1`, from which the kernel forwards nothing.
pub const EVERYWHERE_IPV6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);

/// The addresses of the host at which a port is open, unless another allocation has it at that very address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum FurtherAddresses {
    #[default]
    None,
    /// 127.0.0.1, for programs of the host.
    Loopback,
    /// Every IPv4 address.
    All,
}

/// An allocation's addresses and ports on the bridge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attachment {
    pub address: Ipv4Addr,
    pub address_ipv6: Option<Ipv6Addr>,
    /// Pairs of a port of the host and one inside.
    pub ports: Vec<(SocketAddr, u16)>,
    #[serde(default)]
    pub transports: SingleTransports,
}

impl Attachment {
    pub fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        [self.address.into()].into_iter().chain(self.address_ipv6.map(IpAddr::V6))
    }

    fn forwards(&self) -> impl Iterator<Item = PortForward> + '_ {
        self.ports.iter().filter_map(|(host, port)| {
            let inside = self.addresses().find(|address| address.is_ipv4() == host.is_ipv4())?;
            Some(PortForward { from: *host, to: SocketAddr::new(inside, *port), only: self.transports.of(*host) })
        })
    }
}

/// A step of setting a network up has failed.
#[derive(Debug, thiserror::Error)]
#[error("cannot {action}")]
pub struct Error {
    action: String,
    #[source]
    source: io::Error,
}

fn failed(action: impl Into<String>) -> impl FnOnce(io::Error) -> Error {
    let action = action.into();
    move |source| Error { action, source }
}

/// The bridge of a node. It is created with the first allocation that needs it.
#[derive(Debug)]
pub struct Bridge {
    /// Also the name of the packet filter table.
    name: String,
    subnet: Subnet,
    subnet_ipv6: Option<Ipv6Net>,
    is_routed: bool,
    further: FurtherAddresses,
    state: Mutex<State>,
    flows: FlowSweeper,
}

#[derive(Debug, Default)]
struct State {
    is_up: bool,
    /// Keeps other agents of this machine from using the same bridge.
    claim: Option<UnixListener>,
    /// By ID of the allocation.
    attached: BTreeMap<String, Attachment>,
    /// Number of the address that was given last, so that addresses are not used again soon.
    last: u32,
    /// The generation of the packet filter when firewalls were last checked.
    generation: Option<u32>,
    /// Firewalls that we cannot open, each with the remedy.
    firewall_warnings: BTreeSet<String>,
    /// The connection that owns the packet filter table.
    table_owner: Option<Netlink>,
    /// Whether the table has the rules for [`EVERYWHERE`]. They need a kernel module, so they come with the first such port.
    has_wildcard_rules: bool,
}

impl State {
    fn packet_filter(&mut self) -> io::Result<&mut Netlink> {
        let netlink = self.table_owner.take().map_or_else(Netlink::netfilter, Ok)?;
        Ok(self.table_owner.insert(netlink))
    }
}

impl Bridge {
    pub fn new(name: String, subnet: Subnet) -> Self {
        let further = FurtherAddresses::None;
        Self {
            name,
            subnet,
            subnet_ipv6: None,
            is_routed: false,
            further,
            state: Mutex::default(),
            flows: FlowSweeper::default(),
        }
    }

    /// Gives allocations IPv6 addresses, too. The smaller of both networks limits their number.
    #[must_use]
    pub fn with_ipv6(self, subnet_ipv6: Option<Ipv6Net>) -> Self {
        Self { subnet_ipv6, ..self }
    }

    /// Lets machines with a route reach allocations at their own addresses, on all ports.
    #[must_use]
    pub fn routed(self, is_routed: bool) -> Self {
        Self { is_routed, ..self }
    }

    /// Decides what [`FURTHER`] stands for, also for allocations that are restored.
    #[must_use]
    pub fn with_further_addresses(self, further: FurtherAddresses) -> Self {
        Self { further, ..self }
    }

    /// The IPv6 address with the same position in its network as `address`.
    fn ipv6_of(&self, address: Ipv4Addr) -> Option<Ipv6Net> {
        let subnet = self.subnet_ipv6?;
        let number = address.to_bits() & !self.subnet.mask();
        Ipv6Net::new(Ipv6Addr::from_bits(subnet.network().to_bits() | u128::from(number)), subnet.prefix_len()).ok()
    }

    /// All addresses of the interface that has `address`.
    fn addresses_of(&self, address: Ipv4Addr) -> impl Iterator<Item = IpNet> {
        IpNet::new(address.into(), self.subnet.prefix).into_iter().chain(self.ipv6_of(address).map(IpNet::V6))
    }

    fn gateways(&self) -> impl Iterator<Item = IpNet> {
        self.addresses_of(self.subnet.gateway())
    }

    pub fn subnet(&self) -> Subnet {
        self.subnet
    }

    /// Whether this process may and can set networks up.
    pub fn is_possible() -> io::Result<()> {
        Netlink::route().map(drop)?;
        Table::without_bridge("orch-probe").remove(&mut Netlink::netfilter()?)
    }

    /// Takes over the allocations that were attached when the agent ended. Without any, removes an unused bridge.
    pub fn restore(&self, attached: BTreeMap<String, Attachment>) -> Result<(), Error> {
        let mut state = self.state.lock();
        if attached.is_empty() {
            let is_abandoned = || {
                let mut members = fs::read_dir(format!("/sys/class/net/{}/brif", self.name)).ok()?;
                members.next().is_none().then_some(())
            };
            return match is_abandoned().map(|()| self.claim(&mut state)) {
                Some(Ok(())) => self.take_down(&mut state),
                // The bridge belongs to another agent.
                Some(Err(_)) | None => Ok(()),
            };
        }
        // The network may have been changed.
        let numbers = attached
            .values()
            .map(|attachment| attachment.address.to_bits().wrapping_sub(self.subnet.address.to_bits()));
        state.last = numbers.filter(|number| *number <= self.subnet.hosts()).max().unwrap_or(0);
        state.attached = attached;
        self.bring_up(&mut state)
    }

    fn bring_up(&self, state: &mut State) -> Result<(), Error> {
        self.claim(state)?;
        let create = || {
            let mut netlink = Netlink::route()?;
            add_bridge(&mut netlink, &self.name, self.subnet.gateway())?;
            let bridge = index_of(&self.name)?;
            if self.subnet_ipv6.is_some() {
                sysctl::enable_ipv6(&self.name)?;
            }
            for gateway in self.gateways() {
                add_address(&mut netlink, bridge, gateway)?;
                if !sysctl::is_on(sysctl::forwarding(gateway.addr())) {
                    table::transit::forbid(&self.name, gateway.addr())?;
                    sysctl::enable_forwarding(gateway.addr())?;
                }
            }
            set_up(&mut netlink, bridge)?;
            // So that ports are reachable at 127.0.0.1 as well.
            fs::write(format!("/proc/sys/net/ipv4/conf/{}/route_localnet", self.name), "1")
        };
        create().map_err(failed(format!("create the bridge {}", self.name)))?;
        // In this order: after a table was replaced, closing any netfilter socket waits about 10 ms for the kernel's clean-up.
        self.admit(state);
        self.rebuild(state)?;
        state.is_up = true;
        Ok(())
    }

    /// Makes sure that no other agent of this machine uses the bridge.
    fn claim(&self, state: &mut State) -> Result<(), Error> {
        if state.claim.is_some() {
            return Ok(());
        }
        // Such names are unique in a network, and free again when their owner ends.
        let name = UnixAddr::from_abstract_name(format!("orch-bridge-{}", self.name));
        let claim = name.and_then(|name| UnixListener::bind_addr(&name)).map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => io::Error::other(
                "another agent uses it: set client.bridge_network_name and client.bridge_network_subnet to others",
            ),
            _ => error,
        });
        state.claim = Some(claim.map_err(failed(format!("use the bridge {}", self.name)))?);
        Ok(())
    }

    fn take_down(&self, state: &mut State) -> Result<(), Error> {
        self.gateways().for_each(|network| firewall::withdraw(&self.name, network));
        state.firewall_warnings.clear();
        state.table_owner = None;
        let remove = || {
            self.table().remove(&mut Netlink::netfilter()?)?;
            links::remove(&mut Netlink::route()?, &self.name)
        };
        remove().map_err(failed(format!("remove the bridge {}", self.name)))?;
        state.is_up = false;
        state.claim = None;
        Ok(())
    }

    /// Restores what another program has changed: rules, forwarding, the state of the bridge. Returns whether that was so.
    pub fn repair(&self) -> Result<bool, Error> {
        let mut state = self.state.lock();
        if !state.is_up {
            return Ok(false);
        }
        let generation = table::generation();
        if std::mem::replace(&mut state.generation, generation) != generation {
            self.admit(&mut state);
        }
        let table = Table { has_wildcard_rules: state.has_wildcard_rules, ..self.table() };
        let is_complete = Netlink::netfilter().and_then(|mut netlink| table.is_complete(&mut netlink));
        let is_complete = is_complete.map_err(failed(format!("read the packet filter table {}", self.name)))?;
        let forwards = self.gateways().all(|gateway| sysctl::is_on(sysctl::forwarding(gateway.addr())));
        if is_complete && forwards && links::is_up(&self.name) {
            return Ok(false);
        }
        self.bring_up(&mut state)?;
        Ok(true)
    }

    /// Lets packets pass a firewall whose changes [`Self::repair`] does not notice.
    pub fn pass_firewalls(&self) {
        let mut state = self.state.lock();
        if state.is_up {
            self.admit(&mut state);
        }
    }

    /// Firewalls that drop packets of allocations until the operator acts: one sentence each, with the command to run.
    pub fn firewall_warnings(&self) -> BTreeSet<String> {
        self.state.lock().firewall_warnings.clone()
    }

    fn admit(&self, state: &mut State) {
        let refused = self.gateways().flat_map(|gateway| firewall::admit(&self.name, gateway));
        // Tables that cannot be read give no reason for a warning.
        state.firewall_warnings = refused.chain(foreign_tables::warnings(&self.name).unwrap_or_default()).collect();
    }

    fn rebuild(&self, state: &mut State) -> Result<(), Error> {
        let ports: Vec<_> = state.attached.values().flat_map(Attachment::forwards).collect();
        state.table_owner = None;
        state.has_wildcard_rules |= ports.iter().any(|port| port.from.ip() == EVERYWHERE);
        let rebuilt = Table { has_wildcard_rules: state.has_wildcard_rules, ..self.table() }.rebuild_protected(&ports);
        state.table_owner = Some(rebuilt.map_err(failed(format!("write the packet filter table {}", self.name)))?);
        self.flows.sweep(ports);
        Ok(())
    }

    fn table(&self) -> Table<'_> {
        Table {
            name: &self.name,
            networks: self.gateways().collect(),
            is_private: !self.is_routed,
            further: self.further,
            has_wildcard_rules: false,
        }
    }

    /// Connects a namespace to the bridge, and forwards ports of the host to it. Returns the same for an allocation that
    /// is attached already.
    pub fn attach(&self, id: &str, namespace: &Path, ports: Vec<(SocketAddr, u16)>) -> Result<Attachment, Error> {
        self.attach_with(id, namespace, ports, SingleTransports::default(), None)
    }

    /// Like [`Self::attach`]. `mesh_ip` becomes the only IPv4 address of the interface; [`mesh::join`] must follow.
    pub fn attach_with(
        &self,
        id: &str,
        namespace: &Path,
        mut ports: Vec<(SocketAddr, u16)>,
        transports: SingleTransports,
        mesh_ip: Option<Ipv4Addr>,
    ) -> Result<Attachment, Error> {
        let mut state = self.state.lock();
        if let Some(attached) = state.attached.get(id) {
            return Ok(attached.clone());
        }
        if let Some((host, _)) = ports.iter().find(|(host, _)| host.is_ipv6() && self.subnet_ipv6.is_none()) {
            let missing = io::Error::other("the bridge has no IPv6 addresses: set client.bridge_network_subnet_ipv6");
            return Err(failed(format!("forward {host}"))(missing));
        }
        // After a change of the node's address, two allocations can have ports with the same number.
        let is_taken =
            |host| state.attached.values().flat_map(|attachment| &attachment.ports).any(|(other, _)| *other == host);
        ports.retain(|(host, _)| host.ip() != FURTHER || !is_taken(*host));
        if !state.is_up {
            self.bring_up(&mut state)?;
        }
        if !state.has_wildcard_rules && ports.iter().any(|(host, _)| host.ip() == EVERYWHERE) {
            state.has_wildcard_rules = true;
            // A failed transaction leaves the table as it was.
            self.rebuild(&mut state).inspect_err(|_| state.has_wildcard_rules = false)?;
        }
        let address = self.free_address(&mut state)?;
        let attachment = Attachment {
            address,
            address_ipv6: self.ipv6_of(address).map(|network| network.addr()),
            ports,
            transports,
        };
        let interface = interface_of(id);
        let connected = self.connect(&interface, namespace, address, mesh_ip);
        let ports: Vec<_> = attachment.forwards().collect();
        let forwarded = connected.and_then(|()| self.table().change(state.packet_filter()?, &ports, true));
        if let Err(error) = forwarded {
            // The first error counts.
            drop(Netlink::route().and_then(|mut netlink| links::remove(&mut netlink, &interface)));
            return Err(failed(format!("connect allocation {id} to the bridge {}", self.name))(error));
        }
        state.attached.insert(id.to_owned(), attachment.clone());
        self.flows.sweep(ports);
        Ok(attachment)
    }

    fn connect(
        &self,
        interface: &str,
        namespace: &Path,
        address: Ipv4Addr,
        mesh_ip: Option<Ipv4Addr>,
    ) -> io::Result<()> {
        let mut netlink = Netlink::route()?;
        links::remove(&mut netlink, interface)?;
        let bridge = index_of(&self.name)?;
        add_pair(&mut netlink, interface, bridge, File::open(namespace)?.as_fd(), links::INTERFACE)?;
        let index = index_of(interface)?;
        reflect(&mut netlink, index)?;
        set_up(&mut netlink, index)?;
        let gateways = self.gateways().map(|gateway| gateway.addr());
        namespace::configure(namespace, mesh_ip, self.addresses_of(address).zip(gateways).collect())
    }

    fn free_address(&self, state: &mut State) -> Result<Ipv4Addr, Error> {
        let of_ipv6 = self.subnet_ipv6.and_then(|subnet| u32::try_from(subnet.hostmask().to_bits()).ok());
        let count = self.subnet.hosts().min(of_ipv6.unwrap_or(u32::MAX));
        // The first is the bridge's.
        let after = (0..count - 1).map(|step| 2 + (state.last.saturating_sub(1) + step) % (count - 1));
        let is_free = |number: &u32| {
            let address = self.subnet.host(*number);
            state.attached.values().all(|attached| attached.address != address)
        };
        let number = { after }.find(is_free).ok_or_else(|| {
            let full = io::Error::other("all addresses are in use: set bridge_network_subnet to a larger network");
            failed(format!("find an address on the bridge {}", self.name))(full)
        })?;
        state.last = number;
        Ok(self.subnet.host(number))
    }

    /// Disconnects an allocation. With the last allocation, the packet filter table and the bridge are removed.
    pub fn detach(&self, id: &str) -> Result<(), Error> {
        let mut state = self.state.lock();
        let Some(attached) = state.attached.remove(id) else { return Ok(()) };
        let mut remove = || {
            links::remove(&mut Netlink::route()?, &interface_of(id))?;
            self.table().change(state.packet_filter()?, &attached.forwards().collect::<Vec<_>>(), false)
        };
        let removed = remove().map_err(failed(format!("disconnect allocation {id} from the bridge {}", self.name)));
        if !attached.ports.is_empty() {
            // Otherwise packets of existing UDP flows are still translated to the removed address.
            drop(attached.addresses().try_for_each(connections::forget));
        }
        if state.attached.is_empty() { self.take_down(&mut state) } else { removed }
    }
}

/// The host's end of an allocation's connection. Names have at most 15 characters.
fn interface_of(id: &str) -> String {
    let digits = id.chars().filter(char::is_ascii_alphanumeric).take(13);
    format!("o-{}", digits.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subnet_begins_at_its_first_address() {
        let subnet: Subnet = "172.26.70.9/20".parse().unwrap();
        assert_eq!(
            (subnet.address.to_string(), subnet.gateway().to_string()),
            ("172.26.64.0".into(), "172.26.64.1".into())
        );
        assert_eq!(subnet.hosts(), 4094);
        for wrong in ["172.26.64.0", "172.26.64.0/31", "fd00::/64", "x/20"] {
            assert!(wrong.parse::<Subnet>().is_err(), "{wrong}");
        }
    }

    mod needs_root {
        use nix::sched::{CloneFlags, unshare};

        use super::*;

        #[test]
        fn a_table_that_another_program_has_flushed_is_restored() {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("a");
            let bridge = Bridge::new("orch".into(), "10.9.0.0/24".parse().unwrap());
            assert!(!bridge.repair().unwrap(), "there is none yet");
            assert!(namespace::create(&path).unwrap());
            bridge.attach("a", &path, vec![("10.9.0.1:80".parse().unwrap(), 80)]).unwrap();
            assert!(!bridge.repair().unwrap());
            let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
            let version: Vec<u32> = release.split(['.', '-']).map_while(|number| number.parse().ok()).collect();
            assert!(std::process::Command::new("nft").args(["flush", "ruleset"]).status().unwrap().success());
            assert!(!bridge.repair().unwrap() || version < vec![6, 9], "the kernel can protect the table");
            // By its owner, as others can on older kernels.
            bridge.table().remove(bridge.state.lock().packet_filter().unwrap()).unwrap();
            assert!(bridge.repair().unwrap());
            bridge.table().remove_rules(bridge.state.lock().packet_filter().unwrap()).unwrap();
            assert!(bridge.repair().unwrap());
            fs::write(sysctl::forwarding(Ipv4Addr::LOCALHOST.into()), "0").unwrap();
            assert!(bridge.repair().unwrap());
            assert!(!bridge.repair().unwrap());
            let iptables =
                |args: &[&str]| std::process::Command::new("iptables-nft").args(args).output().unwrap().stdout;
            let is_admitted = || String::from_utf8(iptables(&["-S"])).unwrap().contains("orch");
            iptables(&["-P", "FORWARD", "DROP"]);
            bridge.repair().unwrap();
            assert!(is_admitted());
            iptables(&["-P", "FORWARD", "ACCEPT"]);
            bridge.detach("a").unwrap();
            assert!(!is_admitted());
            assert_eq!(links::index("orch").unwrap(), None);
            namespace::remove(&path).unwrap();
        }
    }

    #[test]
    fn addresses_are_used_again_only_after_all_others() {
        let bridge = Bridge::new("none".into(), "10.0.0.0/29".parse().unwrap());
        let mut state = State::default();
        let next = |state: &mut State| bridge.free_address(state).map(|address| address.octets()[3]).ok();
        assert_eq!([next(&mut state), next(&mut state), next(&mut state)], [Some(2), Some(3), Some(4)]);
        let attached = Attachment {
            address: [10, 0, 0, 6].into(),
            address_ipv6: None,
            ports: Vec::new(),
            transports: Default::default(),
        };
        state.attached.insert("a".into(), attached);
        assert_eq!([next(&mut state), next(&mut state)], [Some(5), Some(2)]);
    }
}
