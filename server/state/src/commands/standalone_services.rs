//! Writes and deletes standalone services.

use std::sync::Arc;

use orch_model::job::TaskGroup;
use orch_model::load::{ServiceName, fixed_service_blocks};
use orch_model::mesh::{
    DEFAULT_NODE_PORTS, MAX_NODE_PORTS, MAX_SERVICE_ADDRESSES, MAX_STANDALONE_SERVICES, MeshOptions, StandaloneService,
};
use orch_model::service::RoutedHost;
use orch_model::{Job, Namespace};
use serde::{Deserialize, Serialize};

use super::{Rejection, RejectionKind, Reply};
use crate::state::State;
use crate::tx::Tx;

/// Write or delete a standalone service. The proposer has made it [canonical](StandaloneService::canonical).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeService {
    pub namespace: Namespace,
    pub change: StandaloneChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StandaloneChange {
    Put(Box<StandaloneService>),
    /// By name.
    Delete(String),
}

impl ChangeService {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        match &self.change {
            StandaloneChange::Put(service) => {
                if let Some(rejection) = self.rejection(tx.state, service) {
                    return rejection;
                }
                tx.put_standalone_service(StandaloneService::clone(service));
            }
            StandaloneChange::Delete(name) => {
                let name = ServiceName::new(self.namespace.as_str(), name);
                if tx.state.standalone_service(&name).is_none() {
                    return Reply::not_found(format!("standalone service not found: {:?}", name.name));
                }
                tx.remove_standalone_service(&name);
            }
        }
        Reply::Done
    }

    fn rejection(&self, state: &State, service: &StandaloneService) -> Option<Reply> {
        if service.namespace != self.namespace.as_str() {
            return Some(Reply::invalid("the service must be in the request's namespace"));
        }
        if state.namespace(&self.namespace).is_none() {
            return Some(Reply::not_found(format!("namespace not found: {:?}", self.namespace.as_str())));
        }
        if let Some(message) = exceeded_limit(state, service) {
            return Some(Reply::Rejected(Rejection::new(RejectionKind::TooMany, message)));
        }
        let range = state.mesh_settings().range;
        if service.external.parse().is_ok_and(|ip: std::net::Ipv4Addr| range.contains(&ip)) {
            return Some(Reply::invalid(format!("`external` is in the mesh's range {range}: use `select`")));
        }
        if !service.external.is_empty()
            && let Some(job) = state
                .jobs_in(&service.namespace)
                .flat_map(|job| versions_that_may_run(state, job))
                .find(|job| shared_names(job).contains(&service.name))
        {
            let (id, name) = (job.id.as_str(), &service.name);
            return Some(Reply::conflict(format!(
                "job {id:?} has a service {name:?} too, which would share the calls with the external host: rename one"
            )));
        }
        service.node_ports().find_map(|port| node_port_rejection(state, &service.key(), port.node_port))
    }
}

fn exceeded_limit(state: &State, service: &StandaloneService) -> Option<String> {
    let others = || state.standalone_services_in(&service.namespace).filter(|other| other.name != service.name);
    if others().count() >= MAX_STANDALONE_SERVICES {
        return Some(format!("a namespace has at most {MAX_STANDALONE_SERVICES} standalone services: delete some"));
    }
    if others().flat_map(|other| other.node_ports()).count() + service.node_ports().count() > MAX_NODE_PORTS {
        return Some(format!("a namespace has at most {MAX_NODE_PORTS} node ports"));
    }
    if state.mesh_service_ip(&service.key()).is_some() {
        return None;
    }
    if state.mesh_service_count(&service.namespace) >= MAX_SERVICE_ADDRESSES {
        return Some(format!("a namespace has at most {MAX_SERVICE_ADDRESSES} services in the mesh"));
    }
    state.mesh.is_full().then(|| "the mesh has no free address: set a larger server.mesh_cidr".to_owned())
}

