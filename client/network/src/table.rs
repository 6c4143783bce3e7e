//! Packet filter tables that forward ports: from the host to allocations, and within the namespace of one.
//!
//! Everything is in one table, so a rebuild leaves nothing behind. It is written in one transaction: established
//! connections live on, and no packet sees half of it.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::IpNet;
use netlink_packet_core::{DefaultNla, NLM_F_APPEND, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_netfilter::nftables::{
    Bitwise, ChainAttribute, ChainMessage, Cmp, DataAttribute, Expressions, GenAttribute, GenMessage, Hook, Immediate,
    InetHookNumber, ListAttribute, Lookup, Meta, MetaKey, NfTablesMessage, Operator, Payload, Register, RuleAttribute,
    RuleMessage, SetAttribute, SetElementAttribute, SetElementList, SetElementMessage, SetFlags, SetMessage,
    TableAttribute, TableFlags, TableMessage, Verdict, VerdictAttribute,
};
use netlink_packet_netfilter::none::ControlMessage;
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netlink::Netlink;
use crate::{EVERYWHERE, EVERYWHERE_IPV6, FURTHER, FurtherAddresses, PortForward, Transport};

pub(crate) mod mesh;
pub(crate) mod transit;

const SUBSYSTEM: u16 = 10;
/// The type of a port, as the `nft` program knows it.
const TYPE_PORT: u32 = 13;
const NETWORK_HEADER: u32 = 1;
const TRANSPORT_HEADER: u32 = 2;
/// Properties of a tracked connection, each followed by its bits.
const CT_STATE: u32 = 0;
const ESTABLISHED: u32 = 2;
const RELATED: u32 = 4;
const TCP: u8 = 6;
const UDP: u8 = 17;
const CT_STATUS: u32 = 2;
const DESTINATION_TRANSLATED: u32 = 32;
/// Verdicts.
const DROP: u32 = 0;
const ACCEPT: u32 = 1;

/// The differences between IPv4 and IPv6.
#[derive(PartialEq, Eq)]
struct Family {
    number: u8,
    /// The type of an address, as the `nft` program knows it.
    address_type: u32,
    address_length: u32,
    /// Offsets of the addresses in the header.
    source: u32,
    destination: u32,
    /// The register that follows an address in the first one.
    port_register: u32,
    /// Names of the port maps, with the numbers of their protocols. `tcp` and `udp` would be keywords of `nft`.
    maps: [(&'static str, u8); 2],
}

const IPV4: Family = Family {
    number: 2,
    address_type: 7,
    address_length: 4,
    source: 12,
    destination: 16,
    port_register: 9,
    maps: [("tcp4", TCP), ("udp4", UDP)],
};
const IPV6: Family = Family {
    number: 10,
    address_type: 8,
    address_length: 16,
    source: 8,
    destination: 24,
    port_register: 2,
    maps: [("tcp6", TCP), ("udp6", UDP)],
};

impl Family {
    fn of(address: IpAddr) -> &'static Self {
        if address.is_ipv4() { &IPV4 } else { &IPV6 }
    }

    /// A rule for packets of this family.
    fn rule(&self, parts: impl IntoIterator<Item = Expressions>) -> Vec<Expressions> {
        [meta(MetaKey::Nfproto), equals(vec![self.number])].into_iter().chain(parts).collect()
    }
}

type Message = (NetfilterMessage, u16);

/// Builds messages for one table.
pub(crate) struct Table<'a> {
    /// The name of the table, and of the bridge.
    pub(crate) name: &'a str,
    /// The networks of the bridge. A table in the namespace of an allocation has none.
    pub(crate) networks: Vec<IpNet>,
    /// Whether other machines reach the addresses on the bridge only through forwarded ports.
    pub(crate) is_private: bool,
    pub(crate) further: FurtherAddresses,
    /// Whether ports may have the address [`EVERYWHERE`].
    pub(crate) has_wildcard_rules: bool,
}

impl<'a> Table<'a> {
    pub(crate) fn without_bridge(name: &'a str) -> Self {
        Self {
            name,
            networks: Vec::new(),
            is_private: false,
            further: FurtherAddresses::None,
            has_wildcard_rules: false,
        }
    }

    /// Replaces the table by one with these ports.
    pub(crate) fn rebuild(&self, netlink: &mut Netlink, ports: &[PortForward]) -> io::Result<()> {
        self.replace(netlink, ports, self.table(true))
    }

    /// Like [`Self::rebuild`], and returns the only connection that can change the table as long as it is open:
    /// `nft flush ruleset` then spares it. Kernels before 6.9 cannot protect a table without removing it when its owner
    /// ends.
    pub(crate) fn rebuild_protected(&self, ports: &[PortForward]) -> io::Result<Netlink> {
        let flags = TableAttribute::Flags(TableFlags::Owner | TableFlags::Persisent);
        let table = TableMessage { attributes: vec![TableAttribute::Name(self.name.to_owned()), flags] };
        let mut netlink = Netlink::netfilter()?;
        if self.replace(&mut netlink, ports, message(NfTablesMessage::NewTable(table), NLM_F_CREATE)).is_err() {
            netlink = Netlink::netfilter()?;
            self.rebuild(&mut netlink, ports)?;
        }
        Ok(netlink)
    }

    fn replace(&self, netlink: &mut Netlink, ports: &[PortForward], table: Message) -> io::Result<()> {
        // Deleting a table that does not exist would fail, but creating an existing table is harmless.
        transaction(netlink, [vec![self.table(true), self.table(false), table], self.contents(ports)].concat())
    }

    /// Like [`Self::rebuild`] in the namespace of an allocation.
    pub(crate) fn rebuild_inside(&self, ports: &[PortForward]) -> io::Result<()> {
        self.create_or_replace(self.contents(ports))
    }

    /// Deletes the table only if it exists, because the kernel takes some ten milliseconds after any deletion.
    fn create_or_replace(&self, contents: Vec<Message>) -> io::Result<()> {
        let (table, flags) = self.table(true);
        let commit = |start: &[Message]| transaction(&mut Netlink::netfilter()?, [start, &contents].concat());
        match commit(&[(table, flags | NLM_F_EXCL)]) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                commit(&[self.table(false), self.table(true)])
            }
            result => result,
        }
    }

    fn contents(&self, ports: &[PortForward]) -> Vec<Message> {
        let mut messages = Vec::new();
        messages.extend(self.maps().map(|(family, name, _)| self.map(family, name)));
        messages.extend(self.maps().flat_map(|map| self.elements(map, ports, true)));
        messages.extend([
            self.chain("guard", "filter", InetHookNumber::PreRouting, -300),
            self.chain("prerouting", "nat", InetHookNumber::PreRouting, -100),
            self.chain("forward", "filter", InetHookNumber::Forward, 0),
            self.chain("output", "nat", InetHookNumber::LocalOut, -100),
            self.chain("postrouting", "nat", InetHookNumber::PostRouting, 100),
        ]);
        messages.extend(self.rules());
        messages
    }

    /// Family, name and protocol of each map.
    fn maps(&self) -> impl Iterator<Item = (&'static Family, &'static str, u8)> {
        let has_ipv6 = self.networks.iter().any(|network| network.addr().is_ipv6());
        let families = [&IPV4].into_iter().chain(has_ipv6.then_some(&IPV6));
        families.flat_map(|family| family.maps.map(|(name, protocol)| (family, name, protocol)))
    }

    fn rules(&self) -> Vec<Message> {
        let mut rules = vec![self.rule("guard", self.guard())];
        rules.extend(self.is_private.then(|| self.rule("forward", self.shield())));
        // A neighbour can send packets for a loopback address. Translated, they would pass the kernel's own check.
        rules.push(
            self.rule("prerouting", IPV4.rule(is_loopback(IPV4.destination).into_iter().chain([verdict(ACCEPT)]))),
        );
        for chain in ["prerouting", "output"] {
            for (family, name, protocol) in self.maps() {
                let destination = vec![payload(NETWORK_HEADER, family.destination, family.address_length)];
                rules.push(self.rule(chain, forward(family, name, protocol, destination)));
            }
            for (name, protocol) in IPV4.maps {
                let wildcard = self.has_wildcard_rules.then_some((FurtherAddresses::All, EVERYWHERE));
                let keys = [(self.further, FURTHER)].into_iter().chain(wildcard);
                let keys = keys.filter_map(|(addresses, stand_in)| Self::shared_key(chain, addresses, stand_in));
                rules.extend(keys.map(|key| self.rule(chain, forward(&IPV4, name, protocol, key))));
            }
            if self.has_wildcard_rules {
                for (family, name, protocol) in self.maps().filter(|(family, ..)| **family == IPV6) {
                    let destination = payload(NETWORK_HEADER, IPV6.destination, IPV6.address_length);
                    let mut key = vec![destination, compare(Operator::NotEqual, Ipv6Addr::LOCALHOST.octets().into())];
                    key.extend(Self::shared_key(chain, FurtherAddresses::All, EVERYWHERE_IPV6).unwrap_or_default());
                    rules.push(self.rule(chain, forward(family, name, protocol, key)));
                }
            }
        }
        let masquerading = self.networks.iter().flat_map(|network| self.masquerade(*network));
        rules.extend(masquerading.map(|rule| self.rule("postrouting", rule)));
        rules
    }

    /// Matches packets for one of `addresses`, and loads `stand_in`, under which the maps have their ports.
    fn shared_key(chain: &str, addresses: FurtherAddresses, stand_in: IpAddr) -> Option<Vec<Expressions>> {
        // `fib daddr type local`
        const ADDRESS_TYPE: u32 = 3;
        const OF_DESTINATION: u32 = 2;
        const LOCAL: u32 = 2;
        let [address, test] = match addresses {
            FurtherAddresses::Loopback if chain == "output" => {
                [payload(NETWORK_HEADER, IPV4.destination, 4), equals(Ipv4Addr::LOCALHOST.octets().into())]
            }
            FurtherAddresses::All => {
                [other("fib", &[(1, 1), (2, ADDRESS_TYPE), (3, OF_DESTINATION)]), equals(LOCAL.to_ne_bytes().into())]
            }
            FurtherAddresses::None | FurtherAddresses::Loopback => return None,
        };
        Some(vec![address, test, load(Register::Reg1, octets(stand_in))])
    }

    /// Adds or removes ports.
    pub(crate) fn change(&self, netlink: &mut Netlink, ports: &[PortForward], add: bool) -> io::Result<()> {
        let messages: Vec<_> = self.maps().flat_map(|map| self.elements(map, ports, add)).collect();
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
            Ok(()) | Err(_) => Ok(rules == self.rules().len()),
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

    /// A map from addresses and ports of the host to addresses and ports of allocations.
    fn map(&self, family: &Family, name: &str) -> Message {
        let kind = family.address_type << 6 | TYPE_PORT;
        let length = family.address_length + 4;
        let attributes = vec![
            SetAttribute::Table(self.name.to_owned()),
            SetAttribute::Name(name.to_owned()),
            SetAttribute::Flags(SetFlags::Map),
            SetAttribute::KeyType(kind),
            SetAttribute::KeyLen(length),
            SetAttribute::DataType(kind),
            SetAttribute::DataLen(length),
            SetAttribute::Id(1),
        ];
        message(NfTablesMessage::NewSet(SetMessage { attributes }), NLM_F_CREATE)
    }

    fn elements(&self, (family, map, protocol): (&Family, &str, u8), ports: &[PortForward], add: bool) -> Vec<Message> {
        let element = |port: &PortForward| {
            let value = |endpoint: SocketAddr| {
                let [high, low] = endpoint.port().to_be_bytes();
                // Registers have four bytes.
                DataAttribute::Value([octets(endpoint.ip()), vec![high, low, 0, 0]].concat())
            };
            let key = SetElementAttribute::Key(value(port.from));
            let data = SetElementAttribute::Data(value(port.to));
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
        let transport = if protocol == TCP { Transport::Tcp } else { Transport::Udp };
        let is_in_map = |port: &&PortForward| {
            Family::of(port.from.ip()) == family && port.only.is_none_or(|only| only == transport)
        };
        let ports: Vec<_> = ports.iter().filter(is_in_map).copied().collect();
        ports.chunks(500).map(of_chunk).collect()
    }

    fn rule(&self, chain: &str, expressions: Vec<Expressions>) -> Message {
        let attributes = vec![
            RuleAttribute::Table(self.name.to_owned()),
            RuleAttribute::Chain(chain.to_owned()),
            RuleAttribute::Expressions(expressions.into_iter().map(Into::into).collect()),
        ];
        message(NfTablesMessage::NewRule(RuleMessage { attributes }), NLM_F_CREATE | NLM_F_APPEND)
    }

    /// Drops packets from other interfaces to loopback addresses. The kernel would let them pass, because ports are
    /// forwarded from or to such addresses (CVE-2020-8558).
    fn guard(&self) -> Vec<Expressions> {
        let is_foreign = if self.networks.is_empty() {
            compare(Operator::NotEqual, interface("lo"))
        } else {
            equals(interface(self.name))
        };
        let from_others = [meta(MetaKey::Iifname), is_foreign];
        IPV4.rule(from_others.into_iter().chain(is_loopback(IPV4.destination)).chain([verdict(DROP)]))
    }

    /// Drops connections that a neighbour opens to the bridge by a route of its own. Forwarding is on, so they would reach
    /// ports that no job has published.
    fn shield(&self) -> Vec<Expressions> {
        let from_outside = [meta(MetaKey::Iifname), compare(Operator::NotEqual, interface(self.name))];
        let to_bridge = [meta(MetaKey::Oifname), equals(interface(self.name))];
        from_outside.into_iter().chain(to_bridge).chain(drop_uninvited()).collect()
    }

    /// Rules that give packets the host's address, where answers could not come back otherwise.
    fn masquerade(&self, network: IpNet) -> Vec<Vec<Expressions>> {
        let family = Family::of(network.addr());
        let within = |offset| {
            let address = payload(NETWORK_HEADER, offset, family.address_length);
            vec![address, mask(octets(network.netmask())), equals(octets(network.network()))]
        };
        let leaves_by_bridge = |operator| vec![meta(MetaKey::Oifname), compare(operator, interface(self.name))];
        let rule = |parts: &[Vec<Expressions>]| family.rule(parts.concat().into_iter().chain([other("masq", &[])]));
        let translated = connection_bits(CT_STATUS, DESTINATION_TRANSLATED, Operator::NotEqual).into();
        let mut rules = vec![
            // From an allocation to the outside.
            rule(&[within(family.source), leaves_by_bridge(Operator::NotEqual)]),
            // From an allocation to a port of the host that leads to one on the same bridge.
            rule(&[within(family.source), within(family.destination), translated]),
        ];
        if *family == IPV4 {
            rules.push(rule(&[is_loopback(family.source).into(), leaves_by_bridge(Operator::Equal)]));
        }
        rules
    }
}

/// A number that changes with each change to any table, also by `iptables` unless that is the legacy version.
pub(crate) fn generation() -> Option<u32> {
    let question = message(NfTablesMessage::GetGen(GenMessage { attributes: Vec::new() }), 0).0;
    let mut found = None;
    let listed = Netlink::netfilter().ok()?.list(question, |answer| {
        if let NetfilterMessageInner::NfTables(NfTablesMessage::NewGen(answer)) = answer.inner {
            found = answer
                .attributes
                .iter()
                .find_map(|attribute| if let GenAttribute::Id(id) = attribute { Some(*id) } else { None });
        }
    });
    listed.ok().and(found)
}

/// `meta l4proto PROTOCOL dnat ip to ADDRESS . PROTOCOL dport map @MAP`.
fn forward(family: &Family, map: &str, protocol: u8, address: Vec<Expressions>) -> Vec<Expressions> {
    const DNAT: u32 = 1;
    const DESTINATION_PORT: u32 = 2;
    family.rule([meta(MetaKey::L4Proto), equals(vec![protocol])].into_iter().chain(address).chain([
        payload_to(Register::from(family.port_register), TRANSPORT_HEADER, DESTINATION_PORT, 2),
        Expressions::Lookup(vec![
            Lookup::Set(map.to_owned()),
            Lookup::SourceRegister(Register::Reg1),
            Lookup::DestinationRegister(Register::Reg1),
        ]),
        other("nat", &[(1, DNAT), (2, family.number.into()), (3, 1), (5, family.port_register)]),
    ]))
}

/// Drops a packet unless it belongs to an accepted connection, or was sent to a forwarded port.
fn drop_uninvited() -> impl Iterator<Item = Expressions> {
    let is_unasked = connection_bits(CT_STATE, ESTABLISHED | RELATED, Operator::Equal);
    let is_direct = connection_bits(CT_STATUS, DESTINATION_TRANSLATED, Operator::Equal);
    is_unasked.into_iter().chain(is_direct).chain([verdict(DROP)])
}

/// `ct KEY & BITS OPERATOR 0`.
fn connection_bits(key: u32, bits: u32, operator: Operator) -> [Expressions; 3] {
    [other("ct", &[(1, 1), (2, key)]), mask(bits.to_ne_bytes().into()), compare(operator, vec![0; 4])]
}

/// Whether the IPv4 address at `offset` of the header is in 127.0.0.0/8.
fn is_loopback(offset: u32) -> [Expressions; 2] {
    [payload(NETWORK_HEADER, offset, 1), equals(vec![127])]
}

fn load(register: Register, value: Vec<u8>) -> Expressions {
    Expressions::Immediate(vec![Immediate::DestinationRegister(register), Immediate::Data(DataAttribute::Value(value))])
}

fn verdict(code: u32) -> Expressions {
    let verdict = DataAttribute::Verdict(vec![VerdictAttribute::Code(Verdict::Other(code))]);
    Expressions::Immediate(vec![Immediate::DestinationRegister(Register::Verdict), Immediate::Data(verdict)])
}

/// The name of an interface as packet filters compare it.
fn interface(name: &str) -> Vec<u8> {
    let mut name = name.as_bytes().to_vec();
    name.resize(16, 0);
    name
}

fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().into(),
        IpAddr::V6(address) => address.octets().into(),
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
    // Kernels before 6.10 do not acknowledge the end of a batch.
    let last_change = messages.len();
    netlink.batch([begin].into_iter().chain(messages).chain([end]).collect(), last_change)
}

fn meta(key: MetaKey) -> Expressions {
    Expressions::Meta(vec![Meta::Key(key), Meta::DestinationRegister(Register::Reg1)])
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
fn mask(bits: Vec<u8>) -> Expressions {
    let length = bits.len();
    Expressions::Bitwise(vec![
        Bitwise::SourceRegister(Register::Reg1),
        Bitwise::DestinationRegister(Register::Reg1),
        Bitwise::Length(u32::try_from(length).unwrap_or(0)),
        Bitwise::Mask(DataAttribute::Value(bits)),
        Bitwise::Xor(DataAttribute::Value(vec![0; length])),
    ])
}

/// An expression whose attributes are numbers.
fn other(kind: &str, attributes: &[(u16, u32)]) -> Expressions {
    let attributes = attributes.iter().map(|(kind, value)| DefaultNla::new(*kind, value.to_be_bytes().to_vec()));
    Expressions::Other { expression_type: kind.to_owned(), attributes: attributes.collect() }
}
