//! Instances that have started on this node without a server. They are added to the last answers of the servers.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::service::{NamespaceServices, ServiceRegistration, ServiceStub};

use crate::Instances;
use crate::entry::sort;

/// By the name of the service in lower case.
#[derive(Debug, Default)]
pub(crate) struct UnlistedInstances(BTreeMap<String, Vec<ServiceRegistration>>);

impl UnlistedInstances {
    pub(crate) fn put(&mut self, name: &str, instance: ServiceRegistration) {
        let instances = self.0.entry(name.to_owned()).or_default();
        instances.retain(|other| other.id != instance.id);
        instances.push(instance);
    }

    /// Removes the instances whose IDs are selected. Returns whether there were any.
    pub(crate) fn remove(&mut self, name: &str, is_selected: &dyn Fn(&str) -> bool) -> bool {
        let Some(instances) = self.0.get_mut(name) else { return false };
        let removed = instances.extract_if(.., |instance| is_selected(&instance.id)).count();
        if instances.is_empty() {
            self.0.remove(name);
        }
        removed > 0
    }

    pub(crate) fn add_to_instances(&self, name: &str, mut listed: Instances) -> Instances {
        for instance in self.0.get(name).into_iter().flatten() {
            if listed.iter().all(|other| other.id != instance.id) {
                let all = Arc::make_mut(&mut listed);
                all.push(instance.clone());
                sort(all);
            }
        }
        listed
    }

    /// Adds only services that `is_answered` selects: a reader of the list would wait for the instances of other
    /// services.
    pub(crate) fn add_to_list(
        &self,
        listed: Arc<[NamespaceServices]>,
        is_answered: &dyn Fn(&str) -> bool,
    ) -> Arc<[NamespaceServices]> {
        let mut added = self.0.iter().filter(|(name, _)| is_answered(name)).flat_map(|(_, all)| all).peekable();
        if added.peek().is_none() {
            return listed;
        }
        let mut all: BTreeMap<_, _> =
            listed.iter().map(|listing| (listing.namespace.clone(), listing.services.clone())).collect();
        for ServiceRegistration { namespace, service_name, tags, .. } in added {
            let services = all.entry(namespace.clone()).or_default();
            if services.iter().all(|service| service.service_name != *service_name) {
                services.push(ServiceStub { service_name: service_name.clone(), tags: tags.clone() });
            }
        }
        all.into_iter().map(|(namespace, services)| NamespaceServices { namespace, services }).collect()
    }
}
