//! The records for a name.

use std::net::IpAddr;

use hickory_proto::op::{Edns, Message, ResponseCode};
use hickory_proto::rr::rdata::{A, AAAA, CNAME, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use orch_catalog::{in_namespace, in_nearest_namespace};
use orch_model::service::{ServiceRegistration, usable};
use rand::seq::SliceRandom;

use super::names::{ServiceName, of_address};

/// UDP payload that we announce and send at most: it fits one packet on all usual networks.
const UDP_PAYLOAD: u16 = 1232;
/// The same for clients without EDNS.
const CLASSIC_PAYLOAD: u16 = 512;

/// Addresses change with each deployment, so no answer may be cached.
const TTL: u32 = 0;

/// Whether a name exists, and its records of the type that was asked for.
#[derive(Debug, Default)]
pub(crate) struct Answer {
    pub(crate) exists: bool,
    pub(crate) records: Vec<Record>,
    /// Addresses of the targets of `records`.
    pub(crate) additional: Vec<Record>,
}

/// The records of a service, in random order.
pub(crate) fn of_service(
    name: &Name,
    kind: RecordType,
    wanted: &ServiceName,
    instances: &[ServiceRegistration],
    own_namespace: &str,
) -> Answer {
    let instances = match &wanted.namespace {
        Some(namespace) => in_namespace(instances, namespace),
        None => in_nearest_namespace(instances, own_namespace),
    };
    let mut found: Vec<_> = usable(instances).filter(|instance| fits(instance, wanted)).collect();
    found.shuffle(&mut rand::rng());
    let mut answer = Answer { exists: !found.is_empty(), ..Answer::default() };
    for instance in found {
        match (kind, instance.address.parse::<IpAddr>()) {
            (RecordType::SRV, address) => {
                let target = match address {
                    Ok(address) => Name::from_ascii(of_address(address)),
                    Err(_) => Name::from_ascii(&instance.address),
                };
                let Ok(target) = target else { continue };
                let service = SRV::new(1, instance.weight, instance.port, target.clone());
                answer.records.push(Record::from_rdata(name.clone(), TTL, RData::SRV(service)));
                if let Ok(address) = address {
                    push_new(&mut answer.additional, of_ip(&target, address));
                }
            }
            (RecordType::A | RecordType::AAAA | RecordType::ANY, Ok(address)) => {
                let record = of_ip(name, address);
                if kind == RecordType::ANY || record.record_type() == kind {
                    push_new(&mut answer.records, record);
                }
            }
            (RecordType::A | RecordType::AAAA | RecordType::ANY | RecordType::CNAME, Err(_)) => {
                // A name can have only one alias.
                if answer.records.is_empty()
                    && let Ok(alias) = Name::from_ascii(&instance.address)
                {
                    answer.records.push(Record::from_rdata(name.clone(), TTL, RData::CNAME(CNAME(alias))));
                }
            }
            _ => {}
        }
    }
    answer
}

fn fits(instance: &ServiceRegistration, wanted: &ServiceName) -> bool {
    let has_tag = |tag: &String| instance.tags.iter().any(|own| own.eq_ignore_ascii_case(tag));
    wanted.tag.as_ref().is_none_or(has_tag)
        && wanted.datacenter.as_ref().is_none_or(|datacenter| instance.datacenter.eq_ignore_ascii_case(datacenter))
}

/// Several instances can have one address.
fn push_new(records: &mut Vec<Record>, record: Record) {
    if !records.contains(&record) {
        records.push(record);
    }
}

fn of_ip(name: &Name, address: IpAddr) -> Record {
    let data = match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    };
    Record::from_rdata(name.clone(), TTL, data)
}

/// The record of a name that stands for one address.
pub(crate) fn of_address_only(name: &Name, kind: RecordType, address: IpAddr) -> Answer {
    let record = of_ip(name, address);
    let is_asked = kind == RecordType::ANY || record.record_type() == kind;
    Answer { exists: true, records: is_asked.then_some(record).into_iter().collect(), additional: Vec::new() }
}

/// The start-of-authority record of a zone. Its minimum is 0, so that a name that does not exist yet is asked for again.
pub(crate) fn authority(zone: &Name) -> Record {
    let of_zone = |label: &str| zone.prepend_label(label).unwrap_or_else(|_| zone.clone());
    let authority = SOA::new(of_zone("ns"), of_zone("hostmaster"), 1, 3600, 600, 86_400, 0);
    Record::from_rdata(zone.clone(), TTL, RData::SOA(authority))
}

/// The response to a request, in at most as many bytes as the client accepts by UDP; any number by TCP.
pub(crate) fn respond(request: &Message, answer: Answer, zone: &Name, by_udp: bool) -> Option<Vec<u8>> {
    let Answer { exists, records, additional } = answer;
    let mut response = Message::response(request.metadata.id, request.metadata.op_code);
    response.metadata.recursion_desired = request.metadata.recursion_desired;
    response.metadata.recursion_available = true;
    response.metadata.authoritative = true;
    response.queries.clone_from(&request.queries);
    if !exists {
        response.metadata.response_code = ResponseCode::NXDomain;
    }
    if records.is_empty() {
        response.add_authority(authority(zone));
    }
    response.answers = records;
    response.additionals = additional;
    let mut limit = CLASSIC_PAYLOAD;
    if let Some(asked) = &request.edns {
        let mut own = Edns::new();
        own.set_max_payload(UDP_PAYLOAD);
        response.set_edns(own);
        limit = asked.max_payload().clamp(CLASSIC_PAYLOAD, UDP_PAYLOAD);
    }
    let bytes = response.to_vec().ok()?;
    if by_udp && bytes.len() > usize::from(limit) { truncated(response, limit) } else { Some(bytes) }
}

