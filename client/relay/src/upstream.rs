//! Passes the connections of tasks on to the instances of a service.

use std::sync::Arc;
use std::time::Duration;

use orch_catalog::{Catalog, Instances, Interest, in_nearest_namespace};
use orch_model::load::ServiceName;
use orch_model::service::{ServiceRegistration, usable};
use orch_proxy::AddressPolicy;
use orch_proxy::backend::{Backend, OpenRequest, choose};
use orch_proxy::meter::{Metered, MeteredRequest, MeteredServices};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::listener::Destination;

/// How long a connection waits for an instance, such as while the only one is replaced.
const PATIENCE: Duration = Duration::from_secs(30);
/// Pause before instances are tried again that have all refused.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(crate) struct Upstream {
    destination: Destination,
    catalog: Arc<Catalog>,
    addresses: AddressPolicy,
    metered: watch::Receiver<MeteredServices>,
    known: Mutex<KnownBackends>,
    _interest: Interest,
}

/// The usable instances, with what they were made of.
#[derive(Default)]
struct KnownBackends {
    instances: Instances,
    metered: Vec<Metered>,
    backends: Arc<[Arc<Backend>]>,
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
        let mut request = MeteredRequest::default();
        let Ok(Some((mut instance, _open))) = timeout(PATIENCE, self.connect(&mut request)).await else { return };
        // Either side may end the connection in any way.
        drop(client.set_nodelay(true));
        drop(tokio::io::copy_bidirectional(&mut client, &mut instance).await);
    }

    async fn connect(&self, request: &mut MeteredRequest) -> Option<(TcpStream, OpenRequest)> {
        let mut changes = self.catalog.changes();
        loop {
            let (metered, mut tried) = (self.metered(), Vec::new());
            while let Some(backend) = choose(&self.backends(&metered), &tried) {
                let open = backend.begin();
                request.attempt(backend.metered.as_ref());
                if let Some(instance) = backend.connect().await {
                    request.answered();
                    return Some((instance, open));
                }
                tried.push(backend.id.clone());
            }
            let awaited = Metered::awaited(&metered);
            request.hold(awaited);
            let is_coming = match awaited.filter(|group| group.is_on_demand()) {
                Some(sleeper) => sleeper.start_failure().is_none(),
                None => !self.catalog.is_withdrawn(&self.destination.service),
            };
            if !is_coming {
                return None;
            }
            drop(timeout(RETRY_DELAY, changes.changed()).await);
        }
    }

    /// The metered groups that offer the upstream's service. A service without instances counts if it sleeps.
    fn metered(&self) -> Vec<Metered> {
        let (all, Destination { service, namespace, is_exact, .. }) = (self.metered.borrow(), &self.destination);
        let of = |namespace: &str| all.get(&ServiceName::new(namespace, service)).cloned();
        if all.is_empty() {
            return Vec::new();
        }
        let instances = self.catalog.look_up(service).unwrap_or_default();
        let is_own = *is_exact || instances.iter().any(|instance| instance.namespace == *namespace);
        of(namespace).or_else(|| of("default").filter(|_| !is_own)).unwrap_or_default()
    }

    fn backends(&self, metered: &[Metered]) -> Arc<[Arc<Backend>]> {
        let mut known = self.known.lock();
        if let Some(instances) = self.catalog.look_up(&self.destination.service)
            && (!Arc::ptr_eq(&known.instances, &instances) || known.metered != metered)
        {
            let backend = |instance: &ServiceRegistration| {
                let address = self.addresses.address_of(&instance.address, instance.port).ok()?;
                Some(Arc::new(Backend::new(instance, address.to_string(), metered)))
            };
            let backends = usable(&candidates(&self.destination, &instances)).filter_map(backend).collect();
            *known = KnownBackends { instances, metered: metered.to_vec(), backends };
        }
        Arc::clone(&known.backends)
    }
}

fn candidates(destination: &Destination, instances: &[ServiceRegistration]) -> Vec<ServiceRegistration> {
    let Destination { service: _, namespace, is_exact, datacenter } = destination;
    let mut found = in_nearest_namespace(instances, namespace).to_vec();
    found.retain(|it| {
        (!is_exact || it.namespace == *namespace) && (datacenter.is_empty() || it.datacenter == *datacenter)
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
            assert_eq!(candidates(&destination, &instances).len(), expected, "{destination:?}");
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
        let (catalog, mut meters) = (Arc::<Catalog>::default(), Meters::default());
        let metered = watch::Sender::new(configure(&mut meters, Some("it has failed".into())));
        let destination = Destination { service: "db".into(), namespace: "default".into(), ..Destination::default() };
        let addresses = AddressPolicy { serves_loopback: true, denied_ports: Vec::new() };
        let upstream = Upstream::new(destination, Arc::clone(&catalog), addresses, metered.subscribe());
        assert!(timeout(PATIENCE, upstream.connect(&mut MeteredRequest::default())).await.unwrap().is_none());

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
        let mut request = MeteredRequest::default();
        let both = async { tokio::join!(upstream.connect(&mut request), start) };
        assert!(timeout(PATIENCE, both).await.unwrap().0.is_some());
    }
}
