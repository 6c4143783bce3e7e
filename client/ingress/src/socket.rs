//! The ports of the proxy, and how they pass from one process to the next.

use std::net::{Ipv4Addr, SocketAddr, TcpListener as StdListener, UdpSocket as StdUdpSocket};
use std::os::fd::OwnedFd;

use nix::libc::{sock_filter, sock_fprog};
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::AttachReusePortCbpf;

use crate::EntryPoint;

/// Connections that wait to be accepted.
const BACKLOG: i32 = 4096;

/// The socket of an entry point.
pub(crate) enum Socket {
    Tcp(StdListener),
    Udp(StdUdpSocket),
}

impl Socket {
    /// Binds the address of an entry point. With `shares`, another proxy may still listen there, which this one replaces.
    pub(crate) fn bind(entry_point: &EntryPoint, shares: bool) -> std::io::Result<Self> {
        let own = entry_point.address;
        let bound = bind_socket(own, entry_point.is_udp, shares);
        let socket = match bound {
            // All addresses of the machine: those of IPv4 alone where it has no others.
            Err(error)
                if own.ip().is_unspecified() && own.is_ipv6() && error.kind() != std::io::ErrorKind::AddrInUse =>
            {
                bind_socket((Ipv4Addr::UNSPECIFIED, own.port()).into(), entry_point.is_udp, shares)?
            }
            bound => bound?,
        };
        socket.set_nonblocking(true)?;
        if entry_point.is_udp {
            return Ok(Self::Udp(socket.into()));
        }
        // More than the standard library's, for many clients that come at once.
        socket.listen(BACKLOG)?;
        Ok(Self::Tcp(socket.into()))
    }

    /// The socket that a crashed proxy had for this entry point.
    pub(crate) fn inherit(entry_point: &EntryPoint, socket: OwnedFd) -> Self {
        if entry_point.is_udp { Self::Udp(socket.into()) } else { Self::Tcp(socket.into()) }
    }

    pub(crate) fn duplicate(&self) -> std::io::Result<OwnedFd> {
        match self {
            Self::Tcp(socket) => socket.try_clone().map(Into::into),
            Self::Udp(socket) => socket.try_clone().map(Into::into),
        }
    }

    /// Steers all new connections of the `SO_REUSEPORT` group to this socket. Otherwise the old proxy's socket would get
    /// half of the connections, and closing that socket would reset the connections in its accept queue.
    pub(crate) fn take_over(&self) -> std::io::Result<()> {
        /// The instruction of classic BPF that returns a constant.
        const RETURN: u16 = 6;
        let Self::Tcp(socket) = self else { return Ok(()) };
        // The sockets of a port are numbered by age. The kernel ignores a number that none of them has.
        let mut choose_second = sock_filter { code: RETURN, jt: 0, jf: 0, k: 1 };
        Ok(setsockopt(socket, AttachReusePortCbpf, &sock_fprog { len: 1, filter: &raw mut choose_second })?)
    }
}

fn bind_socket(address: SocketAddr, is_udp: bool, shares: bool) -> std::io::Result<socket2::Socket> {
    let kind = if is_udp { socket2::Type::DGRAM } else { socket2::Type::STREAM };
    let new = |shares: bool| {
        let socket = socket2::Socket::new(socket2::Domain::for_address(address), kind, None)?;
        if !is_udp {
            socket.set_reuse_address(true)?;
        }
        socket.set_reuse_port(shares)?;
        socket.bind(&address.into())?;
        Ok::<_, std::io::Error>(socket)
    };
    if !shares {
        // SO_REUSEPORT is for the proxy that replaces this one. A port that another program uses is an error.
        drop(new(false)?);
    }
    new(true)
}

#[cfg(test)]
mod tests {
    use std::net::TcpStream;

    use super::*;

    fn listen(address: SocketAddr) -> StdListener {
        let socket = bind_socket(address, false, true).unwrap();
        socket.listen(BACKLOG).unwrap();
        socket.into()
    }

    #[test]
    fn each_new_proxy_gets_all_new_connections() {
        let mut old = listen((Ipv4Addr::LOCALHOST, 0).into());
        let address = old.local_addr().unwrap();
        for _ in 0..3 {
            let new = listen(address);
            Socket::Tcp(new.try_clone().unwrap()).take_over().unwrap();
            let clients: Vec<_> = (0..32).map(|_| TcpStream::connect(address).unwrap()).collect();
            old.set_nonblocking(true).unwrap();
            assert_eq!(old.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
            old = new;
            let _after_the_change = TcpStream::connect(address).unwrap();
            assert_eq!(old.incoming().take(clients.len() + 1).flatten().count(), 33);
        }
    }
}
