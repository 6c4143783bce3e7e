//! The names of services and nodes, in the dialects of Consul and of CoreDNS' plugin for Nomad.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// What a name in one of our zones stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    Service(ServiceName),
    Node(String),
    /// An address in hexadecimal digits, as the targets of SRV records have them.
    Address(IpAddr),
    /// The zone itself.
    Zone,
    /// A name that only has others below it.
    Branch,
    /// A name that cannot exist.
    Nothing,
}

/// A service, as a name such as `v2.web.service.consul` describes it. All parts are in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ServiceName {
    pub name: String,
    pub(crate) tag: Option<String>,
    pub(crate) namespace: Option<String>,
    pub(crate) datacenter: Option<String>,
}

impl ServiceName {
    /// The service that a host name stands for, if any.
    pub fn of_host(host: &str) -> Option<Self> {
        let labels: Vec<_> = host.trim_end_matches('.').split('.').map(str::to_ascii_lowercase).collect();
        if let Subject::Service(service) = parse(&labels)? { Some(service) } else { None }
    }
}

/// Reads a name, whose labels are in lower case. `None` if it is not in our zones.
pub(crate) fn parse(labels: &[String]) -> Option<Subject> {
    let (zone, rest) = labels.split_last()?;
    let found = match zone.as_str() {
        "consul" | "nomad" if rest.is_empty() => Some(Subject::Zone),
        "consul" => in_consul(rest).or_else(|| is_end_of_place(rest).then_some(Subject::Branch)),
        "nomad" => in_nomad(rest),
        _ => return None,
    };
    Some(found.unwrap_or(Subject::Nothing))
}

/// Whether names can end with these labels: `dc1`, `dc1.dc`, `ns.dc1.dc`. Resolvers that ask label by label give up at a
/// name that does not exist (RFC 8020).
fn is_end_of_place(labels: &[String]) -> bool {
    let has_pairs = |pairs: &[String]| pairs.len() != 1 && place(pairs).is_some();
    place(labels).is_some()
        || matches!(labels, [kind, pairs @ ..] if (kind == "dc" || kind == "ns") && has_pairs(pairs))
}

/// Whether the label is the protocol in `_web._tcp.service`.
fn is_protocol(label: &str) -> bool {
    label == "_tcp" || label == "_udp"
}

/// `web.service`, `v2.web.service.dc1`, `_web._tcp.service`, `web.service.NAMESPACE.ns.dc1.dc`, `n1.node`, `0a000001.addr`.
fn in_consul(labels: &[String]) -> Option<Subject> {
    let kinds = ["service", "node", "addr"];
    // The last one: a service can be called `service`.
    let (at, place) = (0..labels.len()).rev().find_map(|at| {
        let is_kind = kinds.contains(&labels.get(at)?.as_str());
        is_kind.then(|| Some((at, place(labels.get(at + 1..)?)?)))?
    })?;
    let before = labels.get(..at)?;
    let kind = labels.get(at)?;
    match kind.as_str() {
        _ if before.is_empty() || matches!(before, [label] if is_protocol(label)) => Some(Subject::Branch),
        "node" => Some(Subject::Node(before.join("."))),
        "addr" => before.first().and_then(|hex| address(hex)).map(Subject::Address),
        _ => service(before, place).map(Subject::Service),
    }
}

/// Namespace and datacenter after the kind of a name.
fn place(labels: &[String]) -> Option<ServiceName> {
    let mut place = ServiceName::default();
    if let [datacenter] = labels {
        place.datacenter = Some(datacenter.clone());
        return Some(place);
    }
    for pair in labels.chunks(2) {
        match pair {
            [value, kind] if kind == "dc" => place.datacenter = Some(value.clone()),
            [value, kind] if kind == "ns" => place.namespace = Some(value.clone()),
            _ => return None,
        }
    }
    Some(place)
}

fn service(before: &[String], place: ServiceName) -> Option<ServiceName> {
    // RFC 2782: the second label is the protocol, or a tag.
    if let [name, protocol] = before
        && let (Some(name), Some(protocol)) = (name.strip_prefix('_'), protocol.strip_prefix('_'))
    {
        let tag = Some(protocol.to_owned()).filter(|protocol| protocol != "tcp" && protocol != "udp");
        return Some(ServiceName { name: name.to_owned(), tag, ..place });
    }
    let (name, tag) = before.split_last()?;
    let tag = (!tag.is_empty()).then(|| tag.join("."));
    Some(ServiceName { name: name.clone(), tag, ..place })
}

