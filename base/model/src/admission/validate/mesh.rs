//! Rules about groups and services in the mesh.

use super::Checks;
use crate::job::{NetworkMode, Service, TaskGroup};
use crate::mesh::{MAX_GROUP_SERVICES, MAX_SCOPES, MeshIdentity, MeshOptions};

/// The keys that also apply to a group with only a sidecar.
const HTTP_KEYS: [&str; 3] = ["orch_protocol", "orch_retry", "orch_timeout"];

pub(super) fn check_group(checks: &mut Checks<'_>, group: &TaskGroup) {
    if !group.has_mesh_address() {
        return;
    }
    if group.all_services().count() > MAX_GROUP_SERVICES {
        return checks.refuse_block(format!("a group in the mesh has at most {MAX_GROUP_SERVICES} services"));
    }
    if MeshIdentity::of_group(checks.job, group).scopes.len() > MAX_SCOPES {
        checks
            .refuse_block(format!("the services of a group have at most {MAX_SCOPES} scopes (`orch_scope`) together"));
    }
    if group.networks.iter().any(|network| matches!(network.mode(), Some(NetworkMode::Cni(_)))) {
        checks.refuse_block("`transparent_proxy` needs a network with mode bridge or mesh");
    }
    if group.networks.iter().flat_map(|network| &network.dns).any(|dns| !dns.servers.is_empty()) {
        checks.warn("with `dns.servers`, tasks do not resolve the names of the mesh: leave it out");
    }
    let counts_requests = |service| MeshOptions::parse(service).is_ok_and(|options| options.http.is_some());
    if group.canary_analysis().is_some() && !group.all_services().any(|(_, service)| counts_requests(service)) {
        checks.warn(
            "calls in the mesh count by connection, so canaries may get too few for their analysis: \
             set `orch_protocol = \"http\"` in the `meta` of the service",
        );
    }
}

pub(super) fn check_service(checks: &mut Checks<'_>, service: &Service, group: &TaskGroup, has_mesh_address: bool) {
    let problems = MeshOptions::parse(service)
        .err()
        .map(|problem| ("meta", problem))
        .into_iter()
        .chain(proxy_problems(service, group));
    if has_mesh_address {
        problems.for_each(|(attribute, problem)| checks.refuse(attribute, problem));
        if let Some(key) = MeshOptions::KEYS
            .into_iter()
            .find(|key| service.canary_meta.get(*key).is_some_and(|value| service.meta.get(*key) != Some(value)))
        {
            checks.refuse("canary_meta", format!("`{key}` applies to all instances: set it in `meta`"));
        }
        return;
    }
    // Earlier releases accepted these groups, so they only get warnings.
    problems.filter(|_| service.has_sidecar()).for_each(|(attribute, problem)| checks.warn_of(attribute, &problem));
    let is_unused = |key: &&str| service.meta.contains_key(*key) && !(service.has_sidecar() && HTTP_KEYS.contains(key));
    if let Some(key) = MeshOptions::KEYS.into_iter().find(is_unused) {
        checks.warn_of("meta", &format!("`{key}` has no effect without `network {{ mode = \"mesh\" }}`"));
    }
}

fn proxy_problems(service: &Service, group: &TaskGroup) -> Vec<(&'static str, String)> {
    let Some(proxy) = service.sidecar_proxy() else { return Vec::new() };
    let is_label =
        |label: &str| group.networks.iter().flat_map(|network| network.ports()).any(|port| port.label == label);
    let mut problems = Vec::new();
    if proxy.config.contains_key("envoy_public_listener_json") {
        problems.push(
            "the filters of `envoy_public_listener_json` are not applied: restrict access with intentions".to_owned(),
        );
    }
    let excluded = proxy.transparent_proxy.iter().flat_map(|transparent| &transparent.exclude_inbound_ports);
    for port in excluded.filter(|port| !is_label(port) && port.parse::<u16>().is_err()) {
        problems.push(format!("`exclude_inbound_ports`: the network has no port {port:?}"));
    }
    for path in proxy.expose.iter().flat_map(|expose| &expose.paths) {
        if !is_label(&path.listener_port) || !(1..=65_535).contains(&path.local_path_port) {
            problems.push(
                "an exposed path needs a `local_path_port`, and the label of a port as `listener_port`".to_owned(),
            );
        }
    }
    problems.into_iter().map(|problem| ("connect", problem)).collect()
}
