//! A node as the templates of tasks see it.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Node;
use crate::ids::NodeId;

/// The name and address of a node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct ListedNode {
    #[schemars(with = "String")]
    pub id: NodeId,
    pub name: String,
    pub datacenter: String,
    /// Its address in the default host network, at which its services are registered.
    pub address: String,
}

impl ListedNode {
    pub fn of(node: &Node) -> Self {
        let described = &node.described;
        let address = described.attributes.get("unique.network.ip-address").cloned().unwrap_or_default();
        Self { id: node.id, name: described.name.clone(), datacenter: described.datacenter.clone(), address }
    }
}
