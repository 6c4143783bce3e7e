//! The catalogue of services. It has no records of its own: instances follow from allocations, their job versions, and the
//! standalone services that select them.
//!
//! A client reports only a change of an instance's status, and how a check fails. So checks that go on passing write
//! nothing to the log.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, ServiceInstance};
use orch_model::job::Service;
use orch_model::load::ServiceName;
use orch_model::mesh::StandaloneService;
use orch_model::service::{NamespaceServices, ServiceRegistration, ServiceStub};
use orch_model::{Allocation, JobKey, Namespace, StateIndex};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::row::ServiceRow;
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// Namespaces and names of the services that have instances, in this order. Names are in lower case: they differ in
    /// more than that, because DNS does not distinguish it.
    pub fn services(&self) -> impl Iterator<Item = (&Namespace, &str)> {
        self.services.keys().map(|(namespace, name)| (namespace, name.as_str()))
    }

    /// The allocations with instances of a service, by ID.
    pub fn allocs_of_service(&self, namespace: &Namespace, name: &str) -> impl Iterator<Item = &Arc<Allocation>> {
        let row = self.services.get(&(namespace.clone(), name.to_ascii_lowercase()));
        row.into_iter().flat_map(|row| &row.allocs).filter_map(|id| self.allocs.get(id))
    }

    /// Index of the last change to an instance of a service; `None` if it has no instances.
    pub fn service_index(&self, namespace: &Namespace, name: &str) -> Option<StateIndex> {
        self.services.get(&(namespace.clone(), name.to_ascii_lowercase())).map(|row| row.index)
    }

    /// The instances that the `service` blocks of jobs give a service, by allocation.
    pub fn instances_of_service<'a>(
        &'a self,
        namespace: &Namespace,
        name: &'a str,
    ) -> impl Iterator<Item = ServiceInstance<'a>> {
        let instances = self.allocs_of_service(namespace, name).flat_map(|alloc| alloc.service_instances());
        instances.filter(move |instance| instance.name().eq_ignore_ascii_case(name))
    }

    /// An instance as the API and nodes get it.
    pub fn registration(&self, instance: &ServiceInstance<'_>) -> ServiceRegistration {
        self.with_node(ServiceRegistration::of(instance), instance.alloc)
    }

    /// The instances that a standalone service has in an allocation.
    pub fn selected_instances(&self, service: &StandaloneService, alloc: &Allocation) -> Vec<ServiceRegistration> {
        let endpoint = self.mesh_endpoint(&alloc.node_id).map(|endpoint| endpoint.to_string()).unwrap_or_default();
        let complete =
            |instance| self.with_node(ServiceRegistration { mesh_endpoint: endpoint.clone(), ..instance }, alloc);
        service.instances_in(alloc).into_iter().map(complete).collect()
    }

    /// All instances of the standalone service with this name, if there is one.
    pub fn standalone_instances(&self, namespace: &Namespace, name: &str) -> Vec<ServiceRegistration> {
        let Some(service) = self.standalone_service(&ServiceName::new(namespace.as_str(), name)) else {
            return Vec::new();
        };
        let selected =
            self.allocs_of_service(namespace, name).flat_map(|alloc| self.selected_instances(service, alloc));
        selected.chain(service.external_instances()).collect()
    }

    fn with_node(&self, mut registration: ServiceRegistration, alloc: &Allocation) -> ServiceRegistration {
        if let Some(node) = self.node(&alloc.node_id) {
            registration.node_name.clone_from(&node.described.name);
            registration.datacenter.clone_from(&node.described.datacenter);
        }
        registration
    }

    /// A service with the tags of all its instances. Names that differ in case alone are one service in DNS, and several
    /// here.
    pub fn service_stubs(&self, namespace: &Namespace, name: &str) -> Vec<ServiceStub> {
        let mut tags: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for instance in self.instances_of_service(namespace, name) {
            let of_name = tags.entry(instance.name()).or_default();
            if !instance.awaits_variables() {
                of_name.extend(instance.tags());
            }
        }
        if let Some(service) = self.standalone_service(&ServiceName::new(namespace.as_str(), name))
            && self.service_index(namespace, name).is_some()
        {
            tags.entry(service.name.clone()).or_default().extend(service.tags.iter().cloned());
        }
        let stub =
            |(service_name, tags): (_, BTreeSet<_>)| ServiceStub { service_name, tags: tags.into_iter().collect() };
        tags.into_iter().map(stub).collect()
    }

    /// The namespace that a service's name means in `own`: `default`, unless `own` declares the service or has instances.
    pub fn namespace_of_service(&self, own: &Namespace, name: &str) -> Namespace {
        let is_own = self.declared_services.contains(own, name) || self.service_index(own, name).is_some();
        if is_own { own.clone() } else { Namespace::new(Namespace::DEFAULT) }
    }

    /// Whether a job that was not stopped has the service, or it is a standalone one, so that it may get instances.
    pub fn offers_service(&self, name: &str) -> bool {
        if self.standalone_services().any(|service| service.name == name) {
            return true;
        }
        let is_named = |service: &Service| match service.name.split_once("${") {
            // What follows depends on the allocation.
            Some((before, _)) => name.get(..before.len()).is_some_and(|start| start.eq_ignore_ascii_case(before)),
            None => service.name.eq_ignore_ascii_case(name),
        };
        let jobs = self.jobs().map(|row| &row.job).filter(|job| !job.stop);
        let mut groups = jobs.flat_map(|job| &job.task_groups).filter(|group| group.count > 0);
        groups.any(|group| group.all_services().any(|(_, service)| is_named(service)))
    }
}

