use std::collections::{BTreeMap, HashMap};

use bollard::models::{EndpointIpamConfig, EndpointSettings, HostConfig, NetworkingConfig, PortBinding, PortMap};
use orch_driver::TaskSpec;

use super::{holder_name, some_of};
use crate::task_config::Network;

/// Sets the network options of a container and returns the ports that it has to expose.
pub(super) fn apply(container: &mut HostConfig, spec: &TaskSpec, task: &Network) -> Result<Vec<String>, String> {
    if joins_allocation(spec, task) {
        container.network_mode = Some(format!("container:{}", holder_name(spec.id.alloc_id)));
        // The ports of the host lead to the allocation's network already.
        return Ok(Vec::new());
    }
    container.network_mode = task.mode.clone();
    container.extra_hosts = some_of(task.extra_hosts.clone());
    // A container that joins another container's network uses that container's DNS settings. The engine rejects
    // settings of its own.
    let joins_network = task.mode.as_ref().is_some_and(|mode| mode.starts_with("container:"));
    let (servers, searches, options) = match spec.dns.as_ref().filter(|_| !joins_network) {
        // The group's `dns` block overrides the task's options.
        Some(group) => (group.servers.clone(), group.searches.clone(), group.options.clone()),
        None => (task.dns_servers.clone(), task.dns_search_domains.clone(), task.dns_options.clone()),
    };
    container.dns = some_of(servers);
    container.dns_search = some_of(searches);
    container.dns_options = some_of(options);
    let bindings = bindings(spec, task)?;
    let mut exposed: Vec<String> = bindings.keys().cloned().collect();
    exposed.sort_unstable();
    container.port_bindings = (!bindings.is_empty()).then_some(bindings);
    Ok(exposed)
}

/// Whether the container uses the network that its allocation has.
pub(super) fn joins_allocation(spec: &TaskSpec, task: &Network) -> bool {
    spec.network.is_some() && task.mode.is_none()
}

/// Publishes each port of `ports` and `port_map` for its protocols, on the host port that was allocated to the group.
fn bindings(spec: &TaskSpec, task: &Network) -> Result<PortMap, String> {
    let mut published: BTreeMap<&str, Option<u16>> = task.ports.iter().map(|label| (label.as_str(), None)).collect();
    published.extend(task.port_map.iter().map(|(label, port)| (label.as_str(), Some(*port))));
    let mut bindings = PortMap::new();
    for (label, container_port) in published {
        let Some(port) = spec.ports.iter().find(|port| port.label == label) else {
            return Err(format!("Port {label:?} not found, check network block"));
        };
        let hosts = [port.host_ip.to_string()].into_iter().chain(port.forwarding.is_on_ipv6.then(|| "::".to_owned()));
        let of_port: Vec<_> =
            hosts.map(|host| PortBinding { host_ip: Some(host), host_port: Some(port.host.to_string()) }).collect();
        for protocol in port.forwarding.protocol.names() {
            let key = format!("{}/{protocol}", container_port.unwrap_or(port.inside));
            bindings.entry(key).or_default().get_or_insert_default().extend(of_port.clone());
        }
    }
    Ok(bindings)
}

/// Addresses and aliases of the container in its network.
pub(super) fn endpoint(task: &Network) -> Option<NetworkingConfig> {
    let has_address = task.ipv4_address.is_some() || task.ipv6_address.is_some();
    if task.aliases.is_empty() && !has_address && task.mac_address.is_none() {
        return None;
    }
    let settings = EndpointSettings {
        aliases: some_of(task.aliases.clone()),
        mac_address: task.mac_address.clone(),
        ipam_config: has_address.then(|| EndpointIpamConfig {
            ipv4_address: task.ipv4_address.clone(),
            ipv6_address: task.ipv6_address.clone(),
            ..EndpointIpamConfig::default()
        }),
        ..EndpointSettings::default()
    };
    let network = task.mode.clone().unwrap_or_else(|| "bridge".to_owned());
    Some(NetworkingConfig { endpoints_config: Some(HashMap::from([(network, settings)])) })
}