/// `web.service`, `web.NAMESPACE.service`, `v2.web.NAMESPACE.service` and `_web._tcp.service`.
fn in_nomad(labels: &[String]) -> Option<Subject> {
    let name = match labels {
        [kind] if kind == "service" => return Some(Subject::Branch),
        [label, kind] if kind == "service" && is_protocol(label) => return Some(Subject::Branch),
        [name, kind] if kind == "service" => ServiceName { name: name.clone(), ..ServiceName::default() },
        [name, _, kind] if kind == "service" && name.starts_with('_') => service(&labels[..2], ServiceName::default())?,
        [before @ .., namespace, kind] if kind == "service" => {
            service(before, ServiceName { namespace: Some(namespace.clone()), ..ServiceName::default() })?
        }
        _ => return None,
    };
    Some(Subject::Service(name))
}

fn address(hex: &str) -> Option<IpAddr> {
    match hex.len() {
        8 => u32::from_str_radix(hex, 16).ok().map(|bits| Ipv4Addr::from_bits(bits).into()),
        32 => u128::from_str_radix(hex, 16).ok().map(|bits| Ipv6Addr::from_bits(bits).into()),
        _ => None,
    }
}

/// The name of an address as [`Subject::Address`] reads it, in the format of DNS messages.
pub(crate) fn write_address_name(address: IpAddr, out: &mut Vec<u8>) {
    let (bits, digits) = match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 8_u8),
        IpAddr::V6(address) => (address.to_bits(), 32),
    };
    out.push(digits);
    out.extend(
        (0..digits).rev().map(|digit| b"0123456789abcdef"[usize::from((bits >> (4 * digit)).to_le_bytes()[0] & 15)]),
    );
    out.extend(b"\x04addr\x06consul\0");
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::Name;
    use hickory_proto::serialize::binary::BinDecodable as _;

    use super::*;

    fn read(name: &str) -> Option<Subject> {
        parse(&name.split('.').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn services_have_names_in_several_dialects() {
        for (name, expected) in [
            ("web.service.consul", ["web", "", "", ""]),
            ("v2.web.service.consul", ["web", "v2", "", ""]),
            ("a.b.web.service.dc1.consul", ["web", "a.b", "", "dc1"]),
            ("web.service.dc1.dc.consul", ["web", "", "", "dc1"]),
            ("web.service.prod.ns.dc1.dc.consul", ["web", "", "prod", "dc1"]),
            ("_web._tcp.service.consul", ["web", "", "", ""]),
            ("_web._v2.service.dc1.consul", ["web", "v2", "", "dc1"]),
            ("service.service.consul", ["service", "", "", ""]),
            ("web.service.nomad", ["web", "", "", ""]),
            ("_web._tcp.service.nomad", ["web", "", "", ""]),
            ("v2.web.prod.service.nomad", ["web", "v2", "prod", ""]),
            ("web.prod.service.nomad", ["web", "", "prod", ""]),
        ] {
            let Some(Subject::Service(found)) = read(name) else { panic!("{name}") };
            let text = |part: &Option<String>| part.clone().unwrap_or_default();
            let found = [found.name.clone(), text(&found.tag), text(&found.namespace), text(&found.datacenter)];
            assert_eq!(found, expected, "{name}");
        }
    }

    #[test]
    fn other_names_are_nodes_addresses_or_nothing() {
        assert_eq!(read("n1.example.node.dc1.consul"), Some(Subject::Node("n1.example".into())));
        assert_eq!(read("0a000007.addr.dc1.consul"), Some(Subject::Address([10, 0, 0, 7].into())));
        for address in ["10.0.0.7", "fd00::7"] {
            let address: IpAddr = address.parse().unwrap();
            let mut encoded = Vec::new();
            write_address_name(address, &mut encoded);
            let name = Name::from_bytes(&encoded).unwrap().to_ascii();
            assert_eq!(read(name.trim_end_matches('.')), Some(Subject::Address(address)));
        }
        assert_eq!(read("consul"), Some(Subject::Zone));
        for branch in ["dc1", "service", "service.dc1", "_tcp.service", "dc1.dc", "ns.dc1.dc", "node.prod.ns.dc1.dc"] {
            assert_eq!(read(&format!("{branch}.consul")), Some(Subject::Branch), "{branch}");
        }
        assert_eq!(read("service.nomad"), Some(Subject::Branch));
        for nothing in ["x.y.consul", "x.addr.consul", "a.b.nomad"] {
            assert_eq!(read(nothing), Some(Subject::Nothing), "{nothing}");
        }
        assert_eq!(read("example.org"), None);
    }
}
