//! Passes the connections of tasks on to the instances of a service.

use std::sync::Arc;

use orch_catalog::{Catalog, Instances, Interest, in_nearest_namespace};
use orch_model::load::ServiceName;
use orch_model::service::{ServiceRegistration, usable};
use orch_proxy::AddressPolicy;
use orch_proxy::backend::Backend;
use orch_proxy::dispatch::{Candidates, Dispatch, FailedAttempt, HOLD_TIMEOUT, InFlight, dispatch};
use orch_proxy::meter::{Metered, MeteredServices};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::listener::Destination;

pub(crate) struct Upstream {
    destination: Destination,
    catalog: Arc<Catalog>,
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
    candidates: Arc<Candidates>,
}

impl Upstream {
    pub(crate) fn new(
        destination: Destination,
        catalog: Arc<Catalog>,
        addresses: AddressPolicy,
        metered: watch::Receiver<MeteredServices>,
    ) -> Self {
        let _interest = catalog.follow(&destination.service);
        Self { destination, catalog, addresses, metered, known: Mutex::default(), _interest }
    }

    /// Connects a task with an instance until one of them ends.
    pub(crate) async fn pass_on(self: Arc<Self>, mut client: TcpStream) {
        let Some((mut instance, _in_flight)) = self.connect().await else { return };
        // Either side may end the connection in any way.
        drop(client.set_nodelay(true));
        drop(tokio::io::copy_bidirectional(&mut client, &mut instance).await);
    }

    async fn connect(&self) -> Option<(TcpStream, InFlight)> {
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

    fn candidates(&self) -> Arc<Candidates> {
        let metered = self.metered();
        let mut known = self.known.lock();
        let instances = self.catalog.look_up(&self.destination.service).unwrap_or_else(|| Arc::clone(&known.instances));
        if !Arc::ptr_eq(&known.instances, &instances) || known.metered != metered {
            let backend = |instance: &ServiceRegistration| {
                let address = self.addresses.address_of(&instance.address, instance.port).ok()?;
                Some(Arc::new(Backend::new(instance, address.to_string(), &metered)))
            };
            let backends = usable(&in_scope(&self.destination, &instances)).filter_map(backend).collect();
            let candidates =
                Arc::new(Candidates { backends, idle_since: None, awaited: Metered::awaited(&metered).cloned() });
            *known = KnownCandidates { instances, metered, candidates };
        }
        Arc::clone(&known.candidates)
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
    type Route = Arc<Candidates>;
    type Answer = TcpStream;
    type Error = ();

    fn in_flight(&mut self) -> &mut InFlight {
        &mut self.in_flight
    }

    async fn route(&mut self, _: Option<Self::Route>) -> Result<Self::Route, ()> {
        self.catalog_changes.mark_unchanged();
        self.meter_changes.mark_unchanged();
        Ok(self.upstream.candidates())
    }

    async fn route_changed(&mut self) {
        // The catalogue's sender lives as long as the upstream, so one branch always remains.
        tokio::select! {
            _ = self.catalog_changes.changed() => {}
            Ok(()) = self.meter_changes.changed() => {}
        }
    }

    async fn attempt(&mut self, _: &mut Self::Route, backend: &Backend) -> Result<TcpStream, FailedAttempt<()>> {
        backend.connect(&mut self.in_flight.metered).await.map_err(|_| FailedAttempt::Refused)
    }

    /// A service that was withdrawn gets no instance again, unless it only sleeps.
    fn may_hold(&mut self, route: &Self::Route) -> bool {
        let Upstream { catalog, destination, .. } = self.upstream;
        route.awaited.as_ref().is_some_and(Metered::is_on_demand) || !catalog.is_withdrawn(&destination.service)
    }

    fn unavailable(&self, _: &Self::Route) {}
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
        let upstream = Upstream::new(destination, Arc::clone(&catalog), addresses, metered.subscribe());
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
