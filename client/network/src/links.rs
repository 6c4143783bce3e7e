//! Network interfaces: bridges, and pairs that connect a namespace to one.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsRawFd, BorrowedFd};

use ipnet::{IpNet, Ipv4Net};
use netlink_packet_core::{NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::address::{AddressAttribute, AddressHeaderFlags, AddressMessage, AddressScope};
use netlink_packet_route::link::{
    InfoBridgePort, InfoData, InfoKind, InfoPortData, InfoPortKind, InfoVeth, LinkAttribute, LinkFlags, LinkInfo,
    LinkMessage,
};
use netlink_packet_route::route::{
    RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use nix::errno::Errno;
use nix::net::if_::InterfaceFlags;

use crate::netlink::Netlink;

/// The interface of an allocation in its namespace.
pub const INTERFACE: &str = "eth0";

const NEW: u16 = NLM_F_CREATE | NLM_F_EXCL;
const LOCAL_TABLE: u8 = 255;

/// The number of an interface; `None` if there is none of this name.
pub(crate) fn index(name: &str) -> io::Result<Option<u32>> {
    match nix::net::if_::if_nametoindex(name) {
        Ok(index) => Ok(Some(index)),
        Err(Errno::ENODEV | Errno::ENXIO) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The number of an interface that must exist.
pub(crate) fn index_of(name: &str) -> io::Result<u32> {
    index(name)?.ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, format!("there is no interface {name}")))
}

fn link(attributes: Vec<LinkAttribute>) -> LinkMessage {
    let mut link = LinkMessage::default();
    link.attributes = attributes;
    link
}

/// Creates a bridge, unless there is one of this name. Its hardware address follows from the gateway's address.
///
/// Without an address of its own, a bridge takes the lowest address of its members. When that changes, peers that have
/// cached the old address lose their connections.
pub(crate) fn add_bridge(netlink: &mut Netlink, name: &str, gateway: Ipv4Addr) -> io::Result<()> {
    let kind = LinkAttribute::LinkInfo(vec![LinkInfo::Kind(InfoKind::Bridge)]);
    let message = link(vec![LinkAttribute::IfName(name.to_owned()), kind]);
    ignore_existing(netlink.request(RouteNetlinkMessage::NewLink(message), NEW))?;
    // 02: administered locally.
    let hardware = [&[0x02, 0x42][..], &gateway.octets()].concat();
    let mut message = link(vec![LinkAttribute::Address(hardware)]);
    message.header.index = index_of(name)?;
    netlink.request(RouteNetlinkMessage::SetLink(message), 0)
}

/// Creates a pair of connected interfaces: `name` here on the bridge, and `eth0` in the other namespace.
pub(crate) fn add_pair(
    netlink: &mut Netlink,
    name: &str,
    bridge: u32,
    namespace: BorrowedFd<'_>,
    inside: &str,
) -> io::Result<()> {
    let peer = link(vec![LinkAttribute::IfName(inside.to_owned()), LinkAttribute::NetNsFd(namespace.as_raw_fd())]);
    let kind = LinkAttribute::LinkInfo(vec![
        LinkInfo::Kind(InfoKind::Veth),
        LinkInfo::Data(InfoData::Veth(InfoVeth::Peer(peer))),
    ]);
    let message = link(vec![LinkAttribute::IfName(name.to_owned()), LinkAttribute::Controller(bridge), kind]);
    netlink.request(RouteNetlinkMessage::NewLink(message), NEW)
}

/// Lets an interface of a bridge get what it has sent: an allocation may use a port of the host that leads to itself.
pub(crate) fn reflect(netlink: &mut Netlink, index: u32) -> io::Result<()> {
    let mut message = link(vec![LinkAttribute::LinkInfo(vec![
        LinkInfo::PortKind(InfoPortKind::Bridge),
        LinkInfo::PortData(InfoPortData::BridgePort(vec![InfoBridgePort::HairpinMode(true)])),
    ])]);
    message.header.index = index;
    netlink.request(RouteNetlinkMessage::NewLink(message), 0)
}

/// Whether an interface is switched on.
pub(crate) fn is_up(name: &str) -> bool {
    // Not from /sys, which shows the network namespace in which it was mounted.
    let all = nix::ifaddrs::getifaddrs();
    all.is_ok_and(|mut all| {
        all.any(|interface| interface.interface_name == name && interface.flags.contains(InterfaceFlags::IFF_UP))
    })
}

/// Switches an interface on.
pub(crate) fn set_up(netlink: &mut Netlink, index: u32) -> io::Result<()> {
    let mut message = LinkMessage::default();
    message.header.index = index;
    message.header.flags = LinkFlags::Up;
    message.header.change_mask = LinkFlags::Up;
    netlink.request(RouteNetlinkMessage::SetLink(message), 0)
}

/// Removes an interface, and the other end of a pair. Succeeds if it is gone already.
pub(crate) fn remove(netlink: &mut Netlink, name: &str) -> io::Result<()> {
    let Some(index) = index(name)? else { return Ok(()) };
    let mut message = LinkMessage::default();
    message.header.index = index;
    match netlink.request(RouteNetlinkMessage::DelLink(message), 0) {
        Err(error) if error.raw_os_error() == Some(Errno::ENODEV as i32) => Ok(()),
        result => result,
    }
}

fn family(address: IpAddr) -> AddressFamily {
    if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 }
}

pub(crate) fn add_address(netlink: &mut Netlink, index: u32, address: IpNet) -> io::Result<()> {
    let mut message = AddressMessage::default();
    message.header.family = family(address.addr());
    message.header.prefix_len = address.prefix_len();
    message.header.scope = AddressScope::Universe;
    message.header.index = index;
    message.attributes = vec![AddressAttribute::Local(address.addr()), AddressAttribute::Address(address.addr())];
    match address {
        IpNet::V4(address) if address.prefix_len() == 32 => {}
        IpNet::V4(address) => message.attributes.push(AddressAttribute::Broadcast(address.broadcast())),
        // Duplicate address detection would keep it unusable for a second.
        IpNet::V6(_) => message.header.flags = AddressHeaderFlags::Nodad,
    }
    ignore_existing(netlink.request(RouteNetlinkMessage::NewAddress(message), NEW))
}

pub(crate) fn add_default_route(netlink: &mut Netlink, gateway: IpAddr) -> io::Result<()> {
    let mut message = RouteMessage::default();
    message.header = RouteHeader {
        address_family: family(gateway),
        table: RouteHeader::RT_TABLE_MAIN,
        protocol: RouteProtocol::Boot,
        scope: RouteScope::Universe,
        kind: RouteType::Unicast,
        ..RouteHeader::default()
    };
    message.attributes = vec![RouteAttribute::Gateway(RouteAddress::from(gateway))];
    ignore_existing(netlink.request(RouteNetlinkMessage::NewRoute(message), NEW))
}

/// A route to the network of `address`: one of the type `Local`, or else one to the neighbours on the link.
fn route_to(address: Ipv4Net, index: u32, kind: RouteType) -> RouteMessage {
    let is_local = kind == RouteType::Local;
    let mut message = RouteMessage::default();
    message.header = RouteHeader {
        address_family: AddressFamily::Inet,
        destination_prefix_length: address.prefix_len(),
        table: if is_local { LOCAL_TABLE } else { RouteHeader::RT_TABLE_MAIN },
        protocol: RouteProtocol::Boot,
        scope: if is_local { RouteScope::Host } else { RouteScope::Link },
        kind,
        ..RouteHeader::default()
    };
    message.attributes =
        vec![RouteAttribute::Destination(RouteAddress::Inet(address.network())), RouteAttribute::Oif(index)];
    message
}

/// Adds the two routes that an address brings, but not the address: it works, and no list of interfaces shows it.
pub(crate) fn add_hidden_address(netlink: &mut Netlink, index: u32, address: Ipv4Net) -> io::Result<()> {
    for route in
        [route_to(address.addr().into(), index, RouteType::Local), route_to(address, index, RouteType::Unicast)]
    {
        ignore_existing(netlink.request(RouteNetlinkMessage::NewRoute(route), NEW))?;
    }
    Ok(())
}

/// `ip route add NETWORK dev lo src ADDRESS table local`: the namespace itself gets all packets for the network.
///
/// With a route of the type `Local`, a task could bind any address of the network, and would wait there for calls in vain.
pub(crate) fn add_loopback_route(netlink: &mut Netlink, address: Ipv4Net) -> io::Result<()> {
    let mut message = route_to(address, index_of("lo")?, RouteType::Unicast);
    // The main table has the route that the address brings to its interface.
    message.header.table = LOCAL_TABLE;
    // The first route goes with the interface that has the address. The last bytes of an ended task take the second.
    for attribute in [RouteAttribute::PrefSource(RouteAddress::Inet(address.addr())), RouteAttribute::Priority(1)] {
        let mut route = message.clone();
        route.attributes.push(attribute);
        ignore_existing(netlink.request(RouteNetlinkMessage::NewRoute(route), NEW))?;
    }
    Ok(())
}

fn ignore_existing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.raw_os_error() == Some(Errno::EEXIST as i32) => Ok(()),
        result => result,
    }
}
