//! The packet filter table of a bridge: it forwards ports of the host to allocations.
//!
//! Everything is in one table, so a rebuild leaves nothing behind. It is written in one transaction: established
//! connections live on, and no packet sees half of it.

use std::io;
use std::net::SocketAddrV4;

use netlink_packet_core::{DefaultNla, NLM_F_APPEND, NLM_F_CREATE};
use netlink_packet_netfilter::nftables::{
    Bitwise, ChainAttribute, ChainMessage, Cmp, DataAttribute, Expressions, Hook, Immediate, InetHookNumber,
    ListAttribute, Lookup, Meta, MetaKey, NfTablesMessage, Operator, Payload, Register, RuleAttribute, RuleMessage,
    SetAttribute, SetElementAttribute, SetElementList, SetElementMessage, SetFlags, SetMessage, TableAttribute,
    TableMessage, Verdict, VerdictAttribute,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netlink::Netlink;
use crate::{PortForward, Subnet};

const SUBSYSTEM: u16 = 10;
/// Types of data as the `nft` program knows them: a port, and an address with a port.
const TYPE_PORT: u32 = 13;
const TYPE_ADDRESS_AND_PORT: u32 = 7 << 6 | TYPE_PORT;
/// The second quarter of the first register, where the port of an address is.
const PORT_REGISTER: u32 = 9;
/// Offsets of the addresses in the IPv4 header.
const FROM: u32 = 12;
const TO: u32 = 16;
const PROTOCOLS: [(&str, u8); 2] = [("tcp", 6), ("udp", 17)];

/// Rules of a complete table: the guard, two for each protocol, three that masquerade.
const RULES: usize = 8;

type Message = (NetfilterMessage, u16);

/// Builds messages for one table.
pub(crate) struct Table<'a> {
    /// That of the bridge, too.
    pub(crate) name: &'a str,
    pub(crate) subnet: Subnet,
}

