//! Passes the connections of tasks on to the instances of a service.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use orch_catalog::{Catalog, Instances, Interest, in_nearest_namespace};
use orch_model::AllocId;
use orch_model::load::ServiceName;
use orch_model::service::{ServiceRegistration, usable};
use orch_proxy::AddressPolicy;
use orch_proxy::backend::Backend;
use orch_proxy::connect::SendError;
use orch_proxy::dispatch::{Candidates, Dispatch, FailedAttempt, HOLD_TIMEOUT, InFlight, dispatch};
use orch_proxy::meter::{Metered, MeteredServices};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::listener::Destination;
use crate::mesh::{Callee, Connection, Mesh};

pub(crate) struct Upstream {
    caller: AllocId,
    destination: Destination,
    catalog: Arc<Catalog>,
    mesh: Arc<Mesh>,
    addresses: AddressPolicy,
    metered: watch::Receiver<MeteredServices>,
    known: Mutex<KnownCandidates>,
    _interest: Interest,
}

/// Caches the backends, with the inputs that they were made of.
#[derive(Default)]
struct KnownCandidates {
    instances: Instances,
    metered: Vec<Metered>,
    route: Route,
}

#[derive(Clone, Default)]
struct Route {
    candidates: Arc<Candidates>,
    /// The candidates that are in the mesh, by their IDs.
    callees: Arc<BTreeMap<String, Callee>>,
}

impl AsRef<Candidates> for Route {
    fn as_ref(&self) -> &Candidates {
        &self.candidates
    }
}

impl Upstream {
    pub(crate) fn new(
        caller: AllocId,
        destination: Destination,
        catalog: Arc<Catalog>,
        mesh: Arc<Mesh>,
        addresses: AddressPolicy,
        metered: watch::Receiver<MeteredServices>,
    ) -> Self {
        let _interest = catalog.follow(&destination.service);
        Self { caller, destination, catalog, mesh, addresses, metered, known: Mutex::default(), _interest }
    }

    /// Connects a task with an instance until one of them ends.
    pub(crate) async fn pass_on(self: Arc<Self>, client: TcpStream) {
        // Boxed, so that an open connection does not keep the memory of its handshake.
        let Some((instance, _in_flight)) = Box::pin(self.connect()).await else { return };
        self.mesh.carry(client, instance).await;
    }

    async fn connect(&self) -> Option<(Connection, InFlight)> {
        let mut connection = UpstreamDispatch {
            upstream: self,
            catalog_changes: self.catalog.changes(),
            meter_changes: self.metered.clone(),
            in_flight: InFlight::default(),
        };
        // The limit includes the attempts, of which each can take seconds.
        let instance = timeout(HOLD_TIMEOUT, dispatch(&mut connection)).await.ok()?.ok()?;
        Some((instance, connection.in_flight))
    }

    /// The metered groups that offer the upstream's service. A service without instances counts if it sleeps.
    fn metered(&self) -> Vec<Metered> {
        let all = self.metered.borrow();
        let Destination { service, namespace, is_exact, .. } = &self.destination;
        let groups_in = |namespace: &str| all.get(&ServiceName::new(namespace, service)).cloned();
        if all.is_empty() {
            return Vec::new();
        }
        let instances = self.catalog.look_up(service).unwrap_or_default();
        let is_own = *is_exact || instances.iter().any(|instance| instance.namespace == *namespace);
        groups_in(namespace).or_else(|| groups_in("default").filter(|_| !is_own)).unwrap_or_default()
    }

    fn route(&self) -> Route {
        let metered = self.metered();
        let mut known = self.known.lock();
        let instances = self.catalog.look_up(&self.destination.service).unwrap_or_else(|| Arc::clone(&known.instances));
        if !Arc::ptr_eq(&known.instances, &instances) || known.metered != metered {
            let in_scope = in_scope(&self.destination, &instances);
            let mut backends = Vec::new();
            let mut callees = BTreeMap::new();
            for instance in usable(&in_scope) {
                let callee = callee_of(instance);
                let Ok(address) = self.address_of(instance, callee) else { continue };
                backends.push(Arc::new(Backend::new(instance, address.to_string(), &metered)));
                callees.extend(callee.map(|callee| (instance.id.clone(), callee)));
            }
            let candidates = Candidates { backends, idle_since: None, awaited: Metered::awaited(&metered).cloned() };
            let route = Route { candidates: Arc::new(candidates), callees: Arc::new(callees) };
            *known = KnownCandidates { instances, metered, route };
        }
        known.route.clone()
    }

    /// Where the relay connects for an instance on another node.
    fn address_of(&self, instance: &ServiceRegistration, callee: Option<Callee>) -> Result<SocketAddr, String> {
        match callee.and_then(|callee| callee.endpoint) {
            Some(endpoint) => self.addresses.address_of(&endpoint.ip().to_string(), endpoint.port()),
            None => self.addresses.address_of(&instance.address, instance.port),
        }
    }
}

/// A task's connection on its way to an instance. It has no use for errors: the task only sees that it is closed.
struct UpstreamDispatch<'a> {
    upstream: &'a Upstream,
    catalog_changes: watch::Receiver<u64>,
    meter_changes: watch::Receiver<MeteredServices>,
    in_flight: InFlight,
}

