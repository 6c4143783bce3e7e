//! The mesh: connections between allocations, which are encrypted if they leave the node.
//!
//! The caller's relay opens a [`link`] to the callee's, which connects inside the callee's network with a socket of the
//! [`socket_maker`]. If both allocations are on one node, that last step is all.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use orch_model::AllocId;
use orch_proxy::connect::{self, CONNECT_TIMEOUT};
use orch_tls::{IncomingLink, MeshTrust, MeshVerifier, TlsError, WorkloadCertificate};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

mod frames;
mod kept_links;
mod link;
pub(crate) mod socket_maker;
#[cfg(test)]
pub(crate) mod tests;

use self::kept_links::{KEEP_FOR, KeptLinks, Pair};
use self::link::{LinkCredentials, MeshLink, OpenReply};
use self::socket_maker::SocketSource;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Incoming links without a finished handshake. Anybody can open them.
const MAX_HANDSHAKES: usize = 1000;
/// Time for the callee's answer, which includes its own attempt to connect.
const OPEN_TIMEOUT: Duration = CONNECT_TIMEOUT.saturating_add(Duration::from_secs(2));
/// How long a callee waits for the next connection on a link. The caller closes the link before.
const IDLE_TIMEOUT: Duration = KEEP_FOR.saturating_add(Duration::from_secs(5));

/// An instance of a service in the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Callee {
    pub(crate) alloc: AllocId,
    pub(crate) port: u16,
    /// The mesh port of its node. A node on loopback has none.
    pub(crate) endpoint: Option<SocketAddr>,
}

/// A connection to an instance, for [`Mesh::carry`].
#[derive(Debug)]
pub(crate) enum Connection {
    Direct(TcpStream),
    Linked(Pair, Box<MeshLink>),
}

/// An allocation of this node.
struct LocalMember {
    namespace: Arc<OwnedFd>,
    /// The ports that callers may ask for, with the address inside to which each leads.
    ports: BTreeMap<u16, SocketAddr>,
    certificate: watch::Sender<Option<WorkloadCertificate>>,
}

pub(crate) struct Mesh {
    members: Mutex<BTreeMap<AllocId, LocalMember>>,
    verifier: watch::Sender<Option<Arc<MeshVerifier>>>,
    sockets: Box<dyn SocketSource>,
    kept: KeptLinks,
    handshakes: Semaphore,
}

impl Mesh {
    pub(crate) fn new(sockets: Box<dyn SocketSource>) -> Self {
        Self {
            members: Mutex::default(),
            verifier: watch::Sender::default(),
            sockets,
            kept: KeptLinks::default(),
            handshakes: Semaphore::new(MAX_HANDSHAKES),
        }
    }

    pub(crate) fn set_trust(&self, trust: MeshTrust) -> Result<(), TlsError> {
        if self.verifier.borrow().as_ref().is_none_or(|current| *current.trust() != trust) {
            self.verifier.send_replace(Some(Arc::new(MeshVerifier::new(trust)?)));
        }
        Ok(())
    }

    /// Adds or updates an allocation. Its links go on.
    pub(crate) fn put_member(&self, alloc: AllocId, namespace: OwnedFd, ports: BTreeMap<u16, SocketAddr>) {
        let mut members = self.members.lock();
        let certificate = members.remove(&alloc).map(|former| former.certificate).unwrap_or_default();
        members.insert(alloc, LocalMember { namespace: Arc::new(namespace), ports, certificate });
    }

    pub(crate) fn set_certificate(&self, alloc: AllocId, certificate: WorkloadCertificate) {
        if let Some(member) = self.members.lock().get(&alloc)
            && member.certificate.borrow().as_ref().is_none_or(|current| current.chain() != certificate.chain())
        {
            member.certificate.send_replace(Some(certificate));
        }
    }

    pub(crate) fn retain_members(&self, allocs: &BTreeSet<AllocId>) {
        self.members.lock().retain(|alloc, _| allocs.contains(alloc));
    }

    /// Never returns.
    pub(crate) async fn close_idle_links(&self) {
        self.kept.sweep().await;
    }

    /// Whether [`Mesh::connect`] has a way to `callee`.
    pub(crate) fn reaches(&self, callee: &Callee) -> bool {
        callee.endpoint.is_some() || self.members.lock().contains_key(&callee.alloc)
    }

