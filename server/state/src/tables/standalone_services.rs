//! The table of standalone services. They outlast the jobs that they select, and end with their namespace.
//!
//! Their instances are in the catalogue and their addresses in the mesh, beside those of the services of jobs.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::load::ServiceName;
use orch_model::mesh::{MeshName, NodePort, ServiceSelector, StandaloneService};
use orch_model::{Job, JobKey, Namespace};

use super::SnapshotLoader;
use super::mesh::may_run;
use crate::digest::DigestTag;
use crate::mesh_addresses::OfferIndex;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// By namespace and name.
    pub fn standalone_services(&self) -> impl Iterator<Item = &Arc<StandaloneService>> {
        self.standalone.by_name.values()
    }

    pub fn standalone_service(&self, name: &ServiceName) -> Option<&Arc<StandaloneService>> {
        self.standalone.by_name.get(name)
    }

    pub fn standalone_services_in<'a>(
        &'a self,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a Arc<StandaloneService>> {
        let from = self.standalone.by_name.range(ServiceName::new(namespace, "")..);
        from.map(|(_, service)| service).take_while(move |service| service.namespace == namespace)
    }

    /// The owner of a port of every node.
    pub fn node_port(&self, port: u16) -> Option<&NodePort> {
        self.standalone.node_ports.get(&port)
    }

    pub fn has_node_ports(&self) -> bool {
        !self.standalone.node_ports.is_empty()
    }

    pub fn jobs_in<'a>(&'a self, namespace: &str) -> impl Iterator<Item = &'a Arc<Job>> + use<'a> {
        let namespace = Namespace::from(namespace);
        let from = self.jobs.range(JobKey::new(&namespace, &"".into())..);
        from.take_while(move |(key, _)| key.namespace == namespace).map(|(_, row)| &row.job)
    }

    /// The standalone services that have intentions, and may select an allocation of a job in any of its versions.
    pub fn guarded_selectors(&self, key: &JobKey) -> Vec<(String, ServiceSelector)> {
        let mut selectors = Vec::new();
        for service in self.standalone_services_in(key.namespace.as_str()) {
            let Some(selector) = &service.select else { continue };
            if self.intentions_for(MeshName::new(&service.namespace, &service.name)).next().is_none() {
                continue;
            }
            let mut versions = self.job(key).into_iter().chain(self.job_versions(key));
            if versions.any(|job| selector.groups(job).next().is_some())
                || self.allocs_of_job(key).any(|alloc| may_run(alloc) && selector.selects(alloc))
            {
                selectors.push((service.name.clone(), selector.clone()));
            }
        }
        selectors
    }
}

impl Tx<'_> {
    /// Writes nothing if the service is stored as it is.
    pub(crate) fn put_standalone_service(&mut self, mut service: StandaloneService) {
        let name = service.key();
        let old = self.state.standalone_service(&name).cloned();
        service.create_index = old.as_ref().map_or(self.index.0, |old| old.create_index);
        service.modify_index = old.as_ref().map_or(0, |old| old.modify_index);
        if old.as_deref() == Some(&service) {
            return;
        }
        service.modify_index = self.index.0;
        self.digest.name(DigestTag::StandaloneService, &name.name, &[service.create_index]);
        remove(self.state, &name);
        add(self.state, service);
        self.follow_standalone_service(&name);
    }

    pub(crate) fn remove_standalone_service(&mut self, name: &ServiceName) {
        if self.state.standalone_service(name).is_some() {
            self.digest.name(DigestTag::Gone, &name.name, &[]);
            remove(self.state, name);
            self.follow_standalone_service(name);
        }
    }

    pub(super) fn remove_standalone_services_of(&mut self, namespace: &Namespace) {
        let names: Vec<_> =
            self.state.standalone_services_in(namespace.as_str()).map(|service| service.key()).collect();
        for name in names {
            self.remove_standalone_service(&name);
        }
    }

    /// Brings the catalogue and the mesh up to a service that was written or removed.
    fn follow_standalone_service(&mut self, name: &ServiceName) {
        self.reindex_service(name);
        self.settle_addresses_of(std::iter::once(name));
        self.touch(Table::StandaloneServices, Some(&name.namespace.as_str().into()));
    }

    /// Updates the offers of a job that was added, changed or removed.
    pub(crate) fn index_selected_groups(&mut self, key: &JobKey, new: Option<&Job>) {
        if index_job(self.state, key, new) {
            self.touch(Table::MeshServices, Some(&key.namespace));
        }
    }
}

/// Returns whether a service selects a group of the job, or did so.
pub(crate) fn index_job(state: &mut State, key: &JobKey, job: Option<&Job>) -> bool {
    let services: Vec<_> = state.standalone_services_in(key.namespace.as_str()).cloned().collect();
    let mut is_selected = false;
    for service in services {
        is_selected |= state.standalone.offers.remove(&(service.key(), key.job_id.clone())).is_some();
        if let Some(job) = job {
            is_selected |= add_offers(&mut state.standalone.offers, &service, job);
        }
    }
    is_selected
}

/// Returns whether the job has any.
fn add_offers(index: &mut OfferIndex, service: &StandaloneService, job: &Job) -> bool {
    let offers = if job.stop { Vec::new() } else { service.offers_of(job) };
    if offers.is_empty() {
        return false;
    }
    index.insert((service.key(), job.id.clone()), offers.into());
    true
}

fn add(state: &mut State, service: StandaloneService) {
    let name = service.key();
    let mut offers = state.standalone.offers.clone();
    for job in state.jobs_in(&name.namespace) {
        add_offers(&mut offers, &service, job);
    }
    state.standalone.offers = offers;
    for port in service.node_ports() {
        state.standalone.node_ports.insert(port.node_port, NodePort { service: name.clone(), port: port.port });
    }
    state.declared_services.add_standalone(&name);
    state.hosts.put_service(&name, Some(&service));
    state.standalone.by_name.insert(name, Arc::new(service));
}

fn remove(state: &mut State, name: &ServiceName) {
    let Some(service) = state.standalone.by_name.remove(name) else { return };
    let from = state.standalone.offers.range((name.clone(), "".into())..).map(|(key, _)| key.clone());
    for key in from.take_while(|(other, _)| other == name).collect::<Vec<_>>() {
        state.standalone.offers.remove(&key);
    }
    for port in service.node_ports() {
        state.standalone.node_ports.remove(&port.node_port);
    }
    state.declared_services.remove_standalone(name);
    state.hosts.put_service(name, None);
}

/// They come first in a snapshot, so that jobs and allocations are indexed as they are loaded.
pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.standalone_services().try_for_each(|service| writer.put(RecordTag::StandaloneService, &**service))
}

pub(crate) fn load(loader: &mut SnapshotLoader, service: StandaloneService) {
    super::services::add_external(&mut loader.state, &service);
    add(&mut loader.state, service);
}

/// No node port has two owners, and the indexes equal those that are computed from services and jobs.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let mut rebuilt = State { jobs: state.jobs.clone(), ..State::default() };
    let mut node_ports = BTreeSet::new();
    for service in state.standalone_services() {
        for port in service.node_ports().filter(|port| !node_ports.insert(port.node_port)) {
            breaches.push(format!("node port {} has two owners", port.node_port));
        }
        add(&mut rebuilt, StandaloneService::clone(service));
    }
    if rebuilt.standalone != state.standalone {
        breaches.push(format!(
            "the standalone services are {:?}, but should be {:?}",
            state.standalone, rebuilt.standalone
        ));
    }
}