impl Dispatch for UpstreamDispatch<'_> {
    type Route = Route;
    type Answer = Connection;
    type Error = ();

    fn in_flight(&mut self) -> &mut InFlight {
        &mut self.in_flight
    }

    async fn route(&mut self, _: Option<Self::Route>) -> Result<Self::Route, ()> {
        self.catalog_changes.mark_unchanged();
        self.meter_changes.mark_unchanged();
        Ok(self.upstream.route())
    }

    async fn route_changed(&mut self) {
        // The catalogue's sender lives as long as the upstream, so one branch always remains.
        tokio::select! {
            _ = self.catalog_changes.changed() => {}
            Ok(()) = self.meter_changes.changed() => {}
        }
    }

    async fn attempt(&mut self, route: &mut Route, backend: &Backend) -> Result<Connection, FailedAttempt<()>> {
        let Upstream { caller, destination, mesh, .. } = self.upstream;
        let Some(callee) = route.callees.get(&backend.id).filter(|callee| mesh.reaches(callee)) else {
            let connected = backend.connect(&mut self.in_flight.metered).await;
            return connected.map(Connection::Direct).map_err(|_| FailedAttempt::Refused);
        };
        // A failed link never falls back to plain text: blocking one port would switch the encryption off.
        let connected = mesh.connect(*caller, callee).await.inspect(|_| self.in_flight.metered.answered());
        connected.map_err(|error| {
            backend.log_failure(&destination.service, &SendError::Refused(error));
            FailedAttempt::Refused
        })
    }

    /// A service that was withdrawn gets no instance again, unless it only sleeps.
    fn may_hold(&mut self, route: &Self::Route) -> bool {
        let Upstream { catalog, destination, .. } = self.upstream;
        route.candidates.awaited.as_ref().is_some_and(Metered::is_on_demand)
            || !catalog.is_withdrawn(&destination.service)
    }

    fn unavailable(&self, _: &Self::Route) {}
}

/// `None` if the instance is outside the mesh.
fn callee_of(instance: &ServiceRegistration) -> Option<Callee> {
    let port = Some(instance.mesh_port).filter(|port| *port > 0)?;
    Some(Callee { alloc: instance.alloc_id.parse().ok()?, port, endpoint: instance.mesh_endpoint.parse().ok() })
}

/// The instances in the namespace and datacenter of the destination.
fn in_scope(destination: &Destination, instances: &[ServiceRegistration]) -> Vec<ServiceRegistration> {
    let Destination { service: _, namespace, is_exact, datacenter } = destination;
    let mut found = in_nearest_namespace(instances, namespace).to_vec();
    found.retain(|instance| {
        (!is_exact || instance.namespace == *namespace) && (datacenter.is_empty() || instance.datacenter == *datacenter)
    });
    found
}

#[cfg(test)]
mod tests {
    use orch_catalog::ChangedServices;
    use orch_model::allocation::ServiceStatus;
    use orch_model::load::{MeteredService, OnDemand};
    use orch_proxy::meter::Meters;

    use super::*;
    use crate::mesh::tests::OwnNamespace;

    #[test]
    fn a_named_namespace_or_datacenter_excludes_all_others() {
        let instances =
            [ServiceRegistration { namespace: "default".into(), datacenter: "dc1".into(), ..Default::default() }];
        for (is_exact, datacenter, expected) in [(false, "", 1), (false, "dc1", 1), (false, "dc2", 0), (true, "", 0)] {
            let destination =
                Destination { service: "db".into(), namespace: "prod".into(), is_exact, datacenter: datacenter.into() };
            assert_eq!(in_scope(&destination, &instances).len(), expected, "{destination:?}");
        }
    }

    #[tokio::test]
    async fn a_connection_to_a_sleeping_service_is_held_until_it_has_an_instance_or_its_start_fails() {
        let configure = |meters: &mut Meters, failure| {
            let on_demand = Some(OnDemand { failure, ..OnDemand::default() });
            meters.configure(vec![MeteredService {
                namespace: "default".into(),
                name: "db".into(),
                on_demand,
                ..MeteredService::default()
            }]);
            meters.services().clone()
        };
        let catalog = Arc::<Catalog>::default();
        let mut meters = Meters::default();
        let metered = watch::Sender::new(configure(&mut meters, Some("it has failed".into())));
        let destination = Destination { service: "db".into(), namespace: "default".into(), ..Destination::default() };
        let addresses = AddressPolicy { serves_loopback: true, denied_ports: Vec::new() };
        let mesh = Arc::new(Mesh::new(Box::new(OwnNamespace)));
        let caller = AllocId::default();
        let upstream = Upstream::new(caller, destination, Arc::clone(&catalog), mesh, addresses, metered.subscribe());
        assert!(timeout(HOLD_TIMEOUT / 2, upstream.connect()).await.unwrap().is_none());

        metered.send_replace(configure(&mut meters, None));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let instance = ServiceRegistration {
            namespace: "default".into(),
            address: "127.0.0.1".into(),
            port: listener.local_addr().unwrap().port(),
            status: ServiceStatus::Passing,
            ..ServiceRegistration::default()
        };
        let start = async {
            while meters.next_report().await.iter().all(|traffic| traffic.held == 0) {}
            catalog.apply(ChangedServices::of("db", 1, vec![instance]));
        };
        let both = async { tokio::join!(upstream.connect(), start) };
        assert!(timeout(HOLD_TIMEOUT, both).await.unwrap().0.is_some());
    }
}
