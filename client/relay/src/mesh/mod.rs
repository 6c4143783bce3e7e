//! The mesh: connections between allocations, which are encrypted if they leave the node.
//!
//! The caller's relay opens a [`link`] to the callee's, by one of the ways of [`rendezvous`]. There, [`callee`] applies the rules
//! of the [`member`], and connects inside its network with a socket of the [`socket_maker`]. If both allocations are on one
//! node, that last step is all.

use std::collections::{BTreeMap, BTreeSet};
use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use orch_catalog::Catalog;
use orch_model::AllocId;
use orch_model::mesh::INGRESS_MEMBER;
use orch_proxy::connect::STREAM_LOST_AFTER;
use orch_proxy::mesh::Callee;
use orch_tls::{MeshTrust, MeshVerifier, TlsError};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, watch};
use tokio::time::timeout;

mod callee;
mod direction;
pub(crate) mod flows;
mod frames;
mod hub;
mod kept_links;
mod link;
mod liveness;
pub(crate) mod member;
mod peer_nodes;
pub(crate) mod rendezvous;
mod shared_stream;
pub(crate) mod socket_maker;
pub(crate) mod stream;
#[cfg(test)]
pub(crate) mod tests;

use self::kept_links::{KeptLinks, Pair};
use self::link::{LinkCredentials, MeshLink};
use self::member::{LocalMember, MemberSpec};
use self::peer_nodes::PeerNodes;
use self::rendezvous::Rendezvous;
use self::socket_maker::SocketSource;
use self::stream::{CallError, TaskStream};
use crate::places::Places;

/// Incoming links without a finished handshake: in all, and from one address.
const MAX_HANDSHAKES: (usize, usize) = (1000, 250);

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);

/// A connection to an instance, for [`Mesh::carry`].
#[derive(Debug)]
pub(crate) enum Connection {
    /// To an instance outside the mesh.
    Plain(TcpStream),
    Local {
        task: Box<dyn TaskStream>,
        callee: Arc<LocalMember>,
        port: u16,
    },
    Linked(Pair, Box<MeshLink>),
}

impl Connection {
    /// Gives the instance a reset.
    pub(crate) fn abort(self) {
        match self {
            Self::Plain(instance) => instance.reset(),
            Self::Local { task, .. } => task.reset(),
            // The other relay resets its task when the link ends.
            Self::Linked(..) => {}
        }
    }
}

#[derive(Debug)]
pub(crate) struct Mesh {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) peer_nodes: PeerNodes,
    members: Mutex<BTreeMap<AllocId, Arc<LocalMember>>>,
    verifier: watch::Sender<Option<Arc<MeshVerifier>>>,
    sockets: Box<dyn SocketSource>,
    pub(crate) rendezvous: Rendezvous,
    kept: KeptLinks,
    handshakes: Places,
    /// The connections for which the process has descriptors.
    pub(crate) max_connections: usize,
    /// A link counts as lost no sooner, because it is probed three times within that time.
    least_lost_after: Duration,
}

impl Mesh {
    pub(crate) fn new(
        sockets: Box<dyn SocketSource>,
        rendezvous: Rendezvous,
        descriptors: usize,
        keep_alive: Duration,
    ) -> Self {
        // The kernel's limit for the interval is a little over nine hours.
        const LONGEST_KEEP_ALIVE: Duration = Duration::from_hours(9);
        let catalog = Arc::<Catalog>::default();
        Self {
            peer_nodes: PeerNodes::new(Arc::clone(&catalog)),
            catalog,
            members: Mutex::default(),
            verifier: watch::Sender::default(),
            sockets,
            rendezvous,
            kept: KeptLinks::default(),
            handshakes: Places::new(MAX_HANDSHAKES),
            max_connections: descriptors / 2,
            least_lost_after: keep_alive.min(LONGEST_KEEP_ALIVE) * 3,
        }
    }

    pub(crate) fn set_trust(&self, trust: MeshTrust) -> Result<(), TlsError> {
        if self.verifier.borrow().as_ref().is_none_or(|current| *current.trust() != trust) {
            self.verifier.send_replace(Some(Arc::new(MeshVerifier::new(trust)?)));
        }
        Ok(())
    }

    /// Adds or updates an allocation. Its links go on.
    pub(crate) fn put_member(
        &self,
        alloc: AllocId,
        namespace: Option<OwnedFd>,
        spec: Arc<MemberSpec>,
    ) -> Arc<LocalMember> {
        let mut members = self.members.lock();
        let member = members.get(&alloc).cloned().unwrap_or_else(|| {
            let half = self.max_connections / 2;
            let neighbour = members.values().find(|other| other.spec().identity.namespace == spec.identity.namespace);
            let shared =
                neighbour.map_or_else(|| Arc::new(Semaphore::new(half)), |other| Arc::clone(&other.namespace_quota));
            Arc::new(LocalMember::new(alloc, if alloc == INGRESS_MEMBER { half } else { half / 2 }, shared))
        });
        *member.namespace.lock() = namespace.map(Arc::new);
        member.spec.send_replace(spec);
        members.insert(alloc, Arc::clone(&member));
        member
    }

