//! Encodes responses.
//!
//! Records of addresses and services are written as bytes that point to the name in the question. Building a `Record` for
//! each, whose name the encoder then looks up to compress it, takes several times as long.

use std::collections::HashSet;
use std::net::IpAddr;

use hickory_proto::ProtoError;
use hickory_proto::op::{Header, HeaderCounts, Message, Metadata, ResponseCode};
use hickory_proto::rr::rdata::{CNAME, PTR, SOA, SRV};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use hickory_proto::serialize::binary::{BinEncodable as _, BinEncoder};

use super::answer::{Answer, Data, Host};
use super::names::write_address_name;

/// UDP payload that we announce and send at most: it fits one packet on all usual networks.
const UDP_PAYLOAD: u16 = 1232;
/// Maximum size of a UDP response for clients without EDNS.
const CLASSIC_PAYLOAD: u16 = 512;

/// Addresses change with each deployment, so no answer may be cached.
const TTL: u32 = 0;

/// The two highest bits mark a pointer to a name earlier in the message; the other bits are its offset.
const POINTER: u16 = 0xc000;
/// The name in the question, which follows the header.
const ASKED_NAME: [u8; 2] = (POINTER | 12).to_be_bytes();
const CLASS_IN: u16 = 1;
const PRIORITY: u16 = 1;

/// The record that announces EDNS: an empty name, type 41, the payload, and no flags or options.
const EDNS: [u8; 11] = [0, 0, 41, UDP_PAYLOAD.to_be_bytes()[0], UDP_PAYLOAD.to_be_bytes()[1], 0, 0, 0, 0, 0, 0];

/// The response to a request, with as many records as the client accepts: a client that cannot retry over TCP uses the
/// truncated answer.
pub(crate) fn respond(request: &Message, answer: &Answer, by_udp: bool) -> Option<Vec<u8>> {
    let query = request.queries.first()?;
    let limit = match &request.edns {
        _ if !by_udp => u16::MAX,
        Some(asked) => asked.max_payload().clamp(CLASSIC_PAYLOAD, UDP_PAYLOAD),
        None => CLASSIC_PAYLOAD,
    };
    let edns = request.edns.as_ref().map_or(&[][..], |_| &EDNS);
    let mut bytes = Vec::with_capacity(UDP_PAYLOAD.into());
    let mut encoder = BinEncoder::new(&mut bytes);
    let header = encoder.place::<Header>().ok()?;
    query.emit(&mut encoder).ok()?;
    let limit = usize::from(limit) - edns.len();
    let mut writer = RecordWriter { encoder, limit, record: Vec::with_capacity(128), targets: Vec::new() };

    let answers = writer.section(&answer.records, |writer, data| writer.write(query.name(), data));
    let is_truncated = usize::from(answers) < answer.records.len();
    let zone = answer.records.is_empty().then(|| authority(&query.name().trim_to(1)));
    let authorities = writer.section(zone, |writer, record| record.emit(&mut writer.encoder));
    // Clients can ask for addresses that do not fit, so these do not count as truncation (RFC 2181, section 9).
    let mut targets = std::mem::take(&mut writer.targets);
    let mut seen = HashSet::new();
    targets.retain(|(address, _)| !is_truncated && seen.insert(*address));
    let additionals = writer.section(targets, |writer, (address, offset)| writer.write_target(address, offset));
    writer.encoder.emit_vec(edns).ok()?;

    let mut metadata = Metadata::response_from_request(&request.metadata);
    (metadata.recursion_available, metadata.authoritative, metadata.truncation) = (true, true, is_truncated);
    metadata.response_code = if answer.exists { ResponseCode::NoError } else { ResponseCode::NXDomain };
    let additionals = additionals + u16::from(!edns.is_empty());
    let counts = HeaderCounts { queries: 1, answers, authorities, additionals };
    header.replace(&mut writer.encoder, Header { metadata, counts }).ok()?;
    Some(bytes)
}

struct RecordWriter<'a> {
    encoder: BinEncoder<'a>,
    /// Length that the message may have after the last record.
    limit: usize,
    /// The record that is being written.
    record: Vec<u8>,
    /// The targets of service records, each with the offset of its name.
    targets: Vec<(IpAddr, usize)>,
}

