//! Passes the connections of tasks on to the instances of a service.

use std::sync::Arc;
use std::time::Duration;

use orch_catalog::{Catalog, Instances, Interest, in_nearest_namespace};
use orch_ingress::AddressPolicy;
use orch_ingress::backend::{Backend, OpenRequest, choose};
use orch_model::service::{ServiceRegistration, usable};
use parking_lot::Mutex;
use tokio::net::TcpStream;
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
    /// The usable instances, with the version of the service that they were made of.
    backends: Mutex<(Instances, Arc<[Arc<Backend>]>)>,
    _interest: Interest,
}

impl Upstream {
    pub(crate) fn new(destination: Destination, catalog: Arc<Catalog>, addresses: AddressPolicy) -> Self {
        let _interest = catalog.follow(&destination.service);
        Self { destination, catalog, addresses, backends: Mutex::default(), _interest }
    }

    /// Connects a task with an instance until one of them ends.
    pub(crate) async fn pass_on(self: Arc<Self>, mut client: TcpStream) {
        let Ok(Some((mut instance, _open))) = timeout(PATIENCE, self.connect()).await else { return };
        // Either side may end the connection in any way.
        drop(client.set_nodelay(true));
        drop(tokio::io::copy_bidirectional(&mut client, &mut instance).await);
    }

    async fn connect(&self) -> Option<(TcpStream, OpenRequest)> {
        let mut changes = self.catalog.changes();
        while !self.catalog.is_withdrawn(&self.destination.service) {
            let mut tried = Vec::new();
            while let Some(backend) = choose(&self.backends(), &tried) {
                let open = backend.begin();
                match backend.connect().await {
                    Some(instance) => return Some((instance, open)),
                    None => tried.push(backend.id.clone()),
                }
            }
            drop(timeout(RETRY_DELAY, changes.changed()).await);
        }
        None
    }

    fn backends(&self) -> Arc<[Arc<Backend>]> {
        let mut known = self.backends.lock();
        if let Some(instances) = self.catalog.look_up(&self.destination.service)
            && !Arc::ptr_eq(&known.0, &instances)
        {
            let backend = |instance: &ServiceRegistration| {
                let address = self.addresses.address_of(&instance.address, instance.port).ok()?;
                Some(Arc::new(Backend::new(instance, address.to_string())))
            };
            let backends = usable(&candidates(&self.destination, &instances)).filter_map(backend).collect();
            *known = (instances, backends);
        }
        Arc::clone(&known.1)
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
}
