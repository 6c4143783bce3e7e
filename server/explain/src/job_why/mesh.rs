//! Allocations in the mesh whose node has a condition that harms it.

use std::collections::BTreeSet;

use orch_api::why::{Reason, ReasonCode};

use super::group::Group;
use crate::reasons::{Reasons, Weight};

/// Nodes that one group's explanation names.
const MAX_NODES: usize = 3;

impl Group<'_> {
    pub(super) fn add_mesh_conditions(&self, reasons: &mut Reasons) {
        if !self.spec.is_in_mesh() {
            return;
        }
        let ids: BTreeSet<_> =
            self.allocs.iter().filter(|alloc| !alloc.is_terminal()).map(|alloc| alloc.node_id).collect();
        let nodes = ids.iter().filter_map(|id| self.state.node(id));
        for node in nodes.filter(|node| node.described.mesh_conditions().next().is_some()).take(MAX_NODES) {
            for condition in node.described.mesh_conditions() {
                let text = format!("Node {:?}: {}", node.described.name, condition.text);
                reasons.push(Weight::Problem, Reason { code: ReasonCode::Network, text, ..Reason::default() });
            }
        }
    }
}
