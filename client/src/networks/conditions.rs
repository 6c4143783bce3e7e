//! The conditions of a node that harm the mesh.

use orch_host::routes;
use orch_model::mesh::ENDPOINT_ATTRIBUTE;
use orch_model::node::{ConditionKind, NodeCondition, NodeDescription};

use super::Networks;

impl Networks {
    /// Blocks.
    pub(crate) fn conditions(&self, node: &NodeDescription) -> Vec<NodeCondition> {
        let closed = self.closed_link_port(node).into_iter().chain(self.closed_node_port());
        let mut conditions: Vec<_> =
            closed.map(|text| NodeCondition { kind: ConditionKind::MeshPortClosed, text }).collect();
        conditions.extend(self.overlap(node).map(|text| NodeCondition { kind: ConditionKind::MeshOverlap, text }));
        conditions.extend(self.proxy_conditions());
        conditions
    }

    fn proxy_conditions(&self) -> Vec<NodeCondition> {
        let mut conditions = Vec::new();
        for (name, faults) in [("ingress", &self.ingress_faults), ("relay of the mesh", &self.relay_faults)] {
            if let Some(error) = faults.failure() {
                let text = format!("Its {name} does not work: {error}");
                conditions.push(NodeCondition { kind: ConditionKind::ProxyDown, text });
            }
            let addresses = faults.unreachable();
            let Some(first) = addresses.first() else { continue };
            let more = if addresses.len() > 1 { " and others" } else { "" };
            let text =
                format!("Its {name} cannot connect to a ready instance at {first}{more}: a firewall may drop that");
            conditions.push(NodeCondition { kind: ConditionKind::Unreachable, text });
        }
        conditions
    }

    fn overlap(&self, node: &NodeDescription) -> Option<String> {
        if !node.has_feature("mesh") {
            return None;
        }
        let range = self.cluster.lock().as_ref()?.range;
        let route = routes::overlap(&routes::networks(), range)?;
        Some(format!(
            "Its network {route} overlaps the mesh's range {range}, so groups in the mesh and those machines cannot reach \
             each other: set server.mesh_cidr to another range"
        ))
    }

    fn closed_link_port(&self, node: &NodeDescription) -> Option<String> {
        if let Some(error) = &*self.link_port_error.lock() {
            return Some(format!("Other nodes cannot call its groups in the mesh: {error}"));
        }
        // A node on loopback takes no links.
        node.attributes.get(ENDPOINT_ATTRIBUTE)?;
        let port = self.listeners.mesh.port;
        let remedy = self.firewall.lock().remedy_for(port, &self.bridge_name)?;
        Some(format!(
            "Its firewall drops connections to TCP port {port}, at which other nodes call its groups in the mesh: run `{remedy}`"
        ))
    }

    fn closed_node_port(&self) -> Option<String> {
        let closed = self.closed_node_ports.lock();
        let (address, error) = closed.first_key_value()?;
        Some(format!("It cannot open the node port {address}: {error}"))
    }
}