/// Groups services, which are ordered by namespace, as the API lists them.
pub fn by_namespace<'a>(services: impl Iterator<Item = (&'a Namespace, Vec<ServiceStub>)>) -> Vec<NamespaceServices> {
    let mut found: Vec<NamespaceServices> = Vec::new();
    for (namespace, services) in services {
        match found.last_mut().filter(|last| last.namespace == namespace.as_str()) {
            Some(last) => last.services.extend(services),
            None => found.push(NamespaceServices { namespace: namespace.to_string(), services }),
        }
    }
    found
}

impl Tx<'_> {
    /// Updates the catalogue for an allocation that was added, changed or removed.
    pub(crate) fn index_services(&mut self, old: Option<&Allocation>, mut new: Option<&mut Allocation>) {
        if let Some(new) = &mut new {
            if new.is_client_terminal() {
                new.services = None;
            }
            new.services_index = old.map_or(StateIndex(0), |old| old.services_index);
        }
        let before = old.map(|alloc| ServiceInputs::of(self.state, alloc));
        let after = new.as_deref().map(|alloc| ServiceInputs::of(self.state, alloc));
        // Changes that the catalogue does not show must not raise its index, which would wake every reader.
        if before == after
            || !before.is_some_and(|instance| instance.is_listed) && !after.is_some_and(|instance| instance.is_listed)
        {
            return;
        }
        let Some((id, namespace)) = old.or(new.as_deref()).map(|alloc| (alloc.id, alloc.job.namespace.clone())) else {
            return;
        };
        if let Some(new) = &mut new {
            new.services_index = self.index;
        }
        self.digest.id(DigestTag::Service, id.as_uuid(), &[self.index.0]);
        let gone = old.map(|alloc| names(self.state, alloc)).unwrap_or_default();
        let present = new.as_deref().map(|alloc| names(self.state, alloc)).unwrap_or_default();
        for name in gone.union(&present) {
            let key = (namespace.clone(), name.clone());
            let mut row = self.state.services.get(&key).map(|row| (**row).clone()).unwrap_or_default();
            if present.contains(name) {
                row.allocs.insert(id);
            } else {
                row.allocs.remove(&id);
            }
            self.put_service_row(key, row);
        }
        self.touch(Table::Services, Some(&namespace));
    }

    /// Finds the allocations of a service again, after the standalone service of its name has changed.
    pub(super) fn reindex_service(&mut self, name: &ServiceName) {
        let namespace = Namespace::from(name.namespace.as_str());
        let mut row = ServiceRow::default();
        row.allocs.extend(self.state.instances_of_service(&namespace, &name.name).map(|instance| instance.alloc.id));
        if let Some(service) = self.state.standalone_service(name) {
            // By allocations, because those of a purged job may still run.
            let jobs = self.state.allocs_by_job.range(JobKey::new(&namespace, &"".into())..);
            let allocs = jobs.take_while(|(key, _)| key.namespace == namespace).flat_map(|(_, allocs)| allocs.values());
            row.allocs
                .extend(allocs.filter(|alloc| alloc.lists_services() && service.selects(alloc)).map(|alloc| alloc.id));
        }
        self.put_service_row((namespace.clone(), name.name.clone()), row);
        self.touch(Table::Services, Some(&namespace));
    }

    /// Removes the row if the service has no instances.
    fn put_service_row(&mut self, key: (Namespace, String), mut row: ServiceRow) {
        row.index = self.index;
        let standalone = self.state.standalone_service(&ServiceName::new(key.0.as_str(), &key.1));
        if row.allocs.is_empty() && standalone.is_none_or(|service| service.external.is_empty()) {
            self.state.services.remove(&key);
        } else {
            self.state.services.insert(key.clone(), Arc::new(row));
        }
        self.changes.scopes.insert(Scope::Service(key.0, key.1));
    }
}

