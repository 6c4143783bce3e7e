//! An allocation as a caller: the services and records that it follows, and its connections to instances.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use orch_catalog::{Catalog, Instances, Interest};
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

use super::recent::RecentMap;
use crate::listener::Destination;
use crate::mesh::Mesh;
use crate::mesh::member::LocalMember;
use crate::messages::RelayMessage;
use crate::traffic::Traffic;

/// Each event is a write to the servers' log. So a caller gets few about its calls in this time, and each only once.
const EVENT_PERIOD: Duration = Duration::from_secs(600);
const EVENTS_PER_PERIOD: usize = 5;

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
        }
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
    /// Never shared between callers, because a connection has the identity of one.
    pub(super) http1: LazyLock<http1::Client>,
    /// By the name of their service.
    pub(super) upstreams: Mutex<BTreeMap<String, Destination>>,
    /// For each name that has meant a scoped service, the jobs that offered it.
    pub(super) scoped_owners: Mutex<BTreeMap<ServiceName, BTreeSet<String>>>,
    followed: Mutex<RecentMap<String, Interest>>,
    events: Mutex<BTreeMap<String, Instant>>,
}

impl Caller {
    pub(crate) fn new(member: Arc<LocalMember>, context: Arc<CallContext>) -> Self {
        Self {
            member,
            context,
            http1: LazyLock::new(|| Clients::plain().http1),
            upstreams: Mutex::default(),
            scoped_owners: Mutex::default(),
            followed: Mutex::default(),
            events: Mutex::default(),
        }
    }

    /// Follows a topic. `None` until its record is known.
    pub(super) fn record(&self, topic: &MeshTopic) -> Option<Arc<MeshRecord>> {
        let key = topic.key();
        self.follow(&key)?.mesh_record(&key)
    }

    /// Follows a service. `None` until its instances are known.
    pub(super) fn instances(&self, service: &str) -> Option<Instances> {
        self.follow(service)?.look_up_with_scoped(service)
    }

    fn follow(&self, name: &str) -> Option<&Catalog> {
        let catalog = &self.context.catalog;
        self.followed.lock().get_or_insert(name.to_owned(), || catalog.follow(name))?;
        Some(catalog)
    }

    /// Tells the allocation why its call has failed.
    pub(super) fn report(&self, message: String) {
        let mut events = self.events.lock();
        events.retain(|_, at| at.elapsed() < EVENT_PERIOD);
        if events.len() < EVENTS_PER_PERIOD
            && !events.contains_key(&message)
            && self.context.to_agent.try_send(RelayMessage::Denied(self.member.alloc, message.clone())).is_ok()
        {
            events.insert(message, Instant::now());
        }
    }
}
