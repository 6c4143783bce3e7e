//! Network addresses of allocations.

use std::net::IpAddr;

use orch_failure::ErrorChain;
use orch_model::driver::CONTAINER_INTERFACES;
use orch_model::job::FURTHER_ADDRESSES_ATTRIBUTE;
use orch_model::mesh::ENDPOINT_ATTRIBUTE;
use orch_model::node::{HostNetwork, NodeAddress, NodeDescription, NodeNetwork};

use super::host::text;
use super::interfaces::{Interface, default_interface, interfaces};
use crate::config::Config;

/// Assumed speed of an interface that doesn't report it, in Mbit/s.
const UNKNOWN_SPEED: u32 = 1_000;
const LOOPBACK: &str = "lo";

pub(super) fn describe(config: &Config, node: &mut NodeDescription) {
    describe_addresses(config, &addresses(), node);
}

/// Whether allocations get another address than the loopback that stands in while there is no link.
pub(super) fn has_address(config: &Config) -> bool {
    let Some(device) = config.network_interface.clone().or_else(default_interface) else {
        return config.network_address.is_some();
    };
    config.network_address.is_some() || addresses().iter().any(|(name, ip)| *name == device && !is_link_local(*ip))
}

/// Whether the machine still has the address that the node offers, and the same further ones. One from the configuration always counts.
pub(super) fn is_current(config: &Config, node: &NodeDescription) -> bool {
    let all = addresses();
    let described = node.attributes.get("unique.network.ip-address");
    let has_own = config.network_address.is_some() || all.iter().any(|(_, ip)| Some(&ip.to_string()) == described);
    has_own && further_addresses(config, &all, node).as_ref() == node.attributes.get(FURTHER_ADDRESSES_ATTRIBUTE)
}

/// The addresses that a port can name beside those that the node offers; `None` if there are none.
fn further_addresses(config: &Config, all: &[(String, IpAddr)], node: &NodeDescription) -> Option<String> {
    const MAX_ADDRESSES: usize = 64;
    let offered = || node.resources.networks.iter().flat_map(|network| &network.addresses);
    let mut further = Vec::new();
    for (interface, ip) in all {
        // These come and go with containers, and each change would go through the servers' log.
        let is_of_containers =
            *interface == config.bridge.name || CONTAINER_INTERFACES.iter().any(|prefix| interface.starts_with(prefix));
        let is_taken = offered().any(|offer| offer.address == ip.to_string())
            || config.host_networks.values().any(|network| is_in_network(network, interface, *ip));
        if !is_of_containers && !is_taken && !ip.is_loopback() && !is_link_local(*ip) {
            further.push(*ip);
        }
    }
    further.sort_unstable();
    let listed: Vec<_> = further.iter().take(MAX_ADDRESSES).map(IpAddr::to_string).collect();
    (!listed.is_empty()).then(|| listed.join(","))
}

fn is_in_network(network: &HostNetwork, interface: &str, ip: IpAddr) -> bool {
    (network.interface.is_empty() || network.interface == interface) && in_block(ip, &network.cidr)
}

/// Describes a machine that has `all` these addresses, each with its interface.
fn describe_addresses(config: &Config, all: &[(String, IpAddr)], node: &mut NodeDescription) {
    let device = config.network_interface.clone().unwrap_or_else(|| choose_device(config.network_address, all));
    let own = all.iter().filter(|(interface, _)| *interface == device).map(|(_, address)| *address);
    // Link-local addresses are unusable without a scope ID.
    let usable: Vec<IpAddr> = match config.network_address {
        Some(address) => vec![address],
        None => own.filter(|address| !is_link_local(*address)).collect(),
    };
    let Some(first) =
        usable.iter().find(|address| address.is_ipv6() == config.prefers_ipv6).or_else(|| usable.first()).copied()
    else {
        tracing::warn!(interface = device, "network interface has no address: jobs with ports cannot run on this node");
        return;
    };
    node.attributes.insert("unique.network.ip-address".to_owned(), first.to_string());
    node.attributes
        .extend(config.mesh.endpoint(first).map(|endpoint| (ENDPOINT_ATTRIBUTE.to_owned(), endpoint.to_string())));
    let address = |ip: &IpAddr, alias: &str| NodeAddress {
        alias: alias.to_owned(),
        address: ip.to_string(),
        reserved_ports: config.reserved.ports.clone(),
        ipv6: ip.is_ipv6(),
    };
    let mut addresses = vec![address(&first, "default")];
    for (name, network) in &config.host_networks {
        let on = |(interface, ip): &&(String, IpAddr)| is_in_network(network, interface, *ip);
        addresses.extend(
            all.iter()
                .filter(on)
                .filter(|(_, ip)| ip.is_ipv4() || !is_link_local(*ip))
                .map(|(_, ip)| NodeAddress { reserved_ports: network.reserved_ports.clone(), ..address(ip, name) }),
        );
    }
    let speed = || text(&format!("/sys/class/net/{device}/speed"))?.parse::<u32>().ok().filter(|speed| *speed > 0);
    node.resources.networks = vec![NodeNetwork {
        mode: "host".to_owned(),
        mac_address: text(&format!("/sys/class/net/{device}/address")).unwrap_or_default(),
        speed_mbits: config.network_speed_mbits.or_else(speed).unwrap_or(UNKNOWN_SPEED),
        device,
        addresses,
    }];
    node.attributes.remove(FURTHER_ADDRESSES_ATTRIBUTE);
    let further = further_addresses(config, all, node);
    node.attributes.extend(further.map(|listed| (FURTHER_ADDRESSES_ATTRIBUTE.to_owned(), listed)));
}

