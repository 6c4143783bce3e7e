//! Instances on the loopback interface of other machines. Here, their ports are closed, or belong to another task.

use std::net::{IpAddr, SocketAddr};

use orch_model::NodeId;
use orch_model::service::ServiceRegistration;

/// Keeps them out of a node's catalogue. The default keeps nothing out.
#[derive(Debug, Clone, Default)]
pub(crate) struct LoopbackFilter {
    own_node: Option<String>,
}

impl LoopbackFilter {
    /// For a node whose tasks are on loopback. With a server at one of `own_addresses`, the cluster may be several agents
    /// on one machine, which do reach each other's.
    pub(crate) fn new(node: NodeId, servers: &[String], own_addresses: &[IpAddr]) -> Self {
        let is_here = |server: &String| match server.parse().map(|it: SocketAddr| it.ip()).or_else(|_| server.parse()) {
            Ok(ip) => ip.is_loopback() || own_addresses.contains(&ip),
            Err(_) => server.split(':').next() == Some("localhost"),
        };
        Self { own_node: (!servers.is_empty() && !servers.iter().any(is_here)).then(|| node.to_string()) }
    }

    pub(super) fn admits(&self, instance: &ServiceRegistration) -> bool {
        self.own_node.as_ref().is_none_or(|own| *own == instance.node_id)
            || !instance.address.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    }
}
