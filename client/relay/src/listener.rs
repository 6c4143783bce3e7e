//! Sockets that the agent binds and the relay serves.

use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;

use orch_model::AllocId;
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};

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
}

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
    /// One for TCP, then for DNS one for UDP.
    pub(crate) sockets: Vec<OwnedFd>,
}

impl Listener {
    /// Opens a port in the network namespace of this thread.
    pub fn bind(purpose: Purpose, address: SocketAddr) -> io::Result<Self> {
        let tcp = bind(&purpose, address, Type::STREAM)?;
        tcp.listen(BACKLOG)?;
        let sockets = match purpose {
            Purpose::Dns { .. } => vec![tcp.into(), bind(&purpose, address, Type::DGRAM)?.into()],
            Purpose::Upstream { .. } | Purpose::Links => vec![tcp.into()],
        };
        Ok(Self { purpose, sockets })
    }
}

fn bind(purpose: &Purpose, address: SocketAddr, kind: Type) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), kind, None)?;
    // The relay still has the socket of the agent's last run, which this one replaces.
    socket.set_reuse_port(true)?;
    socket.set_nonblocking(true)?;
    if *purpose == Purpose::Links {
        // After a reboot, the node may get its address later. The option holds for IPv6, too.
        socket.set_freebind_v4(true)?;
        // The closed connections of another program would keep the port for a minute.
        socket.set_reuse_address(true)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}