impl Table<'_> {
    /// Replaces the table by one with these ports.
    pub(crate) fn rebuild(&self, netlink: &mut Netlink, ports: &[PortForward]) -> io::Result<()> {
        // Deleting a table that does not exist would fail, creating one that does is harmless.
        let mut messages = vec![self.table(true), self.table(false), self.table(true)];
        for (protocol, _) in PROTOCOLS {
            messages.push(self.map(protocol));
            messages.extend(self.elements(protocol, ports, true));
        }
        messages.extend([
            self.chain("guard", "filter", InetHookNumber::PreRouting, -300),
            self.rule("guard", self.guard()),
            self.chain("prerouting", "nat", InetHookNumber::PreRouting, -100),
            self.chain("output", "nat", InetHookNumber::LocalOut, -100),
            self.chain("postrouting", "nat", InetHookNumber::PostRouting, 100),
        ]);
        for chain in ["prerouting", "output"] {
            messages.extend(PROTOCOLS.iter().map(|(name, number)| self.rule(chain, self.forward(name, *number))));
        }
        messages.extend(self.masquerade().into_iter().map(|rule| self.rule("postrouting", rule)));
        transaction(netlink, messages)
    }

    /// Adds or removes ports.
    pub(crate) fn change(&self, netlink: &mut Netlink, ports: &[PortForward], add: bool) -> io::Result<()> {
        let messages: Vec<_> = PROTOCOLS.iter().flat_map(|(name, _)| self.elements(name, ports, add)).collect();
        if messages.is_empty() { Ok(()) } else { transaction(netlink, messages) }
    }

    pub(crate) fn remove(&self, netlink: &mut Netlink) -> io::Result<()> {
        transaction(netlink, vec![self.table(true), self.table(false)])
    }

    /// Whether the table has all of its rules.
    pub(crate) fn is_complete(&self, netlink: &mut Netlink) -> io::Result<bool> {
        let own = RuleMessage { attributes: vec![RuleAttribute::Table(self.name.to_owned())] };
        let mut rules = 0;
        let listed = netlink.list(message(NfTablesMessage::GetRule(own), 0).0, |answer| {
            if let NetfilterMessageInner::NfTables(NfTablesMessage::NewRule(rule)) = answer.inner {
                rules += usize::from(rule.attributes.contains(&RuleAttribute::Table(self.name.to_owned())));
            }
        });
        match listed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(()) | Err(_) => Ok(rules == RULES),
        }
    }

    /// Does what `nft flush table` does.
    #[cfg(test)]
    pub(crate) fn remove_rules(&self, netlink: &mut Netlink) -> io::Result<()> {
        let own = RuleMessage { attributes: vec![RuleAttribute::Table(self.name.to_owned())] };
        transaction(netlink, vec![message(NfTablesMessage::DeleteRule(own), 0)])
    }

    fn table(&self, create: bool) -> Message {
        let table = TableMessage { attributes: vec![TableAttribute::Name(self.name.to_owned())] };
        if create {
            message(NfTablesMessage::NewTable(table), NLM_F_CREATE)
        } else {
            message(NfTablesMessage::DeleteTable(table), 0)
        }
    }

    fn chain(&self, name: &str, kind: &str, hook: InetHookNumber, priority: i32) -> Message {
        let attributes = vec![
            ChainAttribute::Table(self.name.to_owned()),
            ChainAttribute::Name(name.to_owned()),
            ChainAttribute::Type(kind.to_owned()),
            ChainAttribute::Hook(vec![Hook::Number(hook.into()), Hook::Priority(priority.cast_unsigned())]),
        ];
        message(NfTablesMessage::NewChain(ChainMessage { attributes }), NLM_F_CREATE)
    }

    /// A map from addresses and ports of the host to those of allocations.
    fn map(&self, name: &str) -> Message {
        let attributes = vec![
            SetAttribute::Table(self.name.to_owned()),
            SetAttribute::Name(name.to_owned()),
            SetAttribute::Flags(SetFlags::Map),
            SetAttribute::KeyType(TYPE_ADDRESS_AND_PORT),
            SetAttribute::KeyLen(8),
            SetAttribute::DataType(TYPE_ADDRESS_AND_PORT),
            SetAttribute::DataLen(8),
            SetAttribute::Id(1),
        ];
        message(NfTablesMessage::NewSet(SetMessage { attributes }), NLM_F_CREATE)
    }

    fn elements(&self, map: &str, ports: &[PortForward], add: bool) -> Vec<Message> {
        let element = |port: &PortForward| {
            let value = |endpoint: SocketAddrV4| {
                let [high, low] = endpoint.port().to_be_bytes();
                // Registers have four bytes.
                DataAttribute::Value([endpoint.ip().octets(), [high, low, 0, 0]].concat())
            };
            let key = SetElementAttribute::Key(value(port.host));
            let data = SetElementAttribute::Data(value(port.inside));
            ListAttribute::Element(vec![key, data])
        };
        // An attribute has at most 64 KiB.
        let of_chunk = |ports: &[PortForward]| {
            let attributes = vec![
                SetElementList::Table(self.name.to_owned()),
                SetElementList::Set(map.to_owned()),
                SetElementList::Elements(ports.iter().map(element).collect()),
            ];
            let elements = SetElementMessage { attributes };
            if add {
                message(NfTablesMessage::NewSetElement(elements), NLM_F_CREATE)
            } else {
                message(NfTablesMessage::DeleteSetElement(elements), 0)
            }
        };
        ports.chunks(1000).map(of_chunk).collect()
    }

    fn rule(&self, chain: &str, expressions: Vec<Expressions>) -> Message {
        let attributes = vec![
            RuleAttribute::Table(self.name.to_owned()),
            RuleAttribute::Chain(chain.to_owned()),
            RuleAttribute::Expressions(expressions.into_iter().map(Into::into).collect()),
        ];
        message(NfTablesMessage::NewRule(RuleMessage { attributes }), NLM_F_CREATE | NLM_F_APPEND)
    }

    /// Drops packets of allocations for the host's loopback addresses. The kernel would let them pass, because the bridge
    /// carries answers to such addresses (CVE-2020-8558).
    fn guard(&self) -> Vec<Expressions> {
        const DROP: u32 = 0;
        let comes_by_bridge =
            Expressions::Meta(vec![Meta::Key(MetaKey::Iifname), Meta::DestinationRegister(Register::Reg1)]);
        let verdict = DataAttribute::Verdict(vec![VerdictAttribute::Code(Verdict::Other(DROP))]);
        let mut rule = is_ipv4();
        rule.extend([
            comes_by_bridge,
            equals(self.interface()),
            payload(1, TO, 1),
            equals(vec![127]),
            Expressions::Immediate(vec![Immediate::DestinationRegister(Register::Verdict), Immediate::Data(verdict)]),
        ]);
        rule
    }

    /// The name of the bridge as packet filters compare it.
    fn interface(&self) -> Vec<u8> {
        let mut name = self.name.as_bytes().to_vec();
        name.resize(16, 0);
        name
    }

    /// `meta l4proto PROTOCOL dnat ip to ip daddr . PROTOCOL dport map @PROTOCOL`.
    fn forward(&self, map: &str, protocol: u8) -> Vec<Expressions> {
        const DNAT: u32 = 1;
        const IPV4: u32 = 2;
        let mut rule = is_ipv4();
        rule.extend([
            Expressions::Meta(vec![Meta::Key(MetaKey::L4Proto), Meta::DestinationRegister(Register::Reg1)]),
            equals(vec![protocol]),
            payload(1, TO, 4),
            // The destination port is at offset 2 of the transport header.
            payload_to(Register::from(PORT_REGISTER), 2, 2, 2),
            Expressions::Lookup(vec![
                Lookup::Set(map.to_owned()),
                Lookup::SourceRegister(Register::Reg1),
                Lookup::DestinationRegister(Register::Reg1),
            ]),
            other("nat", &[(1, DNAT), (2, IPV4), (3, 1), (5, PORT_REGISTER)]),
        ]);
        rule
    }

    /// Rules that give packets the host's address, where answers could not come back otherwise.
    fn masquerade(&self) -> [Vec<Expressions>; 3] {
        let (network, subnet_mask) = (self.subnet.address.octets().to_vec(), self.subnet.mask().to_be_bytes());
        let within = |offset| [payload(1, offset, 4), mask(subnet_mask), equals(network.clone())];
        let interface = self.interface();
        let leaves_by_bridge = |operator| {
            [
                Expressions::Meta(vec![Meta::Key(MetaKey::Oifname), Meta::DestinationRegister(Register::Reg1)]),
                compare(operator, interface.clone()),
            ]
        };
        let masquerade = || other("masq", &[]);
        let rule = |parts: Vec<Expressions>| is_ipv4().into_iter().chain(parts).chain([masquerade()]).collect();
        // Status 32: the destination was translated.
        let translated =
            [other("ct", &[(1, 1), (2, 2)]), mask(32u32.to_ne_bytes()), compare(Operator::NotEqual, vec![0; 4])];
        [
            // From an allocation to the outside.
            rule(within(FROM).into_iter().chain(leaves_by_bridge(Operator::NotEqual)).collect()),
            // From an allocation to a port of the host that leads to one on the same bridge.
            rule(within(FROM).into_iter().chain(within(TO)).chain(translated).collect()),
            // From the host's loopback address.
            rule(
                [payload(1, FROM, 1), equals(vec![127])].into_iter().chain(leaves_by_bridge(Operator::Equal)).collect(),
            ),
        ]
    }
}

