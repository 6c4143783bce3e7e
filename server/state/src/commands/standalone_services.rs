//! Writes and deletes standalone services.

use orch_model::Namespace;
use orch_model::load::ServiceName;
use orch_model::mesh::{
    DEFAULT_NODE_PORTS, MAX_NODE_PORTS, MAX_SERVICE_ADDRESSES, MAX_STANDALONE_SERVICES, StandaloneService,
};
use orch_model::service::RoutedHost;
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
            return Some(Reply::Rejected(Rejection { kind: RejectionKind::TooMany, message }));
        }
        let range = state.mesh_settings().range;
        if service.external.parse().is_ok_and(|ip: std::net::Ipv4Addr| range.contains(&ip)) {
            return Some(Reply::invalid(format!("`external` is in the mesh's range {range}: use `select`")));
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
    let is_in_use = state.usage().rows().any(|(_, row)| row.ports.count_where(port, |_| true) > 0);
    is_in_use.then(|| Reply::conflict(format!("an allocation has port {port} on its node: choose another node port")))
}

impl State {
    /// A host in the routes of `service` that another namespace holds.
    pub fn foreign_host_of(&self, service: &StandaloneService) -> Option<RoutedHost> {
        let is_foreign =
            |host: &RoutedHost| self.held_host(host).is_some_and(|held| held.namespace.as_str() != service.namespace);
        crate::host_index::hosts_in(&service.name, &service.tags).into_iter().find(is_foreign)
    }
}
