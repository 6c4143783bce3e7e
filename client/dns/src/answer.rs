//! The records for a name.

use std::collections::HashSet;
use std::net::IpAddr;

use hickory_proto::rr::{Name, Record, RecordType};
use orch_catalog::in_namespace;
use orch_model::service::{ServiceRegistration, usable};
use rand::seq::SliceRandom;

use super::names::ServiceName;

/// Whether a name exists, and its records of the type that was asked for.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) exists: bool,
    pub(crate) records: Vec<Data>,
}

/// A record of the name that was asked for.
#[derive(Debug, PartialEq)]
pub(crate) enum Data {
    Address(IpAddr),
    Service {
        weight: u16,
        port: u16,
        target: Host,
    },
    Alias(Box<Name>),
    /// The name of an address.
    Pointer(Box<Name>),
    /// The start of authority.
    Authority,
    /// A record of an alias, from another name server.
    Foreign(Box<Record>),
}

/// The address of an instance.
#[derive(Debug, PartialEq)]
pub(crate) enum Host {
    Address(IpAddr),
    Name(Box<Name>),
}

impl Host {
    fn of(instance: &ServiceRegistration) -> Option<Self> {
        Self::parse(&instance.address)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let name = || Some(Self::Name(Box::new(Name::from_ascii(text).ok()?)));
        text.parse().ok().map(Self::Address).or_else(name)
    }
}

impl Answer {
    pub(crate) fn alias(&self) -> Option<&Name> {
        if let Some(Data::Alias(alias)) = self.records.first() { Some(alias) } else { None }
    }
}

impl ServiceName {
    /// The instances of a catalogue that should get requests for this name, in random order. `meant` is the
    /// namespace if the name has none.
    pub fn choose<'a>(&self, instances: &'a [ServiceRegistration], meant: &str) -> Vec<&'a ServiceRegistration> {
        let instances = match &self.namespace {
            Some(namespace) => in_named_namespace(instances, namespace),
            None => in_namespace(instances, meant),
        };
        let mut found: Vec<_> = usable(instances).filter(|instance| fits(instance, self)).collect();
        found.shuffle(&mut rand::rng());
        found
    }
}

/// The records of a service, in random order.
pub(crate) fn service_answer(
    kind: RecordType,
    wanted: &ServiceName,
    instances: &[ServiceRegistration],
    meant_namespace: &str,
) -> Answer {
    let found = wanted.choose(instances, meant_namespace);
    let records = match kind {
        RecordType::SRV => found.iter().copied().filter_map(service).collect(),
        RecordType::A | RecordType::AAAA | RecordType::ANY | RecordType::CNAME => addresses(kind, &found),
        _ => Vec::new(),
    };
    Answer { exists: !found.is_empty(), records }
}

/// Namespaces can have capital letters, which DNS does not distinguish. `name` has none.
fn in_named_namespace<'a>(instances: &'a [ServiceRegistration], name: &str) -> &'a [ServiceRegistration] {
    let alike = || instances.iter().find(|instance| instance.namespace.eq_ignore_ascii_case(name));
    match in_namespace(instances, name) {
        [] => alike().map_or(&[], |instance| in_namespace(instances, &instance.namespace)),
        exact => exact,
    }
}

fn fits(instance: &ServiceRegistration, wanted: &ServiceName) -> bool {
    let has_tag = |tag: &String| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
    wanted.tag.as_ref().is_none_or(has_tag)
        && wanted.datacenter.as_ref().is_none_or(|datacenter| instance.datacenter.eq_ignore_ascii_case(datacenter))
}

fn service(instance: &ServiceRegistration) -> Option<Data> {
    Some(Data::Service { weight: instance.weight, port: instance.port, target: Host::of(instance)? })
}

fn addresses(kind: RecordType, instances: &[&ServiceRegistration]) -> Vec<Data> {
    // Several instances can have one address.
    let mut records = Vec::with_capacity(instances.len());
    let mut seen = HashSet::with_capacity(instances.len());
    for host in instances.iter().copied().filter_map(Host::of) {
        match host {
            Host::Address(address) if is_asked(kind, address) && seen.insert(address) => {
                records.push(Data::Address(address));
            }
            // A name with an alias can have no other record.
            Host::Name(alias) if records.is_empty() => return vec![Data::Alias(alias)],
            Host::Address(_) | Host::Name(_) => {}
        }
    }
    records
}

