//! Rules about the mesh that depend on the cluster's settings and addresses.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};

use orch_model::admission::{self, Report};
use orch_model::job::{Port, Service, TaskGroup};
use orch_model::load::ServiceName;
use orch_model::mesh::{
    DEFAULT_PORT, DottedNames, ENDPOINT_ATTRIBUTE, MAX_SERVICE_ADDRESSES, MeshOptions, offered_services,
};
use orch_model::node::NodeStatus;
use orch_model::{Job, Node};
use orch_state::commands::TooNew;
use orch_state::{MAX_DOTTED_NAMES, RULES_WITH_STANDALONE_SERVICES};

use super::field_error;
use crate::inputs::Inputs;

pub(super) fn close_sidecar_ports(inputs: &Inputs<'_>, job: &mut Job) {
    if inputs.state.mesh_settings().closes_sidecar_ports {
        admission::close_sidecar_ports(job);
    }
}

/// Refuses services that would get no address. Upstreams need none, so a job with only sidecars is admitted.
pub(super) fn check_addresses(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    if !job.task_groups.iter().any(TaskGroup::has_mesh_address) {
        return;
    }
    let namespace = job.namespace.as_str();
    let names = offered_services(job).into_iter().map(|name| ServiceName::new(namespace, &name));
    let new: BTreeSet<_> = names.filter(|name| state.mesh_service_ip(name).is_none()).collect();
    if !new.is_empty() && state.mesh_service_count(namespace) + new.len() > MAX_SERVICE_ADDRESSES {
        let message = format!(
            "{namespace:?} would have more than {MAX_SERVICE_ADDRESSES} services in the mesh, counting those that have ended within a day"
        );
        report.errors.push(field_error("namespace", message));
    }
}

/// Servers of 0.4.0 do not know `subdomain`, `internal` and `protocol`.
pub(super) fn check_network_keys(&Inputs { state, .. }: &Inputs<'_>, job: &Job, report: &mut Report) {
    if state.rules() < RULES_WITH_STANDALONE_SERVICES && job.task_groups.iter().any(TaskGroup::has_network_keys) {
        report.errors.push(field_error("network", TooNew.to_string()));
    }
}

pub(super) fn check_dotted_names(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    let mut names = DottedNames::of_job(job);
    if names.count() == 0 {
        return;
    }
    names.extend(&state.dotted_names(job.namespace.as_str(), Some(&job.key())));
    if names.count() > MAX_DOTTED_NAMES {
        let message = format!("a namespace has at most {MAX_DOTTED_NAMES} aliases and subdomains in the mesh");
        report.errors.push(field_error("namespace", message));
    }
}

/// The registration checks this again, as does a revert.
pub(super) fn check_standalone_services(&Inputs { state, .. }: &Inputs<'_>, job: &mut Job, report: &mut Report) {
    report.errors.extend(state.standalone_conflict(job).map(|message| field_error("group", message)));
}

/// Names the conditions of nodes that would harm the job's groups in the mesh.
pub(super) fn condition_warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    const MAX_WARNINGS: usize = 3;
    let mut warnings = Vec::new();
    if !job.task_groups.iter().any(TaskGroup::is_in_mesh) {
        return warnings;
    }
    for node in state.nodes().filter(|node| node.status == NodeStatus::Ready).map(|node| &node.described) {
        if job.node_pool == "all" || job.node_pool == node.node_pool {
            warnings
                .extend(node.mesh_conditions().map(|condition| format!("node {:?}: {}", node.name, condition.text)));
        }
        if warnings.len() >= MAX_WARNINGS {
            break;
        }
    }
    warnings
}

/// The labels of the dynamic ports behind a `transparent_proxy` that the job has not exempted, apart from those of sidecars.
fn ports_that_consul_guards(group: &TaskGroup) -> impl Iterator<Item = &String> {
    let proxies = group.services.iter().filter_map(Service::sidecar_proxy);
    let transparent = proxies.clone().filter_map(|proxy| proxy.transparent_proxy.as_ref());
    let excluded = transparent.flat_map(|transparent| transparent.exclude_inbound_ports.clone());
    let exposed = proxies.filter_map(|proxy| proxy.expose.as_ref()).flat_map(|expose| &expose.paths);
    let sidecars = group.services.iter().filter(|service| service.has_sidecar());
    let known: BTreeSet<_> = excluded
        .chain(exposed.map(|path| path.listener_port.clone()))
        .chain(sidecars.map(|service| service.published_label().to_string()))
        .collect();
    let is_transparent = group.services.iter().any(Service::is_transparent);
    let ports = group.networks.iter().flat_map(|network| &network.dynamic_ports);
    ports.map(|port| &port.label).filter(move |label| is_transparent && !known.contains(*label))
}

