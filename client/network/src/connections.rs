//! Connections that the kernel tracks, to translate their addresses.
//!
//! The first packet of a flow decides its translation. A UDP flow has no end, so it keeps that for as long as packets come.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::sync::Arc;

use netlink_packet_core::{DefaultNla, Emitable, NLA_F_NESTED};
use netlink_packet_netfilter::conntrack::{ConntrackAttribute, ConntrackMessage, IPTuple, ProtoTuple, Protocol, Tuple};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};
use parking_lot::Mutex;

use crate::netlink::Netlink;
use crate::{EVERYWHERE, FURTHER, PortForward};

/// Ends the translation of connections to an address.
pub(crate) fn forget(address: IpAddr) -> io::Result<()> {
    delete(address, ConntrackMessage::Get(Vec::new()), |_, reply| has_address(reply, &IPTuple::SourceAddress(address)))
}

/// Deletes stale conntrack entries of UDP flows to forwarded ports, such as flows that began before their rule existed.
fn forget_stale(ports: &[PortForward]) -> io::Result<()> {
    let is_stale = |original: &[Tuple], reply: &[Tuple]| {
        let leads_elsewhere = |port: &PortForward| {
            is_udp_to(original, port.from) && !has_address(reply, &IPTuple::SourceAddress(port.to.ip()))
        };
        ports.iter().any(leads_elsewhere)
    };
    let families = [true, false].map(|is_ipv4| ports.iter().find(|port| port.from.is_ipv4() == is_ipv4));
    families.into_iter().flatten().try_for_each(|port| delete(port.from.ip(), list_udp(), is_stale))
}

/// Runs [`forget_stale`] on a thread: the kernel walks its whole table, which takes longer than the rest of a network's set-up.
#[derive(Debug, Default)]
pub(crate) struct FlowSweeper {
    /// Ports for the thread's next round; `None` while there is no thread.
    waiting: Arc<Mutex<Option<Vec<PortForward>>>>,
}

impl FlowSweeper {
    /// Failures are ignored, because new flows work in any case.
    pub(crate) fn sweep(&self, ports: Vec<PortForward>) {
        let mut waiting = self.waiting.lock();
        if let Some(next) = &mut *waiting {
            next.extend(ports);
        } else if !ports.is_empty() {
            let shared = Arc::clone(&self.waiting);
            let run = move || {
                while let Some(ports) = next_round(&shared) {
                    drop(forget_stale(&ports));
                }
            };
            *waiting = std::thread::Builder::new().name("udp-flows".into()).spawn(run).is_ok().then_some(ports);
        }
    }
}

fn next_round(waiting: &Mutex<Option<Vec<PortForward>>>) -> Option<Vec<PortForward>> {
    let mut waiting = waiting.lock();
    let ports = waiting.take().filter(|ports| !ports.is_empty())?;
    *waiting = Some(Vec::new());
    Some(ports)
}

/// Asks for the UDP flows alone: the whole list is long on a busy node. Kernels before 5.8 ignore the filter.
fn list_udp() -> ConntrackMessage {
    const GET: u8 = 1;
    const CTA_TUPLE_ORIG: u16 = 1;
    const CTA_FILTER: u16 = 25;
    const CTA_FILTER_ORIG_FLAGS: u16 = 1;
    const BY_PROTOCOL: u32 = 1 << 3;
    let nested = |kind: u16, inner: &dyn Emitable| {
        let mut bytes = vec![0; inner.buffer_len()];
        inner.emit(&mut bytes);
        DefaultNla::new(kind | NLA_F_NESTED, bytes)
    };
    let attributes = vec![
        nested(CTA_TUPLE_ORIG, &Tuple::Proto(vec![ProtoTuple::Protocol(Protocol::Udp)])),
        nested(CTA_FILTER, &DefaultNla::new(CTA_FILTER_ORIG_FLAGS, BY_PROTOCOL.to_ne_bytes().into())),
    ];
    // `ConntrackMessage::Get` would clear the flag for nesting, without which the kernel refuses the filter.
    ConntrackMessage::Other { message_type: GET, attributes }
}

fn has_address(tuple: &[Tuple], address: &IPTuple) -> bool {
    tuple.iter().any(|part| matches!(part, Tuple::Ip(parts) if parts.contains(address)))
}

fn is_udp_to(tuple: &[Tuple], to: SocketAddr) -> bool {
    let wanted = [ProtoTuple::Protocol(Protocol::Udp), ProtoTuple::DestinationPort(to.port())];
    let has_port = |part: &Tuple| matches!(part, Tuple::Proto(parts) if wanted.iter().all(|wanted_part| parts.contains(wanted_part)));
    let is_stand_in = [FURTHER, EVERYWHERE, crate::EVERYWHERE_IPV6].contains(&to.ip());
    let is_meant = |address: IpAddr| address == to.ip() || is_stand_in && UdpSocket::bind((address, 0)).is_ok();
    let is_destination = |part: &IPTuple| matches!(part, IPTuple::DestinationAddress(address) if is_meant(*address));
    tuple.iter().any(has_port)
        && tuple.iter().any(|part| matches!(part, Tuple::Ip(parts) if parts.iter().any(is_destination)))
}

/// Deletes connections in the address family of `like`, chosen by their original and reply directions.
fn delete(like: IpAddr, listing: ConntrackMessage, is_chosen: impl Fn(&[Tuple], &[Tuple]) -> bool) -> io::Result<()> {
    let family = if like.is_ipv4() { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
    let message = |inner| NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), inner);
    let mut netlink = Netlink::netfilter()?;
    let mut found = Vec::new();
    netlink.list(message(listing), |answer| {
        let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) = answer.inner else { return };
        let mut original = Vec::new();
        let mut reply = Vec::new();
        for attribute in attributes {
            match attribute {
                ConntrackAttribute::CtaTupleOrig(tuple) => original = tuple,
                ConntrackAttribute::CtaTupleReply(tuple) => reply = tuple,
                _ => {}
            }
        }
        if is_chosen(&original, &reply) {
            found.push(ConntrackAttribute::CtaTupleOrig(original));
        }
    })?;
    for connection in found {
        // The connection may have ended by itself.
        drop(netlink.request(message(ConntrackMessage::Delete(vec![connection])), 0));
    }
    Ok(())
}
