//! The user at the other end of a TCP connection within this machine, as the kernel names it (`sock_diag(7)`).

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, socket};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_LISTEN: u8 = 10;
/// Size of `struct nlmsghdr`, and of that with a `struct inet_diag_req_v2`.
const HEADER_BYTES: usize = 16;
const REQUEST_BYTES: u32 = 72;
/// Offsets in `struct inet_diag_msg`.
const STATE: usize = HEADER_BYTES + 1;
const UID: usize = HEADER_BYTES + 64;
const INODE: usize = HEADER_BYTES + 68;

/// The owner of the socket at `peer` that is connected to `local`. `None` if that is on another machine or in another
/// network namespace, or if its process has closed it.
pub fn of_connection(local: SocketAddr, peer: SocketAddr) -> io::Result<Option<u32>> {
    let kernel =
        socket(AddressFamily::Netlink, SockType::Datagram, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkSockDiag)?;
    send(kernel.as_raw_fd(), &request(peer, local), MsgFlags::empty())?;
    let mut reply = [0; 1024];
    // The kernel has answered by the time that `send` returns.
    let length = recv(kernel.as_raw_fd(), &mut reply, MsgFlags::MSG_DONTWAIT)?;
    Ok(owner(&reply[..length]))
}

/// Asks for the one socket with these two ends.
fn request(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let family = if source.ip().to_canonical().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let byte = |number: libc::c_int| u8::try_from(number).unwrap_or_default();
    let mut message = Vec::new();
    message.extend(REQUEST_BYTES.to_ne_bytes());
    message.extend(SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    message.extend(u16::from(byte(libc::NLM_F_REQUEST)).to_ne_bytes());
    // Sequence number and port ID.
    message.extend([0; 8]);
    message.extend([byte(family), byte(libc::IPPROTO_TCP), 0, 0]);
    // All states.
    message.extend([0xff; 4]);
    message.extend(source.port().to_be_bytes());
    message.extend(destination.port().to_be_bytes());
    for end in [source, destination] {
        match end.ip().to_canonical() {
            IpAddr::V4(ip) => message.extend(ip.octets().into_iter().chain([0; 12])),
            IpAddr::V6(ip) => message.extend(ip.octets()),
        }
    }
    // Any interface, and no cookie.
    message.extend([0; 4]);
    message.extend([0xff; 8]);
    message
}

fn owner(reply: &[u8]) -> Option<u32> {
    let number = |at: usize| Some(u32::from_ne_bytes(*reply.get(at..)?.first_chunk()?));
    let kind = u16::from_ne_bytes(*reply.get(4..)?.first_chunk()?);
    // Without such a connection the kernel describes a listener on the peer's port. A closed socket has no inode, and
    // is shown as root's.
    if kind != SOCK_DIAG_BY_FAMILY || *reply.get(STATE)? == TCP_LISTEN || number(INODE)? == 0 {
        return None;
    }
    number(UID)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn an_open_connection_has_an_owner_and_a_closed_one_has_none() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let local = listener.local_addr().unwrap();
        let caller = TcpStream::connect(local).unwrap();
        let (_accepted, peer) = listener.accept().unwrap();
        assert_eq!(of_connection(local, peer).unwrap(), Some(nix::unistd::geteuid().as_raw()));
        drop(caller);
        assert_eq!(of_connection(local, peer).unwrap(), None);
    }

    #[test]
    fn a_caller_on_another_machine_does_not_pass_for_the_owner_of_a_listener_on_its_port() {
        let listener = TcpListener::bind("0.0.0.0:0").unwrap();
        let peer = SocketAddr::from(([192, 0, 2, 77], listener.local_addr().unwrap().port()));
        assert_eq!(of_connection("127.0.0.1:4646".parse().unwrap(), peer).unwrap(), None);
    }
}
