//! Sockets that the agent binds and the relay serves.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{self, UnixDatagram};
use std::time::Duration;

use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::Ipv4OrigDstAddr;
use orch_model::AllocId;
use orch_model::mesh::{Ipv4Net, NodePort, RELAY_MARK};
use orch_proxy::mesh::HandoverSocket;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Protocol, Socket, Type};

use crate::gate::filters::{Called, close_gate};

/// Pause after a failure to accept a connection, such as too many open files.
pub(crate) const ACCEPT_DELAY: Duration = Duration::from_millis(50);

/// Connections that wait to be accepted.
const BACKLOG: i32 = 1024;

/// The protocol of a listener.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    Dns {
        /// The namespace of all clients; `None` if it follows from their addresses.
        namespace: Option<String>,
    },
    Upstream {
        caller: AllocId,
        destination: Destination,
    },
    /// Links from the relays of other nodes.
    Links,
    /// DNS with the names of the mesh, for one allocation.
    MeshDns(AllocId),
    /// All that an allocation sends to the addresses of the mesh. With its own address, and the prefix of the range.
    Calls(AllocId, Ipv4Net),
    /// Requests from outside the mesh for some paths of an allocation.
    Exposed(AllocId, ExposedPaths),
    /// Connections from outside to a standalone service.
    NodePort(NodePort),
    /// Connections that the ingress of this node hands over.
    Ingress,
}

impl Purpose {
    /// Whether its port is one of the machine, at which other machines arrive.
    const fn is_on_host(&self) -> bool {
        matches!(self, Self::Links | Self::NodePort(_))
    }
}

/// Paths, each with the port on loopback that serves it.
pub type ExposedPaths = BTreeMap<String, u16>;

/// The instances that an upstream leads to.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Destination {
    pub service: String,
    /// The namespace that is looked at first.
    pub namespace: String,
    /// Whether no other namespace is looked at.
    pub is_exact: bool,
    /// Empty for all.
    pub datacenter: String,
}

/// An open port. Its clients wait until the relay serves it.
#[derive(Debug)]
pub struct Listener {
    pub(crate) purpose: Purpose,
    /// One for TCP; for DNS and calls, one for UDP; for calls, raw ones that write packets and read ICMP; last, the raw one of a gate.
    pub(crate) sockets: Vec<OwnedFd>,
    /// Stays with the agent.
    _claim: Option<UnixDatagram>,
}

impl Listener {
    /// Opens a port in the network namespace of this thread.
    pub fn bind(purpose: Purpose, address: SocketAddr) -> io::Result<Self> {
        let claim = purpose.is_on_host().then(|| claim(&purpose, address)).transpose()?;
        let tcp = bind(&purpose, address, Type::STREAM)?;
        let gate = gated_addresses(&purpose, address).map(|called| close_gate(&tcp, called)).transpose()?;
        tcp.listen(BACKLOG)?;
        let mut sockets: Vec<OwnedFd> = match purpose {
            Purpose::Dns { .. } | Purpose::MeshDns(_) => vec![tcp.into(), bind(&purpose, address, Type::DGRAM)?.into()],
            Purpose::Calls(..) => {
                let udp = bind(&purpose, address, Type::DGRAM)?;
                setsockopt(&udp, Ipv4OrigDstAddr, &true)?;
                let raw = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(nix::libc::IPPROTO_RAW.into()))?;
                raw.set_mark(RELAY_MARK)?;
                let icmp = Socket::new(Domain::IPV4, Type::RAW.nonblocking(), Some(Protocol::ICMPV4))?;
                icmp.bind_device(Some(b"lo"))?;
                vec![tcp.into(), udp.into(), raw.into(), icmp.into()]
            }
            Purpose::NodePort(_)
            | Purpose::Upstream { .. }
            | Purpose::Links
            | Purpose::Exposed(..)
            | Purpose::Ingress => vec![tcp.into()],
        };
        sockets.extend(gate.map(OwnedFd::from));
        Ok(Self { purpose, sockets, _claim: claim })
    }

    /// The listener for the ingress, with the ingress's end of it.
    pub fn for_ingress() -> io::Result<(Self, OwnedFd)> {
        let (own, other) = HandoverSocket::pair()?;
        Ok((Self { purpose: Purpose::Ingress, sockets: vec![own], _claim: None }, other))
    }
}

/// `None` if the listener accepts at once. A gate sees only IPv4 on the loopback interface.
fn gated_addresses(purpose: &Purpose, address: SocketAddr) -> Option<Called> {
    match (purpose, address) {
        (Purpose::Calls(_, own), _) => Some(Called::Range(*own)),
        (Purpose::Upstream { .. }, SocketAddr::V4(local)) if local.ip().is_loopback() => {
            Some(Called::Port(*local.ip(), local.port()))
        }
        _ => None,
    }
}

/// Keeps other agents of the machine from `address`. They could share it, as an agent does with its last run, and each would get
/// some of the other's connections.
fn claim(purpose: &Purpose, address: SocketAddr) -> io::Result<UnixDatagram> {
    let name = net::SocketAddr::from_abstract_name(format!("orch/mesh/{address}"))?;
    UnixDatagram::bind_addr(&name).map_err(|error| {
        let is_taken = error.kind() == io::ErrorKind::AddrInUse && *purpose == Purpose::Links;
        if is_taken {
            io::Error::other("another agent has the port: give each its own `ports { mesh }`")
        } else {
            error
        }
    })
}

fn bind(purpose: &Purpose, address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    // The relay still has the socket of the agent's last run, which this one replaces.
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    if purpose.is_on_host() {
        // After a reboot, the node may get its address later. The option holds for IPv6, too.
        socket.set_freebind_v4(true)?;
        // The closed connections of another program would keep the port for a minute.
        socket.set_reuse_address(true)?;
    }
    if matches!(purpose, Purpose::Calls(..)) {
        socket.set_ip_transparent_v4(true)?;
        // An accepted connection holds the port that was called, at which the task may want to listen, too.
        socket.set_reuse_address(true)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_agents_do_not_share_a_port_for_links() {
        let free = bind(&Purpose::Links, ([127, 0, 0, 1], 0).into(), Type::STREAM).unwrap();
        let address = free.local_addr().unwrap().as_socket().unwrap();
        let _first = Listener::bind(Purpose::Links, address).unwrap();
        let refused = Listener::bind(Purpose::Links, address).unwrap_err();
        assert!(refused.to_string().contains("ports { mesh }"), "{refused}");
    }
}
