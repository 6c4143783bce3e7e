//! The rules in the namespace of an allocation in the mesh. They hand its calls to the relay, and keep other callers out.

use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddrV4;

use ipnet::Ipv4Net;
use netlink_packet_netfilter::nftables::{
    DataAttribute, Expressions, Immediate, InetHookNumber, MetaKey, Operator, Register,
};

use super::{
    ACCEPT, CT_STATE, DROP, ESTABLISHED, IPV4, Message, NETWORK_HEADER, RELATED, TRANSPORT_HEADER, Table, compare,
    connection_bits, equals, interface, mask, meta, other, payload, transaction, verdict,
};
use crate::netlink::Netlink;

const TCP: u8 = 6;
const UDP: u8 = 17;

type Part = Vec<Expressions>;

#[derive(Debug, Clone)]
pub struct MeshNetwork {
    /// The allocation's address, with the prefix of the range.
    pub address: Ipv4Net,
    /// Where the relay listens in the namespace.
    pub relay: SocketAddrV4,
    /// The ports that callers outside the mesh may reach.
    pub open_ports: BTreeSet<u16>,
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
        ];
        let mut add = |chain, parts: &[&[Expressions]]| messages.push(self.rule(chain, parts.concat()));
        let destination = || payload(NETWORK_HEADER, IPV4.destination, 4);
        let own = network.address;
        let in_range =
            IPV4.rule([destination(), mask(own.netmask().octets().into()), equals(own.network().octets().into())]);
        let from_outside = [meta(MetaKey::Iifname), compare(Operator::NotEqual, interface("lo"))];
        let accept = [verdict(ACCEPT)];
        let drop = [verdict(DROP)];

        add("prerouting", &[&from_outside, &in_range, &drop]);
        add("prerouting", &[&IPV4.rule([destination(), equals(own.addr().octets().into())]), &accept]);
        add("prerouting", &[&in_range, &opens_connection(), &to_relay(network), &accept]);
        // The whole range is local. Without a relay, a call would otherwise reach the caller's own port.
        add("prerouting", &[&in_range, &opens_connection(), &reset()]);
        add("prerouting", &[&in_range, &has_protocol(TCP), &accept]);
        add("prerouting", &[&in_range, &has_protocol(UDP), &to_relay(network), &accept]);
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

/// `reject with tcp reset`
fn reset() -> Part {
    vec![other("reject", &[(1, 1)])]
}

/// `tproxy ip to ADDRESS:PORT`
fn to_relay(network: &MeshNetwork) -> Part {
    let load = |register, value: &[u8]| {
        Expressions::Immediate(vec![
            Immediate::DestinationRegister(register),
            Immediate::Data(DataAttribute::Value(value.into())),
        ])
    };
    vec![
        load(Register::Reg1, &network.relay.ip().octets()),
        load(Register::Reg2, &network.relay.port().to_be_bytes()),
        other("tproxy", &[(1, IPV4.number.into()), (2, 1), (3, 2)]),
    ]
}
