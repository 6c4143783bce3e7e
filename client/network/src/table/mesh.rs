//! The rules in the namespace of an allocation in the mesh. They hand its calls to the relay, and keep other callers out.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};

use ipnet::Ipv4Net;
use netlink_packet_netfilter::nftables::{Expressions, InetHookNumber, MetaKey, Operator, Register};

use super::{
    ACCEPT, CT_STATE, DROP, ESTABLISHED, IPV4, Message, NETWORK_HEADER, RELATED, TCP, TRANSPORT_HEADER, Table, UDP,
    compare, connection_bits, equals, interface, load, mask, meta, other, payload, transaction, verdict,
};
use crate::links::INTERFACE;
use crate::netlink::Netlink;

const ICMP: u8 = 1;
const SNAT: u32 = 0;
const DNAT: u32 = 1;

type Part = Vec<Expressions>;

#[derive(Debug, Clone)]
pub struct MeshNetwork {
    /// The allocation's address, with the prefix of the range.
    pub address: Ipv4Net,
    /// Where the relay listens in the namespace.
    pub relay: SocketAddrV4,
    /// The mark of the packets that the relay writes.
    pub relay_mark: u32,
    /// The address that its packets have on the bridge. Tasks never see it.
    pub bridge_address: Ipv4Addr,
    /// The ports that callers outside the mesh may reach.
    pub open_ports: BTreeSet<u16>,
    /// Whether tasks may begin nothing outside the mesh.
    pub is_internal: bool,
}

impl Table<'_> {
    /// Replaces the table.
    pub(crate) fn rebuild_for_mesh(&self, network: &MeshNetwork) -> io::Result<()> {
        self.create_or_replace(self.mesh_messages(network))
    }

    /// Fails if the kernel lacks a part of the rules. No packet ever sees them.
    pub(crate) fn try_mesh(&self, netlink: &mut Netlink, network: &MeshNetwork) -> io::Result<()> {
        transaction(netlink, [vec![self.table(true)], self.mesh_messages(network), vec![self.table(false)]].concat())
    }

    fn mesh_messages(&self, network: &MeshNetwork) -> Vec<Message> {
        let mut messages = vec![
            self.chain("prerouting", "filter", InetHookNumber::PreRouting, -150),
            self.chain("input", "filter", InetHookNumber::LocalIn, 0),
            self.chain("output", "filter", InetHookNumber::LocalOut, -300),
            // After the redirections to sidecars, and before a task's own translation of what it routes.
            self.chain("from_bridge", "nat", InetHookNumber::PreRouting, -90),
            self.chain("to_bridge", "nat", InetHookNumber::PostRouting, 90),
        ];
        if network.is_internal {
            messages.push(self.chain("way_out", "filter", InetHookNumber::LocalOut, 0));
        }
        let mut add = |chain, parts: &[&[Expressions]]| messages.push(self.rule(chain, parts.concat()));
        let destination = || payload(NETWORK_HEADER, IPV4.destination, 4);
        let own = network.address;
        let source = || payload(NETWORK_HEADER, IPV4.source, 4);
        let is_in_range =
            |address| IPV4.rule([address, mask(own.netmask().octets().into()), equals(own.network().octets().into())]);
        let in_range = is_in_range(destination());
        let from_outside = [meta(MetaKey::Iifname), compare(Operator::NotEqual, interface("lo"))];
        let accept = [verdict(ACCEPT)];
        let drop = [verdict(DROP)];

        add("prerouting", &[&from_outside, &in_range, &drop]);
        add("prerouting", &[&IPV4.rule([destination(), equals(own.addr().octets().into())]), &accept]);
        // Later segments too: only the relay's listener can reset a connection that the relay no longer has.
        add("prerouting", &[&in_range, &has_protocol(TCP), &to_relay(network), &accept]);
        // Without a relay, a call would otherwise reach the caller's own port.
        add("prerouting", &[&in_range, &opens_connection(), &reset()]);
        add("prerouting", &[&in_range, &has_protocol(TCP), &accept]);
        add("prerouting", &[&in_range, &has_protocol(UDP), &to_relay(network), &accept]);
        add("prerouting", &[&in_range, &has_protocol(ICMP), &accept]);
        add("prerouting", &[&in_range, &drop]);

        add("input", &[&[meta(MetaKey::Iifname), equals(interface("lo"))], &accept]);
        add("input", &[&connection_bits(CT_STATE, ESTABLISHED | RELATED, Operator::NotEqual), &accept]);
        for port in &network.open_ports {
            add("input", &[&[payload(TRANSPORT_HEADER, 2, 2), equals(port.to_be_bytes().into())], &accept]);
        }
        // Only the first packet: a reset for a late one would end a sound connection.
        add("input", &[&opens_connection(), &reset()]);
        add("input", &[&has_protocol(TCP), &drop]);
        add("input", &[&has_protocol(UDP), &drop]);

        let on_bridge = IPV4.rule([destination(), equals(network.bridge_address.octets().into())]);
        add("from_bridge", &[&on_bridge, &translate(DNAT, own.addr())]);
        let to_outside = [meta(MetaKey::Oifname), equals(interface(INTERFACE))];
        add("to_bridge", &[&IPV4.rule(to_outside.clone()), &translate(SNAT, network.bridge_address)]);

        if network.is_internal {
            // Callers of a published port still get their answers.
            add("way_out", &[&connection_bits(CT_STATE, ESTABLISHED | RELATED, Operator::NotEqual), &accept]);
            add("way_out", &[&to_outside, &opens_connection(), &reset()]);
            add("way_out", &[&to_outside, &is_neighbour_discovery(), &accept]);
            add("way_out", &[&to_outside, &drop]);
        }

        // Only the relay knows which addresses of the range run, so the kernel must not answer a ping for one.
        let from_other = [source(), compare(Operator::NotEqual, own.addr().octets().into())];
        let is_unmarked = [meta(MetaKey::Mark), compare(Operator::NotEqual, network.relay_mark.to_ne_bytes().into())];
        add("output", &[&has_protocol(ICMP), &is_in_range(source()), &from_other, &is_unmarked, &drop]);
        // Many short calls would fill the kernel's table of connections.
        add("output", &[&in_range, &[other("notrack", &[])]]);
        messages
    }
}