fn message(inner: NfTablesMessage, flags: u16) -> Message {
    (NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::Inet, 0, 0), inner), flags)
}

fn transaction(netlink: &mut Netlink, messages: Vec<Message>) -> io::Result<()> {
    let control =
        |message| (NetfilterMessage::new(NetfilterHeader::new(NetfilterProtoFamily::Unspec, 0, SUBSYSTEM), message), 0);
    let begin = control(ControlMessage::BatchBegin);
    let end = control(ControlMessage::BatchEnd);
    netlink.batch([begin].into_iter().chain(messages).chain([end]).collect())
}

fn is_ipv4() -> Vec<Expressions> {
    let family = Expressions::Meta(vec![Meta::Key(MetaKey::Nfproto), Meta::DestinationRegister(Register::Reg1)]);
    vec![family, equals(vec![2])]
}

fn payload(base: u32, offset: u32, length: u32) -> Expressions {
    payload_to(Register::Reg1, base, offset, length)
}

fn payload_to(register: Register, base: u32, offset: u32, length: u32) -> Expressions {
    Expressions::Payload(vec![
        Payload::DestinationRegister(register),
        Payload::Base(base),
        Payload::Offset(offset),
        Payload::Len(length),
    ])
}

fn equals(value: Vec<u8>) -> Expressions {
    compare(Operator::Equal, value)
}

fn compare(operator: Operator, value: Vec<u8>) -> Expressions {
    Expressions::Cmp(vec![
        Cmp::SourceRegister(Register::Reg1),
        Cmp::Op(operator),
        Cmp::Data(DataAttribute::Value(value)),
    ])
}

/// Keeps the bits of a register that are set in `bits`.
fn mask(bits: [u8; 4]) -> Expressions {
    Expressions::Bitwise(vec![
        Bitwise::SourceRegister(Register::Reg1),
        Bitwise::DestinationRegister(Register::Reg1),
        Bitwise::Length(4),
        Bitwise::Mask(DataAttribute::Value(bits.to_vec())),
        Bitwise::Xor(DataAttribute::Value(vec![0; 4])),
    ])
}

/// An expression whose attributes are numbers.
fn other(kind: &str, attributes: &[(u16, u32)]) -> Expressions {
    let attributes = attributes.iter().map(|(kind, value)| DefaultNla::new(*kind, value.to_be_bytes().to_vec()));
    Expressions::Other { expression_type: kind.to_owned(), attributes: attributes.collect() }
}
