//! Resolves the names of the mesh for one caller.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use async_trait::async_trait;
use orch_dns::{MeshDirectory, MeshHost, Selection, Unavailable, normal_label};
use orch_model::load::ServiceName;
use orch_model::mesh::MeshTopic;
use orch_model::service::ServiceRegistration;

use super::caller::Caller;

/// Time for the servers to answer about a name that is asked for the first time.
const FIRST_ANSWER: Duration = Duration::from_secs(2);

#[async_trait]
impl MeshDirectory for Caller {
    fn namespace(&self) -> String {
        self.member.spec().identity.namespace.clone()
    }

    fn is_in_range(&self, address: Ipv4Addr) -> bool {
        self.member.spec().address.is_some_and(|range| range.contains(&address))
    }

    async fn resolve(&self, host: &MeshHost) -> Result<Vec<IpAddr>, Unavailable> {
        let found = self.context.wait_for(FIRST_ANSWER, || self.service_addresses(host)).await;
        match self.task_address(host) {
            // Services come first: a task `postgres` must reach the service `postgres`.
            Some(own) if found.as_ref().is_none_or(Vec::is_empty) => Ok(vec![own.into()]),
            Some(_) | None => found.ok_or(Unavailable),
        }
    }
}

impl Caller {
    fn task_address(&self, host: &MeshHost) -> Option<Ipv4Addr> {
        let spec = self.member.spec();
        let is_task = host.selection == Selection::Service
            && host.namespace == spec.identity.namespace
            && spec.task_names.iter().any(|name| normal_label(name) == host.service);
        spec.identity.ip.filter(|_| is_task)
    }

    /// `None` until the service is known.
    fn service_addresses(&self, host: &MeshHost) -> Option<Vec<IpAddr>> {
        let name = ServiceName::new(&host.namespace, &host.service);
        let topic = MeshTopic::Service(name.clone());
        let (record, instances) = self.record(&topic).zip(self.instances(&host.service))?;
        let view = self.view(&name, &record, &instances);
        // While a job leaves the mesh, its old instances are still reached at the service's address.
        let is_in_mesh = !view.offers.is_empty() || view.usable().iter().any(|instance| instance.is_in_mesh());
        let has_own_address = is_in_mesh && !view.offers.iter().any(|offer| offer.options.is_headless);
        let selected = match (&host.selection, view.service.and_then(|service| service.ip)) {
            (Selection::Service, Some(ip)) if has_own_address => {
                // The connection follows, so its record is asked for now.
                self.record(&MeshTopic::Address(ip));
                return Some(vec![ip.into()]);
            }
            (Selection::Service, _) => without_canaries(view.usable()),
            (Selection::AllInstances, _) => view.instances.iter().collect(),
            (Selection::Instance { job, index }, _) => {
                let is_named = |instance: &&ServiceRegistration| {
                    !instance.mesh_ip.is_empty()
                        && instance.mesh_index == *index
                        && normal_label(&instance.job_id) == *job
                };
                // A canary has the index of the instance that it will replace.
                let named = view.instances.iter().filter(is_named);
                named.max_by_key(|instance| (!instance.canary, instance.create_index)).into_iter().collect()
            }
        };
        let address =
            |instance: &ServiceRegistration| instance.mesh_ip.parse().or_else(|_| instance.address.parse()).ok();
        let mut addresses: Vec<IpAddr> = selected.into_iter().filter_map(address).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Some(addresses)
    }
}

/// A list of addresses cannot give canaries a share, so it has those of the mesh only if it has no others.
fn without_canaries(mut instances: Vec<&ServiceRegistration>) -> Vec<&ServiceRegistration> {
    let is_canary = |instance: &&ServiceRegistration| instance.canary && instance.is_in_mesh();
    if !instances.iter().all(is_canary) {
        instances.retain(|instance| !is_canary(instance));
    }
    instances
}