fn has_protocol(protocol: u8) -> Part {
    vec![meta(MetaKey::L4Proto), equals(vec![protocol])]
}

/// `tcp flags & (syn | ack) == syn`
fn opens_connection() -> Part {
    const FLAGS: u32 = 13;
    const SYN: u8 = 0x02;
    const ACK: u8 = 0x10;
    [has_protocol(TCP), vec![payload(TRANSPORT_HEADER, FLAGS, 1), mask(vec![SYN | ACK]), equals(vec![SYN])]].concat()
}

/// The messages with which IPv6 finds the hardware address of the bridge.
fn is_neighbour_discovery() -> Part {
    const ICMP_V6: u8 = 58;
    const SOLICITATION: u8 = 135;
    const ADVERTISEMENT: u8 = 136;
    let kind = [
        payload(TRANSPORT_HEADER, 0, 1),
        compare(Operator::GreatherThanEqual, vec![SOLICITATION]),
        compare(Operator::LessThanEqual, vec![ADVERTISEMENT]),
    ];
    [has_protocol(ICMP_V6), kind.into()].concat()
}

/// `snat ip to ADDRESS`, or `dnat`
fn translate(kind: u32, address: Ipv4Addr) -> Part {
    vec![load(Register::Reg1, address.octets().into()), other("nat", &[(1, kind), (2, IPV4.number.into()), (3, 1)])]
}

/// `reject with tcp reset`
fn reset() -> Part {
    vec![other("reject", &[(1, 1)])]
}

/// `tproxy ip to ADDRESS:PORT`
fn to_relay(network: &MeshNetwork) -> Part {
    vec![
        load(Register::Reg1, network.relay.ip().octets().into()),
        load(Register::Reg2, network.relay.port().to_be_bytes().into()),
        other("tproxy", &[(1, IPV4.number.into()), (2, 1), (3, 2)]),
    ]
}
