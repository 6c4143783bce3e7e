//! What a task connects to: an address of the mesh, or an upstream. It caches its route.

use std::collections::BTreeSet;
use std::net::SocketAddrV4;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::time::Duration;

use orch_catalog::{Instances, in_namespace, meant_namespace};
use orch_model::Namespace;
use orch_model::load::ServiceName;
use orch_model::mesh::{MeshName, MeshRecord, MeshTopic};
use orch_model::service::ServiceRegistration;
use orch_proxy::dispatch::HOLD_TIMEOUT;
use orch_proxy::meter::Metered;
use parking_lot::Mutex;

use super::caller::Caller;
use super::recent::RecentMap;
use super::route::Route;
use super::view::ServiceView;
use crate::listener::Destination;
use crate::mesh::member::MemberSpec;

/// Time for the servers to say who has an address. An agent without a server reads its disk within it.
const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(5);

/// The name of an address without a holder, in metrics.
pub(super) const UNKNOWN: &str = "@unknown";

#[derive(Debug)]
pub(super) enum TargetKind {
    Address(SocketAddrV4),
    /// A port of a service, for the ingress and for a node port.
    Service(ServiceName, u16),
    Upstream(Destination),
}

#[derive(Debug)]
pub(crate) struct Target {
    pub(super) caller: Arc<Caller>,
    kind: TargetKind,
    cached: Mutex<Option<CachedRoute>>,
    /// The part of the budget for retries that is used up.
    pub(super) retry_debt: AtomicU32,
}

#[derive(Debug)]
struct CachedRoute {
    generation: u64,
    inputs: RouteInputs,
    route: Arc<Route>,
}

/// All that a route is made of. Most changes are about other services, and leave it as it is.
#[derive(Debug)]
struct RouteInputs {
    spec: Arc<MemberSpec>,
    record: Arc<MeshRecord>,
    service: Option<(ServiceName, Instances)>,
    metered: Vec<Metered>,
}

impl PartialEq for RouteInputs {
    fn eq(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|inputs| inputs.service.as_ref().map(|(name, all)| (name, Arc::as_ptr(all))));
        own == others && (&self.spec, &self.record, &self.metered) == (&other.spec, &other.record, &other.metered)
    }
}

impl Target {
    pub(super) fn new(caller: Arc<Caller>, kind: TargetKind) -> Self {
        Self { caller, kind, cached: Mutex::default(), retry_debt: AtomicU32::default() }
    }

    /// Follows the service at once, so that the first call needs no server.
    pub(crate) fn upstream(caller: Arc<Caller>, destination: Destination) -> Arc<Self> {
        caller.instances(&destination.service);
        for namespace in [&destination.namespace, Namespace::DEFAULT] {
            caller.record(&MeshTopic::Service(ServiceName::new(namespace, &destination.service)));
        }
        caller.upstreams.lock().insert(destination.service.clone(), destination.clone());
        Arc::new(Self::new(caller, TargetKind::Upstream(destination)))
    }

    /// Follows the service at once, as [`Self::upstream`] does.
    pub(crate) fn service(caller: Arc<Caller>, name: ServiceName, port: u16) -> Arc<Self> {
        let target = Self::new(caller, TargetKind::Service(name, port));
        target.known_route();
        Arc::new(target)
    }

    /// The target in a sentence, such as `default/db:5432`.
    pub(super) fn describe(&self, route: &Route) -> String {
        match &self.kind {
            TargetKind::Address(address) => format!("{}:{}", route.destination, address.port()),
            TargetKind::Service(_, port) => format!("{}:{port}", route.destination),
            TargetKind::Upstream(_) => route.destination.to_string(),
        }
    }

    /// The present route. `None` if neither the servers nor the agent's disk know the target.
    pub(super) async fn route(&self) -> Option<Arc<Route>> {
        let limit = match self.kind {
            TargetKind::Address(_) | TargetKind::Service(..) => UNKNOWN_TIMEOUT,
            TargetKind::Upstream(_) => HOLD_TIMEOUT,
        };
        match self.known_route() {
            Some(route) => Some(route),
            None => Box::pin(self.caller.context.wait_for(limit, || self.known_route())).await,
        }
    }

    pub(super) fn known_route(&self) -> Option<Arc<Route>> {
        let generation = *self.caller.context.generation.borrow();
        let mut cached = self.cached.lock();
        if let Some(current) = cached.as_ref().filter(|cached| cached.generation == generation) {
            return Some(Arc::clone(&current.route));
        }
        let inputs = self.inputs()?;
        let route = match cached.take() {
            Some(former) if former.inputs == inputs => former.route,
            former => {
                let mut route = self.build(&inputs);
                former.inspect(|former| route.inherit(&former.route));
                Arc::new(route)
            }
        };
        Some(Arc::clone(&cached.insert(CachedRoute { generation, inputs, route }).route))
    }