impl RecordWriter<'_> {
    /// Writes records until one does not fit. Returns how many do.
    fn section<T>(
        &mut self,
        records: impl IntoIterator<Item = T>,
        write: impl Fn(&mut Self, T) -> Result<(), ProtoError>,
    ) -> u16 {
        let mut count = 0;
        for record in records {
            let before = self.encoder.offset();
            if write(self, record).is_err() || self.encoder.offset() > self.limit {
                self.encoder.set_offset(before);
                self.encoder.trim();
                break;
            }
            count += 1;
        }
        count
    }

    fn write(&mut self, name: &Name, data: &Data) -> Result<(), ProtoError> {
        let of_name = |data| Record::from_rdata(name.clone(), TTL, data);
        self.record.clear();
        self.record.extend(ASKED_NAME);
        match data {
            Data::Address(address) => self.finish_address(*address),
            Data::Service { weight, port, target: Host::Address(address) } => self.finish(RecordType::SRV, |writer| {
                writer.record.extend([PRIORITY, *weight, *port].map(u16::to_be_bytes).as_flattened());
                writer.targets.push((*address, writer.encoder.offset() + writer.record.len()));
                write_address_name(*address, &mut writer.record);
            }),
            Data::Service { weight, port, target: Host::Name(target) } => {
                of_name(RData::SRV(SRV::new(PRIORITY, *weight, *port, (**target).clone()))).emit(&mut self.encoder)
            }
            Data::Alias(alias) => of_name(RData::CNAME(CNAME((**alias).clone()))).emit(&mut self.encoder),
            Data::Pointer(host) => of_name(RData::PTR(PTR((**host).clone()))).emit(&mut self.encoder),
            Data::Authority => authority(name).emit(&mut self.encoder),
            Data::Foreign(record) => record.emit(&mut self.encoder),
        }
    }

    /// Writes the address of a target whose name is at `offset`.
    fn write_target(&mut self, address: IpAddr, offset: usize) -> Result<(), ProtoError> {
        self.record.clear();
        match u16::try_from(offset) {
            Ok(offset) if offset & POINTER == 0 => self.record.extend((POINTER | offset).to_be_bytes()),
            Ok(_) | Err(_) => write_address_name(address, &mut self.record),
        }
        self.finish_address(address)
    }

    fn finish_address(&mut self, address: IpAddr) -> Result<(), ProtoError> {
        match address {
            IpAddr::V4(address) => self.finish(RecordType::A, |writer| writer.record.extend(address.octets())),
            IpAddr::V6(address) => self.finish(RecordType::AAAA, |writer| writer.record.extend(address.octets())),
        }
    }

    /// Completes the record, which has its name already.
    fn finish(&mut self, kind: RecordType, write_data: impl FnOnce(&mut Self)) -> Result<(), ProtoError> {
        self.record.extend([u16::from(kind), CLASS_IN].map(u16::to_be_bytes).as_flattened());
        self.record.extend(TTL.to_be_bytes());
        self.record.extend([0, 0]);
        let data = self.record.len();
        write_data(self);
        let length = u16::try_from(self.record.len() - data).unwrap_or(u16::MAX);
        self.record[data - 2..data].copy_from_slice(&length.to_be_bytes());
        self.encoder.emit_vec(&self.record)
    }
}

