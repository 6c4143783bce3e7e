//! An allocation as a caller: the services and records that it follows, and its connections to instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use orch_catalog::{Catalog, Instances};
use orch_dns::NamespaceQuota;
use orch_model::AllocId;
use orch_model::load::ServiceName;
use orch_model::mesh::{MeshRecord, MeshTopic};
use orch_proxy::meter::MeteredServices;
use orch_proxy::transport::Clients;
use orch_proxy::{AddressPolicy, http1};
use parking_lot::Mutex;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::followed::{FollowedName, FollowedNames};
use super::recent::RecentMap;
use crate::listener::Destination;
use crate::mesh::Mesh;
use crate::mesh::member::{LocalMember, MemberSpec};
use crate::messages::RelayMessage;
use crate::traffic::Traffic;

/// Each event is a write to the servers' log. So a caller gets few about its calls in this time, and each only once.
const EVENT_PERIOD: Duration = Duration::from_secs(600);
const EVENTS_PER_PERIOD: usize = 5;

/// Time for the servers to answer about a name that is asked for the first time.
pub(super) const FIRST_ANSWER: Duration = Duration::from_secs(2);

/// For each namespace: unfinished heads of requests beyond the usual size, and lookups of external hosts, which take a thread.
const MAX_LARGE_HEADS: usize = 64;
const MAX_EXTERNAL_LOOKUPS: usize = 64;

/// The parts of the relay that all callers share.
#[derive(Debug)]
pub(crate) struct CallContext {
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) mesh: Arc<Mesh>,
    pub(crate) addresses: AddressPolicy,
    pub(crate) metered: Mutex<MeteredServices>,
    /// Counts the changes of the catalogue, the meters and the members. Routes are cached by it.
    pub(crate) generation: watch::Sender<u64>,
    pub(crate) traffic: Traffic,
    pub(crate) to_agent: mpsc::Sender<RelayMessage>,
    /// The connections for which a replaced relay runs on.
    pub(crate) tasks: TaskTracker,
    /// Cancelled when a newer relay has taken over.
    pub(crate) draining: CancellationToken,
    pub(super) large_heads: NamespaceQuota,
    pub(super) external_lookups: NamespaceQuota,
    followed: Arc<FollowedNames>,
    /// The recent events of each allocation.
    events: Mutex<BTreeMap<AllocId, BTreeMap<String, Instant>>>,
}

impl CallContext {
    pub(crate) fn new(mesh: Arc<Mesh>, addresses: AddressPolicy, to_agent: mpsc::Sender<RelayMessage>) -> Self {
        Self {
            catalog: Arc::clone(&mesh.catalog),
            mesh,
            addresses,
            metered: Mutex::default(),
            generation: watch::Sender::default(),
            traffic: Traffic::default(),
            to_agent,
            tasks: TaskTracker::new(),
            draining: CancellationToken::new(),
            large_heads: NamespaceQuota::new(MAX_LARGE_HEADS),
            external_lookups: NamespaceQuota::new(MAX_EXTERNAL_LOOKUPS),
            followed: Arc::default(),
            events: Mutex::default(),
        }
    }

    /// Tells an allocation why its call has failed.
    pub(crate) fn report(&self, alloc: AllocId, message: String) {
        let mut all = self.events.lock();
        let events = all.entry(alloc).or_default();
        events.retain(|_, at| at.elapsed() < EVENT_PERIOD);
        if events.len() >= EVENTS_PER_PERIOD
            || events.contains_key(&message)
            || self.to_agent.try_send(RelayMessage::Denied(alloc, message.clone())).is_err()
        {
            return;
        }
        events.insert(message, Instant::now());
        all.retain(|_, events| events.values().any(|at| at.elapsed() < EVENT_PERIOD));
    }

    pub(crate) fn mark_changed(&self) {
        self.generation.send_modify(|generation| *generation += 1);
    }

    /// Repeats `read` after each change, until it has a result or `limit` has passed.
    pub(super) async fn wait_for<T>(&self, limit: Duration, read: impl Fn() -> Option<T>) -> Option<T> {
        let mut changes = self.generation.subscribe();
        let deadline = Instant::now() + limit;
        loop {
            if let Some(found) = read() {
                return Some(found);
            }
            tokio::time::timeout_at(deadline, changes.changed()).await.ok()?.ok()?;
        }
    }
}

#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) member: Arc<LocalMember>,
    pub(crate) context: Arc<CallContext>,
    /// Set if the ingress calls for a route or a node port, and so sees names as a group of that namespace does.
    viewpoint: Option<Arc<MemberSpec>>,
    /// Never shared between callers, because a connection has the identity of one.
    pub(super) http1: LazyLock<http1::Client>,
    /// By the name of their service.
    pub(super) upstreams: Mutex<BTreeMap<String, Destination>>,
    /// For each name that has meant a scoped service, the jobs that offered it.
    pub(super) scoped_owners: Mutex<BTreeMap<ServiceName, BTreeSet<String>>>,
    followed: Mutex<RecentMap<String, Arc<FollowedName>>>,
}

impl Caller {
    pub(crate) fn new(member: Arc<LocalMember>, context: Arc<CallContext>) -> Self {
        Self {
            member,
            context,
            viewpoint: None,
            http1: LazyLock::new(|| Clients::plain().http1),
            upstreams: Mutex::default(),
            scoped_owners: Mutex::default(),
            followed: Mutex::default(),
        }
    }

    /// A caller with the same identity that sees the names which `viewpoint` does.
    pub(crate) fn with_viewpoint(&self, viewpoint: MemberSpec) -> Arc<Self> {
        let new = Self::new(Arc::clone(&self.member), Arc::clone(&self.context));
        Arc::new(Self { viewpoint: Some(Arc::new(viewpoint)), ..new })
    }

    /// The description by which it sees names. Intentions judge it by that of its member.
    pub(super) fn viewpoint(&self) -> Arc<MemberSpec> {
        self.viewpoint.clone().unwrap_or_else(|| self.member.spec())
    }

    /// Like [`Self::record`], but waits for the first answer. Only the first lookups wait, so a node without servers stays quick.
    pub(super) async fn record_soon(&self, topic: &MeshTopic) -> Option<Arc<MeshRecord>> {
        let key = topic.key();
        let limit = FIRST_ANSWER.saturating_sub(self.follow(&key)?.elapsed());
        self.context.wait_for(limit, || self.context.catalog.mesh_record(&key)).await
    }

    /// Follows a topic. `None` until its record is known.
    pub(crate) fn record(&self, topic: &MeshTopic) -> Option<Arc<MeshRecord>> {
        let key = topic.key();
        self.follow(&key)?;
        self.context.catalog.mesh_record(&key)
    }

    /// Follows a service. `None` until its instances are known.
    pub(super) fn instances(&self, service: &str) -> Option<Instances> {
        self.follow(service)?;
        self.context.catalog.look_up_with_scoped(service)
    }

    /// Returns when the servers were first asked; `None` if the caller or its namespace follows too many names.
    fn follow(&self, name: &str) -> Option<Instant> {
        let CallContext { catalog, followed: shared, .. } = &*self.context;
        let new = || shared.follow(catalog, &self.viewpoint().identity.namespace, name);
        let mut followed = self.followed.lock();
        if let Some(known) = followed.get_or_try_insert(name.to_owned(), new) {
            return Some(known.since);
        }
        followed.forget_unused();
        followed.get_or_try_insert(name.to_owned(), new).map(|known| known.since)
    }

    pub(super) fn report(&self, message: String) {
        self.context.report(self.member.alloc, message);
    }
}