    /// Connects to a task of `callee`.
    pub(crate) async fn connect(&self, caller: AllocId, callee: &Callee) -> io::Result<Connection> {
        let is_local = self.members.lock().contains_key(&callee.alloc);
        let Some(endpoint) = callee.endpoint.filter(|_| !is_local) else {
            return self.connect_inside(callee.alloc, callee.port).await.map(Connection::Direct);
        };
        let pair = Pair { caller, callee: callee.alloc };
        let (link, reply) = match self.open_on_kept_link(pair, callee.port).await {
            Some(opened) => opened,
            None => {
                let mut link = self.new_link(pair, endpoint).await?;
                let reply = timeout(OPEN_TIMEOUT, link.open(callee.port)).await??;
                (link, reply)
            }
        };
        match reply {
            OpenReply::Accepted => Ok(Connection::Linked(pair, link)),
            OpenReply::Refused(reason) => {
                self.kept.keep(pair, link);
                Err(io::Error::new(io::ErrorKind::ConnectionRefused, reason))
            }
        }
    }

    /// `None` if no kept link works. The callee's relay may have restarted, which is no failure of the instance.
    async fn open_on_kept_link(&self, pair: Pair, port: u16) -> Option<(Box<MeshLink>, OpenReply)> {
        let mut link = self.kept.take(pair)?;
        let Ok(Ok(reply)) = timeout(OPEN_TIMEOUT, link.open(port)).await else {
            self.kept.close(pair);
            return None;
        };
        Some((link, reply))
    }

    async fn new_link(&self, pair: Pair, endpoint: SocketAddr) -> io::Result<Box<MeshLink>> {
        let mut credentials = self.credentials(pair.caller)?;
        let waited = timeout(HANDSHAKE_TIMEOUT, credentials.wait()).await;
        waited.map_err(|_| io::Error::other("no server has sent a certificate for the caller"))??;
        let stream = connect::open_stream(&endpoint.to_string()).await?;
        let callee = pair.callee.to_string();
        let handshake = Box::pin(MeshLink::connect(stream, credentials, &callee));
        Ok(Box::new(timeout(HANDSHAKE_TIMEOUT, handshake).await??))
    }

    /// Carries a task's connection until it ends.
    pub(crate) async fn carry(&self, mut task: TcpStream, connection: Connection) {
        // Either side may end the connection in any way.
        drop(task.set_nodelay(true));
        match connection {
            Connection::Direct(mut instance) => drop(tokio::io::copy_bidirectional(&mut task, &mut instance).await),
            Connection::Linked(pair, mut link) => {
                if link.carry(task).await.is_ok() {
                    self.kept.keep(pair, link);
                }
            }
        }
    }

    /// Serves a link from another node. After `port_closed`, it ends with its current connection.
    pub(crate) async fn serve(&self, stream: TcpStream, port_closed: CancellationToken) -> io::Result<()> {
        let permit = self.handshakes.try_acquire().map_err(io::Error::other)?;
        let (callee, mut link) = timeout(HANDSHAKE_TIMEOUT, Box::pin(self.accept(stream))).await??;
        drop(permit);
        let mut port = timeout(OPEN_TIMEOUT, link.next_port()).await??;
        // The caller replaces a link that is closed before its answer.
        while link.is_current() {
            match self.connect_inside(callee, port).await {
                Ok(task) => {
                    link.reply(OpenReply::Accepted).await?;
                    link.carry(task).await?;
                }
                Err(error) => link.reply(OpenReply::Refused(error.to_string())).await?,
            }
            let Some(next) = port_closed.run_until_cancelled(timeout(IDLE_TIMEOUT, link.next_port())).await else {
                break;
            };
            port = next??;
        }
        Ok(())
    }

    async fn accept(&self, stream: TcpStream) -> io::Result<(AllocId, Box<MeshLink>)> {
        connect::configure_accepted(&stream)?;
        let (incoming, callee) = IncomingLink::read_hello(stream).await?;
        let callee = callee.parse().map_err(io::Error::other)?;
        Ok((callee, Box::new(MeshLink::accept(incoming, self.credentials(callee)?).await?)))
    }

    fn credentials(&self, alloc: AllocId) -> io::Result<LinkCredentials> {
        let certificate = self.members.lock().get(&alloc).ok_or_else(not_here)?.certificate.subscribe();
        Ok(LinkCredentials { certificate, verifier: self.verifier.subscribe() })
    }

    async fn connect_inside(&self, alloc: AllocId, port: u16) -> io::Result<TcpStream> {
        let (namespace, address) = {
            let members = self.members.lock();
            let member = members.get(&alloc).ok_or_else(not_here)?;
            // A task may rely on that its other ports on loopback are private.
            let address =
                member.ports.get(&port).ok_or_else(|| io::Error::other(format!("port {port} has no sidecar")))?;
            (Arc::clone(&member.namespace), *address)
        };
        let task = timeout(CONNECT_TIMEOUT, async { self.sockets.socket_in(namespace).await?.connect(address).await });
        let task = task.await??;
        task.set_nodelay(true)?;
        Ok(task)
    }
}

fn not_here() -> io::Error {
    io::Error::other("the allocation does not run on this node")
}