/// The response with as many answers as fit: clients that cannot ask again by TCP use those.
fn truncated(mut response: Message, limit: u16) -> Option<Vec<u8>> {
    response.metadata.truncation = true;
    response.additionals.clear();
    let all = std::mem::take(&mut response.answers);
    let mut best = response.to_vec().ok()?;
    let (mut fitting, mut excessive) = (0, all.len());
    while excessive - fitting > 1 {
        let count = usize::midpoint(fitting, excessive);
        response.answers = all.iter().take(count).cloned().collect();
        let bytes = response.to_vec().ok()?;
        if bytes.len() <= usize::from(limit) {
            (fitting, best) = (count, bytes);
        } else {
            excessive = count;
        }
    }
    Some(best)
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::Query;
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

    fn web() -> Name {
        Name::from_ascii("web.service.consul.").unwrap()
    }

    fn ask(kind: RecordType, wanted: &ServiceName, instances: &[ServiceRegistration]) -> Answer {
        of_service(&web(), kind, wanted, instances, "default")
    }

    #[test]
    fn ready_instances_have_addresses_and_service_records_with_a_target_each() {
        let all = [
            instance("10.0.0.7", 80, ServiceStatus::Passing),
            instance("10.0.0.7", 81, ServiceStatus::Passing),
            instance("fd00::8", 80, ServiceStatus::Passing),
            instance("10.0.0.9", 80, ServiceStatus::Critical),
        ];
        let any = ServiceName::default();
        let texts = |records: &[Record]| {
            let mut texts: Vec<_> = records.iter().map(|record| record.data.to_string()).collect();
            texts.sort();
            texts
        };
        assert_eq!(texts(&ask(RecordType::A, &any, &all).records), ["10.0.0.7"]);
        assert_eq!(texts(&ask(RecordType::AAAA, &any, &all).records), ["fd00::8"]);
        let services = ask(RecordType::SRV, &any, &all[..2]);
        let target = "0a000007.addr.consul.";
        assert_eq!(texts(&services.records), [format!("1 1 80 {target}"), format!("1 1 81 {target}")]);
        assert_eq!(texts(&services.additional), ["10.0.0.7"]);
        let text = ask(RecordType::TXT, &any, &all);
        assert!(text.exists && text.records.is_empty(), "the name exists, but has no such record");
        for (tag, datacenter, exists) in [("v2", "dc1", true), ("v3", "dc1", false), ("v2", "dc2", false)] {
            let wanted = ServiceName { tag: Some(tag.into()), datacenter: Some(datacenter.into()), ..any.clone() };
            assert_eq!(ask(RecordType::A, &wanted, &all).exists, exists, "{tag} {datacenter}");
        }
    }

    #[test]
    fn an_answer_that_is_too_long_for_udp_is_shortened_and_says_so() {
        let all: Vec<_> = (0..200).map(|n| instance(&format!("10.0.1.{n}"), 80, ServiceStatus::Passing)).collect();
        let mut request = Message::query();
        request.add_query(Query::query(web(), RecordType::A));
        let zone = Name::from_ascii("consul.").unwrap();
        let mut answer = |edns: Option<u16>, by_udp| {
            request.edns = edns.map(|payload| {
                let mut edns = Edns::new();
                edns.set_max_payload(payload);
                edns
            });
            let found = ask(RecordType::A, &ServiceName::default(), &all);
            let bytes = respond(&request, found, &zone, by_udp).unwrap();
            (bytes.len(), Message::from_vec(&bytes).unwrap())
        };
        for (edns, limit, at_least) in [(None, 512, 20), (Some(4096), 1232, 60)] {
            let (length, response) = answer(edns, true);
            assert!(response.metadata.truncation && length <= limit && response.answers.len() > at_least, "{length}");
        }
        let (_, whole) = answer(None, false);
        assert_eq!((whole.metadata.truncation, whole.answers.len()), (false, 200));
    }

    #[test]
    fn a_name_without_instances_does_not_exist_and_must_not_be_remembered() {
        let mut request = Message::query();
        request.add_query(Query::query(web(), RecordType::A));
        let found = ask(RecordType::A, &ServiceName::default(), &[instance("10.0.0.9", 80, ServiceStatus::Starting)]);
        let response = respond(&request, found, &Name::from_ascii("consul.").unwrap(), true).unwrap();
        let response = Message::from_vec(&response).unwrap();
        assert_eq!(response.metadata.response_code, ResponseCode::NXDomain);
        let RData::SOA(authority) = &response.authorities[0].data else { panic!("{response:?}") };
        assert_eq!(authority.minimum, 0);
    }
}
