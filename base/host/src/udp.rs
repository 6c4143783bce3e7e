//! UDP sockets that reply from the address that a client has sent to.
//!
//! For a socket on all addresses of a machine, the kernel chooses the source of a reply by the route to the client. Resolvers,
//! connected sockets and NAT gateways drop a reply from another address than they have asked.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd as _;

use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::sockopt::{Ipv4PacketInfo, Ipv6RecvPacketInfo};
use nix::sys::socket::{ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::net::UdpSocket;

/// The socket of a server.
#[derive(Debug)]
pub struct ServerSocket {
    /// Registered for reading only: else each reply that leaves the kernel's buffer wakes a thread that waits for events.
    socket: AsyncFd<std::net::UdpSocket>,
    is_on_all_addresses: bool,
}

/// The sender of a datagram.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Peer {
    pub address: SocketAddr,
    /// The address that it has sent to; `None` if the socket has only one.
    local: Option<IpAddr>,
}

impl ServerSocket {
    /// Takes a bound socket.
    pub fn new(socket: UdpSocket) -> io::Result<Self> {
        let own = socket.local_addr()?.ip();
        match own {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => setsockopt(&socket, Ipv4PacketInfo, &true)?,
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => setsockopt(&socket, Ipv6RecvPacketInfo, &true)?,
            IpAddr::V4(_) | IpAddr::V6(_) => {}
        }
        #[expect(deprecated, reason = "sound for a socket that owns its descriptor; the successor needs `unsafe`")]
        let socket = AsyncFd::with_interest(socket.into_std()?, Interest::READABLE)?;
        Ok(Self { socket, is_on_all_addresses: own.is_unspecified() })
    }

    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.get_ref().local_addr()
    }

    /// Waits for a datagram. Returns its length and its sender.
    pub async fn receive(&self, buffer: &mut [u8]) -> io::Result<(usize, Peer)> {
        if !self.is_on_all_addresses {
            let (length, address) = self.socket.async_io(Interest::READABLE, |socket| socket.recv_from(buffer)).await?;
            return Ok((length, Peer { address, local: None }));
        }
        self.socket.async_io(Interest::READABLE, |_| self.receive_with_destination(buffer)).await
    }

    fn receive_with_destination(&self, buffer: &mut [u8]) -> io::Result<(usize, Peer)> {
        let mut parts = [IoSliceMut::new(buffer)];
        let mut control = nix::cmsg_space!(in6_pktinfo);
        let received =
            recvmsg::<SockaddrStorage>(self.socket.as_raw_fd(), &mut parts, Some(&mut control), MsgFlags::empty())?;
        let local = received.cmsgs()?.find_map(|message| match message {
            ControlMessageOwned::Ipv4PacketInfo(info) => Some(info.ipi_spec_dst.s_addr.to_ne_bytes().into()),
            ControlMessageOwned::Ipv6PacketInfo(info) => Some(info.ipi6_addr.s6_addr.into()),
            _ => None,
        });
        let address = received.address.and_then(|sender| {
            let of_ipv4 = sender.as_sockaddr_in().map(|sender| SocketAddr::from(*sender));
            of_ipv4.or_else(|| sender.as_sockaddr_in6().map(|sender| SocketAddr::from(*sender)))
        });
        let address = address.ok_or_else(|| io::Error::other("a datagram has no sender"))?;
        Ok((received.bytes, Peer { address, local }))
    }

    /// Sends a datagram to the sender of an earlier one. It is lost if the kernel's buffer is full, as in any other queue on its way.
    pub fn reply(&self, datagram: &[u8], peer: Peer) -> io::Result<()> {
        match peer.local.map(|local| self.send_from(local, datagram, peer.address)) {
            Some(Ok(_)) => Ok(()),
            Some(Err(error)) if error.kind() == io::ErrorKind::WouldBlock => Err(error),
            // Also for broadcasts and multicasts: their addresses cannot be a source.
            Some(Err(_)) | None => self.socket.get_ref().send_to(datagram, peer.address).map(drop),
        }
    }

    fn send_from(&self, local: IpAddr, datagram: &[u8], to: SocketAddr) -> io::Result<usize> {
        let parts = [IoSlice::new(datagram)];
        let to = SockaddrStorage::from(to);
        let send = |source: ControlMessage<'_>| {
            sendmsg(self.socket.as_raw_fd(), &parts, &[source], MsgFlags::empty(), Some(&to))
        };
        Ok(match local {
            IpAddr::V4(local) => {
                let ipi_spec_dst = in_addr { s_addr: u32::from_ne_bytes(local.octets()) };
                send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
                    ipi_ifindex: 0,
                    ipi_spec_dst,
                    ipi_addr: in_addr { s_addr: 0 },
                }))
            }
            IpAddr::V6(local) => {
                let ipi6_addr = in6_addr { s6_addr: local.octets() };
                send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo { ipi6_addr, ipi6_ifindex: 0 }))
            }
        }?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reply_comes_from_the_address_that_was_asked() {
        for own in ["0.0.0.0:0", "[::]:0", "127.0.0.2:0"] {
            let server = ServerSocket::new(UdpSocket::bind(own).await.unwrap()).unwrap();
            let asked = SocketAddr::from(([127, 0, 0, 2], server.local_addr().unwrap().port()));
            let client = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            client.send_to(b"ping", asked).await.unwrap();
            let mut buffer = [0; 16];
            let (length, peer) = server.receive(&mut buffer).await.unwrap();
            assert_eq!(&buffer[..length], b"ping");
            server.reply(b"hello", peer).unwrap();
            assert_eq!(client.recv_from(&mut buffer).await.unwrap(), (5, asked), "{own}");
        }
    }
}