/// Adds the networks that CNI plugins provide.
pub(super) fn describe_cni(config: &Config, node: &mut NodeDescription) {
    let (networks, errors) = orch_network::cni::read_networks(&config.cni.config_dir);
    for error in errors {
        tracing::warn!(error = ErrorChain(&error).to_string(), "ignoring a CNI network");
    }
    let described = |name| NodeNetwork { mode: format!("cni/{name}"), ..NodeNetwork::default() };
    node.resources.networks.extend(networks.into_keys().map(described));
}

/// The interface of the configured address, or of the default route; otherwise the loopback.
fn choose_device(address: Option<IpAddr>, all: &[(String, IpAddr)]) -> String {
    if let Some(address) = address {
        let holder = all.iter().find(|(_, known)| *known == address).map(|(interface, _)| interface.clone());
        return holder.unwrap_or_else(|| LOOPBACK.to_owned());
    }
    default_interface().unwrap_or_else(|| LOOPBACK.to_owned())
}

fn addresses() -> Vec<(String, IpAddr)> {
    let all = interfaces().into_iter();
    all.flat_map(|Interface { name, addresses, .. }| addresses.into_iter().map(move |(ip, _)| (name.clone(), ip)))
        .collect()
}

fn is_link_local(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.is_unicast_link_local(),
    }
}

/// Whether `address` is in the CIDR block. An empty block contains all addresses.
fn in_block(address: IpAddr, block: &str) -> bool {
    if block.is_empty() {
        return true;
    }
    let Some((base, length)) = block.split_once('/') else { return false };
    let (Ok(base), Ok(length)) = (base.parse::<IpAddr>(), length.parse::<u32>()) else { return false };
    match (address, base) {
        (IpAddr::V4(ip), IpAddr::V4(base)) if length <= 32 => {
            let shift = 32 - length;
            u64::from(ip.to_bits()) >> shift == u64::from(base.to_bits()) >> shift
        }
        (IpAddr::V6(ip), IpAddr::V6(base)) if length <= 128 => {
            ip.to_bits().checked_shr(128 - length) == base.to_bits().checked_shr(128 - length)
        }
        (IpAddr::V4(_) | IpAddr::V6(_), _) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cidr_blocks_match_their_addresses() {
        for (address, block, expected) in [
            ("10.1.2.3", "10.0.0.0/8", true),
            ("11.1.2.3", "10.0.0.0/8", false),
            ("10.1.2.3", "0.0.0.0/0", true),
            ("10.1.2.3", "10.1.2.3/32", true),
            ("fd00::1", "fd00::/16", true),
            ("fd00::1", "::/0", true),
            ("fd00::1", "10.0.0.0/8", false),
            ("10.1.2.3", "nonsense", false),
        ] {
            assert_eq!(in_block(address.parse().unwrap(), block), expected, "{address} {block}");
        }
    }

    #[test]
    fn allocations_get_an_address_of_the_preferred_family_if_the_interface_has_one() {
        let all = ["fe80::7", "10.0.0.7", "fd00::7"].map(|ip| ("lan".to_owned(), ip.parse().unwrap()));
        for (prefers_ipv6, all, expected) in
            [(false, &all[..], "10.0.0.7"), (true, &all[..], "fd00::7"), (true, &all[..2], "10.0.0.7")]
        {
            let network_interface = Some("lan".to_owned());
            let config = Config { network_interface, prefers_ipv6, ..Config::new("/state".into(), "/alloc".into()) };
            let mut node = NodeDescription::default();
            describe_addresses(&config, all, &mut node);
            assert_eq!(node.resources.networks[0].addresses[0].address, expected, "{prefers_ipv6} {all:?}");
        }
    }
}