fn is_asked(kind: RecordType, address: IpAddr) -> bool {
    kind == RecordType::ANY || kind == if address.is_ipv4() { RecordType::A } else { RecordType::AAAA }
}

/// The records of a name that stands for these addresses, in random order.
pub(crate) fn addresses_answer(kind: RecordType, mut addresses: Vec<IpAddr>) -> Answer {
    addresses.shuffle(&mut rand::rng());
    let asked = addresses.iter().copied().filter(|address| is_asked(kind, *address));
    Answer { exists: !addresses.is_empty(), records: asked.map(Data::Address).collect() }
}

/// The record of a name that stands for one address.
pub(crate) fn address_answer(kind: RecordType, address: IpAddr) -> Answer {
    Answer { exists: true, records: is_asked(kind, address).then_some(Data::Address(address)).into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use orch_model::allocation::ServiceStatus;

    use super::*;

    fn instance(address: &str, port: u16, status: ServiceStatus) -> ServiceRegistration {
        ServiceRegistration {
            address: address.into(),
            port,
            status,
            namespace: "default".into(),
            datacenter: "dc1".into(),
            tags: vec!["V2".into()],
            ..ServiceRegistration::default()
        }
    }

    fn ask(kind: RecordType, instances: &[ServiceRegistration]) -> Answer {
        service_answer(kind, &ServiceName::default(), instances, "default")
    }

    #[test]
    fn a_service_record_has_the_weight_of_its_instance() {
        let heavy = ServiceRegistration { weight: 5, ..instance("10.0.0.7", 80, ServiceStatus::Passing) };
        assert!(matches!(ask(RecordType::SRV, &[heavy]).records[..], [Data::Service { weight: 5, .. }]));
    }

    #[test]
    fn ready_instances_have_addresses_and_service_records() {
        let all = [
            instance("10.0.0.7", 80, ServiceStatus::Passing),
            instance("10.0.0.7", 81, ServiceStatus::Passing),
            instance("fd00::8", 80, ServiceStatus::Passing),
            instance("10.0.0.9", 80, ServiceStatus::Critical),
        ];
        let address = |text: &str| text.parse().unwrap();
        assert_eq!(ask(RecordType::A, &all).records, [Data::Address(address("10.0.0.7"))]);
        assert_eq!(ask(RecordType::AAAA, &all).records, [Data::Address(address("fd00::8"))]);
        let services = ask(RecordType::SRV, &all).records;
        assert_eq!(services.len(), 3);
        assert!(services.contains(&Data::Service { weight: 1, port: 81, target: Host::Address(address("10.0.0.7")) }));
        let text = ask(RecordType::TXT, &all);
        assert!(text.exists && text.records.is_empty(), "the name exists, but has no such record");
        assert!(!ask(RecordType::A, &[instance("10.0.0.9", 80, ServiceStatus::Starting)]).exists);
        for (tag, datacenter, exists) in [("v2", "dc1", true), ("v3", "dc1", false), ("v2", "dc2", false)] {
            let wanted =
                ServiceName { tag: Some(tag.into()), datacenter: Some(datacenter.into()), ..Default::default() };
            assert_eq!(service_answer(RecordType::A, &wanted, &all, "default").exists, exists, "{tag} {datacenter}");
        }
    }

    #[test]
    fn a_namespace_with_capital_letters_is_found_unless_there_is_one_without() {
        let all = [("Prod", "10.0.0.1"), ("prod", "10.0.0.2")].map(|(namespace, address)| ServiceRegistration {
            namespace: namespace.into(),
            ..instance(address, 80, ServiceStatus::Passing)
        });
        let wanted = ServiceName { namespace: Some("prod".into()), ..ServiceName::default() };
        for (instances, last) in [(&all[..1], 1), (&all[..], 2)] {
            let found = service_answer(RecordType::A, &wanted, instances, "default");
            assert_eq!(found.records, [Data::Address([10, 0, 0, last].into())]);
        }
    }

    #[test]
    fn an_alias_is_the_only_record_of_its_name() {
        let all =
            ["db.example", "10.0.0.7", "db2.example"].map(|address| instance(address, 80, ServiceStatus::Passing));
        for _ in 0..50 {
            assert_eq!(ask(RecordType::A, &all).records.len(), 1);
        }
        assert_eq!(ask(RecordType::A, &all[..1]).alias().unwrap().to_ascii(), "db.example");
    }
}