/// A warning if the service has a static port that its name no longer leads to when it joins the mesh.
fn lost_port(group: &TaskGroup, service: &Service) -> Option<String> {
    let mut ports = group.networks.iter().flat_map(|network| &network.reserved_ports);
    let Port { value, to, .. } =
        ports.find(|port| port.label == service.port_label && port.to > 0 && port.to != port.value)?;
    let is_mapped = MeshOptions::ports_in(&service.meta).ok()?.iter().any(|(from, _)| i64::from(*from) == *value);
    (!is_mapped && !service.has_sidecar()).then(|| {
        let name = &service.name;
        format!("callers in the mesh now reach service {name:?} at port {to}: keep {value} with `meta {{ orch_ports = \"{value}:{to}\" }}`")
    })
}

pub(super) fn warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let range = state.mesh_settings().range;
    let mut warnings = Vec::new();
    let former_groups = state.job(&job.key()).into_iter().flat_map(|former| &former.task_groups);
    let outside: BTreeSet<_> =
        former_groups.filter(|group| !group.has_mesh_address()).map(|group| &group.name).collect();
    for group in &job.task_groups {
        if group.has_mesh_address() && outside.contains(&group.name) {
            warnings.extend(group.all_services().filter_map(|(_, service)| lost_port(group, service)));
        }
        warnings.extend(ports_that_consul_guards(group).map(|label| {
            format!("unlike in Consul's mesh, port {label:?} is open to all that reach its node, without encryption or intentions")
        }));
        for (_, service) in group.all_services() {
            let name = &service.name;
            if group.has_open_sidecar(service) {
                let remedy = match service.unpublished_port() {
                    Some(_) => "set `open_sidecar_ports = false` on the servers",
                    None => "give the service a port number, and remove the `port` block",
                };
                warnings.push(format!(
                    "the port of service {name:?} is open to all that reach its node, without encryption or intentions: {remedy}"
                ));
            }
            if service.address.parse().is_ok_and(|ip: Ipv4Addr| range.contains(&ip)) {
                warnings.push(format!(
                    "groups in the mesh cannot reach service {name:?}, because its `address` is in the mesh's range {range}"
                ));
            }
        }
    }
    let has_sidecar = job.task_groups.iter().flat_map(|group| &group.services).any(Service::has_sidecar);
    let has_consul = || state.nodes().any(|node| node.described.attributes.contains_key("consul.datacenter"));
    if has_sidecar && state.intentions_in(job.namespace.as_str()).next().is_none() && has_consul() {
        warnings.push("the intentions in Consul do not apply: import them with `orch intention apply`".to_owned());
    }
    warnings
}

/// Warns of a static port at which nodes take the links of the mesh. It is no error, because each node chooses its own.
pub(super) fn reserved_port_warnings(&Inputs { state, .. }: &Inputs<'_>, job: &Job) -> Vec<String> {
    let is_of_mesh = |port: u16| match state.nodes().next() {
        Some(_) => state.nodes().any(|node| takes_links_at(node, port)),
        None => port == DEFAULT_PORT,
    };
    let mut warnings = Vec::new();
    for group in &job.task_groups {
        let ports = group.all_networks().flat_map(|network| &network.reserved_ports);
        for Port { label, value, .. } in ports.filter(|port| u16::try_from(port.value).is_ok_and(is_of_mesh)) {
            warnings.push(format!(
                "group {:?} > port {label:?}: nodes reserve port {value} for the mesh, so the group is not placed on them: \
                 choose another, or give their agents `ports {{ mesh = PORT }}`",
                group.name
            ));
        }
    }
    warnings
}

fn takes_links_at(node: &Node, port: u16) -> bool {
    if !node.described.reserved.ports.contains(port) {
        return false;
    }
    // A node on loopback names no endpoint, and an advertised one may have a router's port.
    let endpoint = node.described.attributes.get(ENDPOINT_ATTRIBUTE).and_then(|text| text.parse::<SocketAddr>().ok());
    port == DEFAULT_PORT || endpoint.is_some_and(|endpoint| endpoint.port() == port)
}
