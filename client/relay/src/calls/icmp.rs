//! ICMP in the network of an allocation: answers pings for what runs, and tells callers of a closed UDP port.

use std::io::{self, Read as _};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::Arc;

use orch_proxy::backend::choose;
use orch_proxy::connect::LOST_AFTER;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::task::JoinSet;

use super::caller::Caller;
use super::target::{Target, Targets};
use crate::listener::ACCEPT_DELAY;
use crate::mesh::stream::CallError;
use crate::packets::{ECHO_REPLY, ECHO_REQUEST, PORT_UNREACHABLE, UDP};

/// A ping is a call to this port, at which nothing listens: a refusal shows that the allocation runs and admits the caller.
const PROBED_PORT: u16 = 1;
/// Unanswered pings of one allocation. Further ones are lost.
const MAX_PINGS: usize = 64;

#[derive(Debug, PartialEq, Eq)]
enum Message {
    /// `body` is what follows the checksum.
    Ping { source: Ipv4Addr, destination: Ipv4Addr, body: Vec<u8> },
    /// The kernel's answer to a datagram.
    ClosedPort { caller: SocketAddrV4, callee: SocketAddrV4 },
}

/// Reads a raw socket for ICMP, which has the system calls of one for UDP. Never returns.
pub(crate) async fn serve(caller: Arc<Caller>, socket: UdpSocket) {
    let mut targets = Targets::new(Arc::clone(&caller));
    let mut pings = JoinSet::new();
    loop {
        let Ok(message) = socket.async_io(Interest::READABLE, || receive(&socket)).await else {
            tokio::time::sleep(ACCEPT_DELAY).await;
            continue;
        };
        while pings.try_join_next().is_some() {}
        let own = caller.member.spec().identity.ip;
        match message {
            // The kernel answers for the allocation's own address.
            Some(Message::Ping { source, destination, body })
                if Some(destination) != own && pings.len() < MAX_PINGS =>
            {
                let Some(target) = targets.get(SocketAddrV4::new(destination, PROBED_PORT)) else { continue };
                pings.spawn(async move {
                    if runs(&target).await {
                        target.caller.member.flows.deliver_icmp(destination, source, ECHO_REPLY, &body);
                    }
                });
            }
            Some(Message::ClosedPort { caller: peer, callee }) if Some(*callee.ip()) == own => {
                caller.member.flows.send_refusal(callee.port(), peer);
            }
            Some(Message::Ping { .. } | Message::ClosedPort { .. }) | None => {}
        }
    }
}

/// The buffer is on the stack, so that an idle allocation has none.
fn receive(socket: &UdpSocket) -> io::Result<Option<Message>> {
    let mut packet = [0; 1 << 16];
    let length = (&*SockRef::from(socket)).read(&mut packet)?;
    Ok(Message::parse(&packet[..length]))
}

/// Whether an instance answers. Unlike a call, this wakes nothing and is not counted.
async fn runs(target: &Target) -> bool {
    let Some(route) = target.route().await.filter(|route| route.rule.is_ok()) else { return false };
    let Some(callee) = choose(&route.candidates.backends, &[]).and_then(|backend| route.callees.get(&backend.id))
    else {
        return false;
    };
    let Caller { member, context, .. } = &*target.caller;
    let Ok(_quota) = member.reserve_connection() else { return false };
    match context.mesh.connect(member, callee, LOST_AFTER).await {
        Ok(connection) => {
            connection.abort();
            true
        }
        Err(CallError::Refused(_)) => true,
        Err(CallError::Link(_) | CallError::Denied(_) | CallError::Busy(_)) => false,
    }
}

/// The header of an IPv4 packet, with its payload.
struct Packet<'a> {
    source: Ipv4Addr,
    destination: Ipv4Addr,
    protocol: u8,
    payload: &'a [u8],
}

impl<'a> Packet<'a> {
    fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (header, payload) = bytes.split_at_checked(usize::from(bytes.first()? & 0xf) * 4)?;
        let address = |at: usize| header.get(at..)?.first_chunk::<4>().copied().map(Ipv4Addr::from);
        Some(Self { source: address(12)?, destination: address(16)?, protocol: *header.get(9)?, payload })
    }
}

impl Message {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let Packet { source, destination, payload, .. } = Packet::parse(bytes)?;
        let ([kind, code, _, _], body) = payload.split_first_chunk()?;
        if [*kind, *code] == ECHO_REQUEST {
            return Some(Self::Ping { source, destination, body: body.to_vec() });
        }
        // After four unused bytes, the message quotes the beginning of the datagram.
        let quoted = Packet::parse(body.get(4..)?)?;
        if [*kind, *code] != PORT_UNREACHABLE || quoted.protocol != UDP {
            return None;
        }
        let port = |at: usize| quoted.payload.get(at..)?.first_chunk().copied().map(u16::from_be_bytes);
        let caller = SocketAddrV4::new(quoted.source, port(0)?);
        Some(Self::ClosedPort { caller, callee: SocketAddrV4::new(quoted.destination, port(2)?) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 10.112.0.3 has no port 53, to which 10.112.0.4:40000 has sent.
    const CLOSED_PORT: &[u8] = b"\x45\0\0\0\0\0\0\0\x40\x01\0\0\x0a\x70\0\x03\x0a\x70\0\x04\x03\x03\0\0\0\0\0\0\
        \x45\0\0\0\0\0\0\0\x40\x11\0\0\x0a\x70\0\x04\x0a\x70\0\x03\x9c\x40\0\x35";

    #[test]
    fn a_refusal_names_both_ends_of_its_datagram_unless_it_is_cut() {
        let [caller, callee] = ["10.112.0.4:40000", "10.112.0.3:53"].map(|text| text.parse().unwrap());
        assert_eq!(Message::parse(CLOSED_PORT), Some(Message::ClosedPort { caller, callee }));
        assert!((0..CLOSED_PORT.len()).all(|length| Message::parse(&CLOSED_PORT[..length]).is_none()));
    }
}