    pub(crate) fn member(&self, alloc: AllocId) -> Option<Arc<LocalMember>> {
        self.members.lock().get(&alloc).cloned()
    }

    pub(crate) fn retain_members(&self, allocs: &BTreeSet<AllocId>) {
        for (_, gone) in self.members.lock().extract_if(.., |alloc, _| !allocs.contains(alloc)) {
            *gone.namespace.lock() = None;
            gone.removed.cancel();
        }
    }

    /// Never returns.
    pub(crate) async fn close_idle_links(&self) {
        self.kept.sweep().await;
    }

    /// Connects to a task of `callee`, which counts as lost when its node takes no data for `lost_after`.
    pub(crate) async fn connect(
        &self,
        caller: &LocalMember,
        callee: &Callee,
        lost_after: Duration,
    ) -> Result<Connection, CallError> {
        let port = callee.port;
        if let Some(callee) = self.member(callee.alloc) {
            let task = self.admit(&callee, &caller.spec().identity, port).await?;
            return Ok(Connection::Local { task, callee, port });
        }
        let pair = Pair { caller: caller.alloc, callee: callee.alloc };
        let lost_after = lost_after.max(self.least_lost_after);
        if let Some(link) = self.kept.take(pair) {
            match self.open_on(link, pair, port, lost_after).await {
                // The callee's relay may have restarted, which is no failure of the instance.
                Err(CallError::Link(_)) => self.kept.close(pair),
                answered => return answered,
            }
        }
        let link = Box::pin(self.new_link(caller, callee)).await?;
        self.open_on(link, pair, port, lost_after).await
    }

    async fn open_on(
        &self,
        mut link: Box<MeshLink>,
        pair: Pair,
        port: u16,
        lost_after: Duration,
    ) -> Result<Connection, CallError> {
        match link.open(port, lost_after).await {
            Ok(()) => Ok(Connection::Linked(pair, link)),
            Err(broken @ CallError::Link(_)) => Err(broken),
            Err(answer @ (CallError::Denied(_) | CallError::Refused(_) | CallError::Busy(_))) => {
                self.kept.keep(pair, link);
                Err(answer)
            }
        }
    }

    async fn new_link(&self, caller: &LocalMember, callee: &Callee) -> io::Result<Box<MeshLink>> {
        let waited = timeout(HANDSHAKE_TIMEOUT, self.credentials(caller).wait()).await;
        waited.map_err(|_| io::Error::other("no server has sent a certificate for the caller"))??;
        let places = self.kept.handshakes_of(Pair { caller: caller.alloc, callee: callee.alloc });
        let _place = timeout(HANDSHAKE_TIMEOUT, places.acquire()).await?.map_err(io::Error::other)?;
        let name = &callee.alloc.to_string();
        let handshake = |stream| async move {
            timeout(HANDSHAKE_TIMEOUT, MeshLink::connect(stream, self.credentials(caller), name)).await?
        };
        self.rendezvous.connect(callee, handshake).await.map(Box::new)
    }

    /// Carries a connection of `caller` until it ends, and counts its `bytes`.
    pub(crate) async fn carry(
        &self,
        caller: &LocalMember,
        own: &mut dyn TaskStream,
        connection: Connection,
        bytes: &AtomicU64,
    ) {
        match connection {
            Connection::Plain(mut instance) => {
                stream::join((own, Some(caller)), (&mut instance, None), bytes, pending()).await
            }
            Connection::Local { mut task, callee, port } => {
                let spec = caller.spec();
                let renewed = || Some(caller.spec().identity.clone());
                let cut = callee.wait_until_cut(&spec.identity, port, caller.spec.subscribe(), renewed);
                stream::join((own, Some(caller)), (&mut *task, Some(&callee)), bytes, cut).await;
            }
            Connection::Linked(pair, mut link) => {
                if link.carry(self, caller, own, bytes, pending()).await.is_ok() {
                    self.kept.keep(pair, link);
                }
            }
        }
    }

    /// Silence after which a connection ends whose caller has set no limit.
    fn stream_lost_after(&self) -> Duration {
        STREAM_LOST_AFTER.max(self.least_lost_after)
    }

    /// Whether this node has a `heartbeat_interval`.
    const fn saves_traffic(&self) -> bool {
        !self.least_lost_after.is_zero()
    }

    fn credentials(&self, member: &LocalMember) -> LinkCredentials {
        LinkCredentials { certificate: member.certificate.subscribe(), verifier: self.verifier.subscribe() }
    }
}
