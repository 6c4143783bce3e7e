//! Connections that the kernel tracks, to translate their addresses.

use std::io;
use std::net::IpAddr;

use netlink_packet_netfilter::conntrack::{ConntrackAttribute, ConntrackMessage, IPTuple, Tuple};
use netlink_packet_netfilter::{NetfilterHeader, NetfilterMessage, NetfilterMessageInner, NetfilterProtoFamily};

use crate::netlink::Netlink;

/// Ends the translation of connections to an address. Otherwise packets of a client follow it for as long as they come.
pub(crate) fn forget(address: IpAddr) -> io::Result<()> {
    let family = if address.is_ipv4() { NetfilterProtoFamily::IPv4 } else { NetfilterProtoFamily::IPv6 };
    let message = |inner| NetfilterMessage::new(NetfilterHeader::new(family, 0, 0), inner);
    let mut netlink = Netlink::netfilter()?;
    let mut found = Vec::new();
    netlink.list(message(ConntrackMessage::Get(Vec::new())), |answer| {
        let NetfilterMessageInner::Conntrack(ConntrackMessage::New(attributes)) = answer.inner else { return };
        let answers_from = |attribute: &ConntrackAttribute| match attribute {
            ConntrackAttribute::CtaTupleReply(reply) => reply.iter().any(|part| match part {
                Tuple::Ip(parts) => parts.contains(&IPTuple::SourceAddress(address)),
                _ => false,
            }),
            _ => false,
        };
        if attributes.iter().any(answers_from) {
            let named = attributes.into_iter().find(|it| matches!(it, ConntrackAttribute::CtaTupleOrig(_)));
            found.extend(named);
        }
    })?;
    for connection in found {
        // It may have ended by itself.
        drop(netlink.request(message(ConntrackMessage::Delete(vec![connection])), 0));
    }
    Ok(())
}