fn node_port_rejection(state: &State, name: &ServiceName, port: u16) -> Option<Reply> {
    match state.node_port(port) {
        // It stays also if the range has changed since.
        Some(owner) if owner.service == *name => return None,
        Some(owner) if owner.service.namespace == name.namespace => {
            return Some(Reply::conflict(format!("node port {port} belongs to the service {:?}", owner.service.name)));
        }
        Some(_) => return Some(Reply::conflict(format!("node port {port} belongs to another namespace"))),
        None => {}
    }
    let range = state.mesh_settings().node_ports.unwrap_or(DEFAULT_NODE_PORTS);
    if !range.contains(port) {
        let (first, last) = (range.first, range.last);
        return Some(Reply::invalid(format!(
            "node port {port} is outside {first}-{last}, the range in server.node_ports"
        )));
    }
    let is_in_use = state.usage().rows().any(|(_, row)| row.ports.count_where(port, |_| true) > 0)
        || state
            .jobs()
            .flat_map(|row| versions_that_may_run(state, &row.job))
            .any(|job| static_ports(job).contains(&port));
    is_in_use.then(|| Reply::conflict(format!("a job has port {port}: choose another node port")))
}

/// Until a version has proved itself, the one before it still serves, and may return by an automatic revert.
fn versions_that_may_run<'a>(state: &'a State, job: &'a Arc<Job>) -> impl Iterator<Item = &'a Arc<Job>> {
    let former = if job.stable || job.stop { None } else { state.stable_before(job) };
    [job].into_iter().chain(former)
}

/// The ports that a job takes on nodes, now or at its next start.
fn static_ports(job: &Job) -> Vec<u16> {
    if job.stop {
        return Vec::new();
    }
    let networks = job.task_groups.iter().flat_map(TaskGroup::all_networks);
    networks.flat_map(|network| &network.reserved_ports).filter_map(|port| port.value.try_into().ok()).collect()
}

/// The names of a job's services that every caller in its namespace sees.
fn shared_names(job: &Job) -> Vec<String> {
    let mut names = Vec::new();
    if job.stop {
        return names;
    }
    for group in &job.task_groups {
        for (name, service) in fixed_service_blocks(job, group) {
            if MeshOptions::scopes_in(&service.meta).is_empty() {
                names.push(name.to_ascii_lowercase());
            }
        }
    }
    names
}

/// Whether `job` cannot run while `service` is stored.
pub fn is_in_the_way(service: &StandaloneService, job: &Job) -> bool {
    let is_external = !service.external.is_empty() && job.namespace.as_str() == service.namespace;
    if is_external && shared_names(job).contains(&service.name) {
        return true;
    }
    service.node_ports().any(|port| static_ports(job).contains(&port.node_port))
}

impl State {
    /// Why a job cannot run beside the standalone services, if it cannot.
    pub fn standalone_conflict(&self, job: &Job) -> Option<String> {
        // Most clusters have none.
        self.standalone_services().next()?;
        if let Some(port) = static_ports(job).into_iter().find(|port| self.node_port(*port).is_some()) {
            return Some(format!("port {port} is the node port of a standalone service: choose another"));
        }
        let is_external = |name: &String| {
            let service = self.standalone_service(&ServiceName::new(job.namespace.as_str(), name));
            service.is_some_and(|service| !service.external.is_empty())
        };
        let name = shared_names(job).into_iter().find(is_external)?;
        Some(format!(
            "the standalone service {name:?} leads to an external host, which would share the calls with this job's service \
             of that name: rename the job's service, and then let the standalone one `select` the job"
        ))
    }

    /// A host in the routes of `service` that another namespace holds.
    pub fn foreign_host_of(&self, service: &StandaloneService) -> Option<RoutedHost> {
        let is_foreign =
            |host: &RoutedHost| self.held_host(host).is_some_and(|held| held.namespace.as_str() != service.namespace);
        crate::host_index::hosts_in(&service.name, &service.tags).into_iter().find(is_foreign)
    }
}
