//! The way from the ingress into the mesh.
//!
//! The agent gives the ingress and the relay the two ends of a socket. It has no address, so no task can call as the ingress.
//! For each connection, the ingress sends a [`Handover`] with one end of a new stream. The relay answers on that stream with
//! an [`Answer`], and then carries it. Such a stream has no reset: the relay ends it by shutting down its own direction only,
//! and cuts it by closing it.

use std::io;
use std::net::SocketAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream as StdUnixStream;
use std::time::Duration;

use orch_model::load::{ServiceName, ServiceOwner};
use orch_model::mesh::MeshName;
use orch_model::service::ServiceRegistration;
use orch_model::{AllocId, NodeId};
use rustix::net::{SendFlags, send};
use serde::{Deserialize, Serialize};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::{UnixDatagram, UnixStream};

use crate::cut::CutAware;
use crate::link::descriptors;

const MAX_HANDOVER_BYTES: usize = 8192;

/// A port of an allocation in the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Callee {
    pub alloc: AllocId,
    pub node: NodeId,
    /// The mesh port of its node. A node on loopback has none.
    pub endpoint: Option<SocketAddr>,
    pub port: u16,
}

impl Callee {
    /// `None` if the instance is outside the mesh.
    pub fn of(instance: &ServiceRegistration, port: u16) -> Option<Self> {
        let alloc = instance.alloc_id.parse().ok().filter(|_| instance.is_in_mesh())?;
        Some(Self { alloc, node: instance.node_id.parse().ok()?, endpoint: instance.mesh_endpoint.parse().ok(), port })
    }

    /// A `host:port` that no other allocation ever has, for logs and for kept connections.
    pub fn address(&self) -> String {
        format!("{}.alloc:{}", self.alloc, self.port)
    }
}

/// The ingress asks for a connection.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Handover {
    pub target: HandoverTarget,
    pub lost_after: Duration,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub enum HandoverTarget {
    /// An instance that the ingress has chosen, with its service for the graph of calls.
    Instance { callee: Callee, service: MeshName },
    /// The external host of a standalone service. The relay resolves and checks it.
    External { service: ServiceName, port: u16 },
    /// A name in the tags of `service`, which means what it means to the tasks of `owner`.
    Host { service: ServiceName, owner: ServiceOwner, host: String, port: u16 },
}

/// Whether the connection is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Open,
    Denied(String),
    Failed(String),
    /// The host is no name of the mesh.
    UnknownHost,
}

impl Answer {
    pub async fn write(&self, stream: &mut UnixStream) -> io::Result<()> {
        let body = serde_json::to_vec(self)?;
        let length = u16::try_from(body.len()).map_err(io::Error::other)?;
        stream.write_all(&[&length.to_be_bytes()[..], &body].concat()).await
    }
}

/// One end of the socket.
#[derive(Debug)]
pub struct HandoverSocket(UnixDatagram);

impl HandoverSocket {
    /// Messages keep their boundaries, so the next process can go on after a crash at either end.
    pub fn pair() -> io::Result<(OwnedFd, OwnedFd)> {
        let (one, other) = Socket::pair(Domain::UNIX, Type::SEQPACKET.nonblocking(), None)?;
        Ok((one.into(), other.into()))
    }

    pub fn new(end: OwnedFd) -> io::Result<Self> {
        UnixDatagram::from_std(end.into()).map(Self)
    }

    /// The ingress's side. The caller limits the time that it takes.
    pub async fn connect(&self, handover: &Handover) -> io::Result<CutAware<UnixStream>> {
        let (own, other) = StdUnixStream::pair()?;
        let message = serde_json::to_vec(handover)?;
        let other = [other.into()];
        self.0.async_io(Interest::WRITABLE, || descriptors::send(self.0.as_fd(), &message, &other)).await?;
        drop(other);
        let mut stream = register(own)?;
        let mut answer = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut answer).await?;
        match serde_json::from_slice(&answer)? {
            Answer::Open => Ok(CutAware::noticing(stream, |stream| send(stream, &[], SendFlags::NOSIGNAL).is_err())),
            Answer::Denied(reason) => Err(io::Error::new(io::ErrorKind::PermissionDenied, reason)),
            Answer::Failed(reason) => Err(io::Error::other(reason)),
            Answer::UnknownHost => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// The relay's side. `None` when the other end is closed.
    pub async fn accept(&self) -> Option<(Handover, UnixStream)> {
        let mut message = [0; MAX_HANDOVER_BYTES];
        loop {
            let received = self.0.async_io(Interest::READABLE, || descriptors::receive(self.0.as_fd(), &mut message));
            let (length, mut streams) = received.await.ok()?;
            let stream = streams.pop().and_then(|stream| register(stream.into()).ok());
            if let Some(accepted) = serde_json::from_slice(&message[..length]).ok().zip(stream) {
                return Some(accepted);
            }
        }
    }
}

fn register(stream: StdUnixStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}
