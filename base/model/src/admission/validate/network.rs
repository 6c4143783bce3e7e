//! Rules about networks and ports.

use std::collections::BTreeMap;

use super::Checks;
use super::text::is_interpolated;
use crate::job::{NetworkMode, NetworkResource, Port, PortProtocol, TaskGroup};
use crate::load::fixed_variables;
use crate::mesh::normal_label;
use crate::naming::{is_dns_label, is_dns_name};

pub(super) fn check(checks: &mut Checks<'_>, group: &TaskGroup) {
    if group.networks.len() > 1 {
        checks.refuse_block("a group has at most one network block");
    }
    checks.each("network", &group.networks, |checks, network| {
        check_network(checks, network);
        check_mesh_keys(checks, group, network);
    });
    let ports: Vec<&Port> = group.networks.iter().flat_map(NetworkResource::ports).collect();
    checks.unique("port", ports.iter().map(|port| port.label.as_str()));
    static_ports(checks, &ports);
}

fn check_mesh_keys(checks: &mut Checks<'_>, group: &TaskGroup, network: &NetworkResource) {
    const NEEDS_MESH: &str = "needs `mode = \"mesh\"`";
    checks.refuse_if(network.internal && !group.has_mesh_address(), "internal", NEEDS_MESH);
    if network.subdomain.is_empty() {
        return;
    }
    checks.refuse_if(!group.has_mesh_address(), "subdomain", NEEDS_MESH);
    checks.refuse_if(!is_dns_label(&network.subdomain), "subdomain", "must have up to 63 letters, digits and `-`");
    // The servers must be able to compute the name.
    let mut example = fixed_variables(checks.job, group, None)(&network.hostname);
    for variable in ["${NOMAD_ALLOC_INDEX}", "${NOMAD_ALLOC_ID}", "${NOMAD_SHORT_ALLOC_ID}"] {
        example = example.replace(variable, "0");
    }
    let problem =
        "needs a `hostname` without a dot, and without variables of the node, such as \"db-${NOMAD_ALLOC_INDEX}\"";
    checks.refuse_if(!is_dns_label(&normal_label(&example)), "subdomain", problem);
}

/// Rules about one network, of a group or, in the deprecated form, of a task's resources.
pub(super) fn check_network(checks: &mut Checks<'_>, network: &NetworkResource) {
    let mode = network.mode();
    if mode.is_none() {
        checks.refuse("mode", format!("{:?} is not one of host, bridge, mesh, none, cni/<name>", network.mode));
    }
    if network.mbits > 0 {
        checks.warn("`mbits` is deprecated and ignored");
    }
    if !network.hostname.is_empty() && !is_interpolated(&network.hostname) && !is_dns_name(&network.hostname) {
        checks.refuse("hostname", format!("{:?} is not a valid host name", network.hostname));
    }
    if !network.hostname.is_empty() && network.mode() == Some(NetworkMode::Host) {
        checks.warn_of("hostname", "has no effect in the network of the host: set mode = \"bridge\"");
    }
    if let Some(dns) = &network.dns {
        checks.block("dns", "", |checks| {
            // The node checks values with variables.
            let problems = dns.problems().filter(|(_, problem)| !is_interpolated(problem));
            problems.for_each(|(attribute, problem)| checks.refuse(attribute, problem));
        });
    }
    if let Some(cni) = &network.cni {
        let separated = cni.args.iter().any(|(key, value)| key.contains(';') || value.contains(';'));
        checks.block("cni", "", |checks| checks.refuse_if(separated, "args", "must not contain `;`"));
    }
    for port in network.ports() {
        checks.block("port", &port.label, |checks| self::port(checks, port, mode.as_ref()));
    }
}

fn port(checks: &mut Checks<'_>, port: &Port, mode: Option<&NetworkMode>) {
    checks.refuse_if(port.label.is_empty(), "label", "a port needs a label");
    checks.refuse_if(!(0..=65535).contains(&port.value), "static", "must be between 1 and 65535");
    checks.refuse_if(!(-1..=65535).contains(&port.to), "to", "must be between -1 and 65535");
    checks.refuse_if(
        PortProtocol::parse(&port.protocol).is_none(),
        "protocol",
        "must be tcp or udp: leave it out for both",
    );
    let shared = port.ignore_collision && !matches!(mode, Some(NetworkMode::Host) | None);
    checks.refuse_if(shared, "ignore_collision", "is only possible in host mode");
}

fn static_ports(checks: &mut Checks<'_>, ports: &[&Port]) {
    let mut taken: BTreeMap<(&str, i64), &str> = BTreeMap::new();
    for port in ports.iter().filter(|port| port.value > 0 && !port.ignore_collision) {
        if let Some(other) = taken.insert((port.host_network.as_str(), port.value), &port.label) {
            let message = format!(
                "ports {other:?} and {:?} both use port {} of host network {:?}",
                port.label, port.value, port.host_network
            );
            checks.refuse_block(message);
        }
    }
}
