//! Instances of other nodes whose address, on loopback or a bridge, would lead to a task of this machine instead.

use std::net::{IpAddr, SocketAddr};

use orch_model::NodeId;
use orch_model::service::ServiceRegistration;

use crate::config::BridgeConfig;

/// Keeps them out of a node's catalogue, and so out of its ingress, DNS, upstreams and templates.
#[derive(Debug, Clone, Default)]
pub(crate) struct LocalAddressFilter {
    own_node: String,
    /// With a server on this machine, the cluster may be several agents here, which do reach each other's loopback ports.
    may_share_machine: bool,
    bridge: BridgeConfig,
}

impl LocalAddressFilter {
    pub(crate) fn new(node: NodeId, servers: &[String], own_addresses: &[IpAddr], bridge: BridgeConfig) -> Self {
        let is_here = |server: &String| match server
            .parse()
            .map(|address: SocketAddr| address.ip())
            .or_else(|_| server.parse())
        {
            Ok(ip) => ip.is_loopback() || own_addresses.contains(&ip),
            Err(_) => server.split(':').next() == Some("localhost"),
        };
        let may_share_machine = servers.is_empty() || servers.iter().any(is_here);
        Self { own_node: node.to_string(), may_share_machine, bridge }
    }

    pub(super) fn admits(&self, instance: &ServiceRegistration) -> bool {
        match instance.address.parse::<IpAddr>() {
            _ if instance.node_id == self.own_node => true,
            // Its address is not used.
            _ if instance.mesh_only => true,
            Ok(ip) if ip.is_loopback() => self.may_share_machine,
            // The same addresses may be those of machines, on a node that never makes its bridge.
            Ok(IpAddr::V4(ip)) if instance.on_bridge => !self.bridge.subnet.contains(ip),
            Ok(IpAddr::V6(ip)) if instance.on_bridge => !self.bridge.subnet_ipv6.is_some_and(|own| own.contains(&ip)),
            Ok(_) | Err(_) => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_on_another_bridge_is_left_out_if_the_own_bridge_has_it_too() {
        let own = NodeId::default();
        let bridge = BridgeConfig { subnet_ipv6: "fd00::/64".parse().ok(), ..BridgeConfig::default() };
        let filter = LocalAddressFilter::new(own, &[], &[], bridge);
        for (node_id, address, on_bridge, is_admitted) in [
            (own.to_string(), "172.26.64.2", true, true),
            ("other".into(), "172.26.64.2", true, false),
            ("other".into(), "fd00::2", true, false),
            ("other".into(), "172.26.80.2", true, true),
            ("other".into(), "172.26.64.2", false, true),
        ] {
            let instance = ServiceRegistration { node_id, address: address.into(), on_bridge, ..Default::default() };
            assert_eq!(filter.admits(&instance), is_admitted, "{instance:?}");
        }
    }
}