    fn inputs(&self) -> Option<RouteInputs> {
        let caller = &self.caller;
        let spec = caller.member.spec();
        let name = match &self.kind {
            TargetKind::Address(address) => {
                let record = caller.record(&MeshTopic::Address(*address.ip()))?;
                let MeshRecord::ServiceAddress(name) = &*record else {
                    return Some(RouteInputs { spec, record, service: None, metered: Vec::new() });
                };
                name.clone()
            }
            TargetKind::Service(name, _) => name.clone(),
            TargetKind::Upstream(destination) => self.service_of(destination)?,
        };
        let record = caller.record(&MeshTopic::Service(name.clone()));
        let instances = caller.instances(&name.name)?;
        // After an upgrade without a server, the disk has the instances of upstreams, but no records.
        let own = in_namespace(&instances, &name.namespace);
        let needs_none = matches!(self.kind, TargetKind::Upstream(_))
            && !own.is_empty()
            && !own.iter().any(ServiceRegistration::is_in_mesh);
        let record = record.or_else(|| needs_none.then(Arc::default))?;
        let metered = caller.context.metered.lock().get(&name).cloned().unwrap_or_default();
        Some(RouteInputs { spec, record, service: Some((name, instances)), metered })
    }

    /// Chooses the namespace of an upstream. A service without instances counts if it sleeps.
    fn service_of(&self, Destination { service, namespace, is_exact, .. }: &Destination) -> Option<ServiceName> {
        let context = &self.caller.context;
        self.caller.instances(service)?;
        let unscoped = context.catalog.look_up(service)?;
        let is_metered = |namespace| context.metered.lock().contains_key(&ServiceName::new(namespace, service));
        // Older servers do not say which namespaces declare a service.
        if *is_exact || is_metered(namespace) {
            return Some(ServiceName::new(namespace, service));
        }
        let meant = meant_namespace(&unscoped, &context.catalog.declared_in(service), namespace);
        let exists = is_metered(meant) || !in_namespace(&unscoped, meant).is_empty();
        Some(ServiceName::new(if exists { meant } else { namespace }, service))
    }

    fn build(&self, RouteInputs { spec, record, service, metered }: &RouteInputs) -> Route {
        let caller = &self.caller;
        let Some((service @ ServiceName { namespace, name }, instances)) = service else {
            return match (&**record, &self.kind) {
                (MeshRecord::Alloc(alloc), TargetKind::Address(address)) => {
                    Route::to_alloc(caller, alloc, address.port())
                }
                _ => Route::new(caller, MeshName::new(&spec.identity.namespace, UNKNOWN)),
            };
        };
        let destination = MeshName::new(namespace, name);
        let at_port = |port| {
            Route::to_service(caller, destination.clone(), Some(port), caller.view(service, record, instances), metered)
        };
        match &self.kind {
            TargetKind::Address(address) => at_port(address.port()),
            TargetKind::Service(_, port) => at_port(*port),
            TargetKind::Upstream(Destination { datacenter, .. }) => {
                // An upstream is in no scope.
                let mut view = ServiceView::new(&MemberSpec::default(), service, record, instances, &BTreeSet::new());
                view.instances.retain(|instance| datacenter.is_empty() || instance.datacenter == *datacenter);
                let mut route = Route::to_service(caller, destination, None, view, metered);
                // A service that was withdrawn gets no instance again, unless it only sleeps.
                route.may_hold |= route.candidates.awaited.as_ref().is_some_and(Metered::is_on_demand)
                    || !caller.context.catalog.is_withdrawn(name);
                route
            }
        }
    }
}

/// The addresses that one caller has called with one protocol.
#[derive(Debug)]
pub(crate) struct Targets {
    pub(super) caller: Arc<Caller>,
    known: RecentMap<SocketAddrV4, Arc<Target>>,
}

impl Targets {
    pub(crate) fn new(caller: Arc<Caller>) -> Self {
        Self { caller, known: RecentMap::default() }
    }

    /// `None` for what the rules of the namespace cannot have sent: a task can also connect to the listener itself.
    pub(crate) fn get(&mut self, address: SocketAddrV4) -> Option<Arc<Target>> {
        self.caller.member.spec().address.filter(|range| range.contains(address.ip()) && address.port() > 0)?;
        let new = || Arc::new(Target::new(Arc::clone(&self.caller), TargetKind::Address(address)));
        Some(self.known.get_or_insert(address, new).cloned().unwrap_or_else(new))
    }
}