/// Everything about an allocation on which its service instances depend.
#[derive(Clone, Copy)]
struct ServiceInputs<'a> {
    is_listed: bool,
    /// Set if a standalone service selects it, whose instances follow the readiness of the whole allocation.
    is_ready: Option<bool>,
    alloc: &'a Allocation,
}

impl<'a> ServiceInputs<'a> {
    fn of(state: &State, alloc: &'a Allocation) -> Self {
        let is_ready = selecting(state, alloc).next().map(|_| alloc.is_ready());
        Self { is_listed: alloc.lists_services(), is_ready, alloc }
    }
}

impl PartialEq for ServiceInputs<'_> {
    fn eq(&self, other: &Self) -> bool {
        let one = self.alloc;
        let two = other.alloc;
        let flags = |alloc: &Allocation| {
            let is_cut_off = alloc.client_status == ClientStatus::Unknown;
            (is_cut_off, alloc.canary, alloc.is_healthy(), alloc.deployment_id.is_none())
        };
        (self.is_listed, self.is_ready) == (other.is_listed, other.is_ready)
            && flags(one) == flags(two)
            && Arc::ptr_eq(&one.job, &two.job)
            && one.services == two.services
    }
}

/// The names of its services, in lower case.
fn names(state: &State, alloc: &Allocation) -> BTreeSet<String> {
    let own = alloc.service_instances().map(|instance| instance.name().to_ascii_lowercase());
    own.chain(selecting(state, alloc).map(|service| service.name.clone())).collect()
}

/// The standalone services that have an instance in the allocation.
fn selecting<'a>(state: &'a State, alloc: &'a Allocation) -> impl Iterator<Item = &'a Arc<StandaloneService>> {
    let may_be_selected = alloc.mesh_ip.is_some() && alloc.lists_services();
    let services = may_be_selected.then(|| state.standalone_services_in(alloc.job.namespace.as_str()));
    services.into_iter().flatten().filter(|service| service.selects(alloc))
}

/// Saves the index of the last change to each service.
pub(crate) fn save_indexes(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    let mut rows = state.services.iter();
    rows.try_for_each(|((namespace, name), row)| writer.put(RecordTag::ServiceIndex, &(namespace, name, row.index)))
}

/// Adds the services of an allocation that was read from a snapshot.
pub(crate) fn add(state: &mut State, alloc: &Allocation) {
    for name in names(state, alloc) {
        let key = (alloc.job.namespace.clone(), name);
        let row = state.services.entry(key).or_default();
        Arc::make_mut(row).allocs.insert(alloc.id);
    }
}

/// Adds the row of a standalone service that was read from a snapshot, if it has an instance without any allocation.
pub(crate) fn add_external(state: &mut State, service: &StandaloneService) {
    if !service.external.is_empty() {
        state.services.entry((service.namespace.as_str().into(), service.name.clone())).or_default();
    }
}

pub(crate) fn load_index(loader: &mut SnapshotLoader, (namespace, name, index): (Namespace, String, StateIndex)) {
    if let Some(row) = loader.state.services.get_mut(&(namespace, name.to_ascii_lowercase())) {
        Arc::make_mut(row).index = index;
    }
}

/// The catalogue equals one that is computed from the allocations.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = State { standalone: state.standalone.clone(), ..State::default() };
    state.standalone_services().for_each(|service| add_external(&mut rebuilt, service));
    state.allocs().for_each(|alloc| add(&mut rebuilt, alloc));
    let rows =
        |state: &State| state.services.iter().map(|(key, row)| (key.clone(), row.allocs.clone())).collect::<Vec<_>>();
    let kept = rows(state);
    let made = rows(&rebuilt);
    if kept != made {
        breaches.push(format!("the catalogue of services is {kept:?}, but should be {made:?}"));
    }
}