/// The start-of-authority record of a zone. Its minimum is 0, so that a name that does not exist yet is asked for again.
fn authority(zone: &Name) -> Record {
    let of_zone = |label: &str| zone.prepend_label(label).unwrap_or_else(|_| zone.clone());
    let authority = SOA::new(of_zone("ns"), of_zone("hostmaster"), 1, 3600, 600, 86_400, 0);
    Record::from_rdata(zone.clone(), TTL, RData::SOA(authority))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use hickory_proto::op::{Edns, Query};

    use super::*;

    const BY_UDP: bool = true;

    /// The length of the response, and the response as the library reads it.
    fn response(answer: &Answer, payload: Option<u16>, by_udp: bool) -> (usize, Message) {
        let mut request = Message::query();
        request.add_query(Query::query(Name::from_ascii("Web.service.consul.").unwrap(), RecordType::ANY));
        request.edns = payload.map(|payload| Edns::new().set_max_payload(payload).clone());
        let bytes = respond(&request, answer, by_udp).unwrap();
        let response = Message::from_vec(&bytes).unwrap();
        assert_eq!((response.metadata.id, &response.queries), (request.metadata.id, &request.queries));
        assert_eq!(response.edns.as_ref().map(Edns::max_payload), payload.map(|_| UDP_PAYLOAD));
        (bytes.len(), response)
    }

    fn texts(records: &[Record]) -> Vec<String> {
        records.iter().map(|record| format!("{} {} {}", record.name.to_ascii(), record.ttl, record.data)).collect()
    }

    fn service(address: IpAddr) -> Data {
        Data::Service { weight: 3, port: 80, target: Host::Address(address) }
    }

    fn many(count: u32, record: fn(IpAddr) -> Data) -> Answer {
        Answer { exists: true, records: (0..count).map(|bits| record(Ipv4Addr::from_bits(bits).into())).collect() }
    }

    #[test]
    fn records_have_the_asked_name_and_targets_their_addresses() {
        let v4 = "10.0.0.7".parse().unwrap();
        let v6 = "fd00::8".parse().unwrap();
        let host = || Box::new(Name::from_ascii("db.example.").unwrap());
        let named = Data::Service { weight: 1, port: 5, target: Host::Name(host()) };
        let records = vec![
            Data::Address(v4),
            Data::Address(v6),
            service(v4),
            named,
            service(v6),
            service(v4),
            Data::Alias(host()),
        ];
        let (_, response) = response(&Answer { exists: true, records }, Some(4096), BY_UDP);
        let of_v4 = "0a000007.addr.consul.";
        let of_v6 = "fd000000000000000000000000000008.addr.consul.";
        let to_v4 = format!("1 3 80 {of_v4}");
        let to_v6 = format!("1 3 80 {of_v6}");
        let expected = ["10.0.0.7", "fd00::8", &to_v4, "1 1 5 db.example.", &to_v6, &to_v4, "db.example."];
        assert_eq!(texts(&response.answers), expected.map(|data| format!("Web.service.consul. 0 {data}")));
        assert_eq!(texts(&response.additionals), [format!("{of_v4} 0 10.0.0.7"), format!("{of_v6} 0 fd00::8")]);
        assert!(response.metadata.authoritative && !response.metadata.truncation);
    }

    #[test]
    fn an_answer_that_is_too_long_is_shortened_and_says_so() {
        for (payload, by_udp, limit) in [(None, BY_UDP, 512), (Some(4096), BY_UDP, 1232), (Some(512), !BY_UDP, 65_535)]
        {
            let (length, response) = response(&many(5000, Data::Address), payload, by_udp);
            assert!(response.metadata.truncation && (limit - 15..=limit).contains(&length), "{length}");
        }
    }

    #[test]
    fn addresses_of_targets_that_do_not_fit_are_left_out() {
        let (_, response) = response(&many(10, service), None, BY_UDP);
        assert_eq!((response.metadata.truncation, response.answers.len(), response.additionals.len()), (false, 10, 4));
    }

    #[test]
    fn targets_beyond_the_reach_of_pointers_have_their_addresses() {
        let (_, response) = response(&many(600, service), None, !BY_UDP);
        assert_eq!(texts(&response.additionals).last().unwrap(), "00000257.addr.consul. 0 0.0.2.87");
    }

    #[test]
    fn a_name_that_does_not_exist_must_not_be_remembered() {
        let (_, response) = response(&Answer::default(), None, BY_UDP);
        assert_eq!(response.metadata.response_code, ResponseCode::NXDomain);
        let RData::SOA(authority) = &response.authorities[0].data else { panic!("{response:?}") };
        assert_eq!((response.authorities[0].name.to_ascii().as_str(), authority.minimum), ("consul.", 0));
    }
}
