//! Nodes that a group depends on, and that are down or take no allocations.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::why::Reason;
use orch_model::Node;
use orch_model::allocation::ClientStatus;
use orch_model::node::NodeStatus;
use orch_model::volume::VolumeAsk;

use super::command::short_id;
use super::group::Group;
use super::{Reasons, Weight, count, verb};

/// Instances without a node whose volumes are looked up. Each lookup visits all nodes.
const MAX_INSTANCES: usize = 8;

impl Group<'_> {
    /// A volume of an unplaced instance that no ready node has, as the end of a sentence.
    pub(super) fn unreachable_volume(&self) -> Option<Reason> {
        let placed = self.allocs.iter().filter(|alloc| !alloc.is_terminal() && !alloc.transition.migrate);
        let placed: BTreeSet<_> =
            placed.filter(|it| it.client_status != ClientStatus::Unknown).map(|it| it.index).collect();
        let instances = if self.runs_on_every_node() { 1 } else { u32::try_from(self.spec.count).unwrap_or(0) };
        let vacant = (0..instances).filter(|index| !placed.contains(index)).take(MAX_INSTANCES);
        let mut asks = vacant.flat_map(|index| self.state.volume_asks(&self.job.key(), self.spec, index));
        asks.find_map(|ask| self.unreachable(&ask))
    }

    fn unreachable(&self, ask: &VolumeAsk) -> Option<Reason> {
        let holders: Vec<&Node> =
            self.state.nodes().map(|node| &**node).filter(|node| self.has_volume(node, ask)).collect();
        if holders.iter().any(|node| node.is_ready()) {
            return None;
        }
        let name = &ask.source;
        let text = match holders[..] {
            [] => format!("no node has the volume {name}"),
            [node] => {
                format!("volume {name} is only on node {:?}, which is {}", node.described.name, unavailability(node))
            }
            _ => format!("volume {name} is only on {} nodes that take no allocations", holders.len()),
        };
        let command = holders.first().map(|node| status_command(node)).unwrap_or_default();
        Some(Reason { text, command, ..Reason::default() })
    }

    fn has_volume(&self, node: &Node, ask: &VolumeAsk) -> bool {
        let mut dynamic = self.state.host_volumes_of_node(&node.id);
        if let Some(claimed) = ask.claimed {
            return dynamic.any(|volume| volume.id == claimed);
        }
        // Nodes list the dynamic volumes of all namespaces.
        node.described.host_volumes.get(&ask.source).is_some_and(|volume| volume.id.is_none())
            || dynamic.any(|volume| volume.name == ask.source && volume.namespace == ask.namespace)
    }

    /// Allocations that were lost with their nodes, and have no replacement.
    pub(super) fn add_lost(&self, reasons: &mut Reasons) {
        if self.unplaced.is_none() && !self.runs_on_every_node() {
            return;
        }
        let lost = self.allocs.iter().filter(|alloc| alloc.client_status == ClientStatus::Lost && alloc.next.is_none());
        let down: Vec<_> = lost
            .filter_map(|alloc| self.state.node(&alloc.node_id))
            .filter(|node| node.status == NodeStatus::Down)
            .collect();
        let nodes: BTreeMap<_, _> = down.iter().map(|node| (node.id, node)).collect();
        let Some((_, first)) = nodes.first_key_value() else { return };
        let cause = match nodes.len() {
            1 => format!("node {:?} is down", first.described.name),
            number => format!("{number} nodes are down"),
        };
        let text =
            format!("{} {} lost, because {cause}", count(down.len(), "allocation"), verb(down.len(), "is", "are"));
        // Before the obstacles of the other nodes, which are no news. The reason about a volume names its node itself.
        let is_cause = self.unplaced.is_some() && self.unreachable_volume().is_none();
        let weight = if is_cause { Weight::Stuck } else { Weight::Waiting };
        let text = if is_cause { format!("{text}, and no other node can take over") } else { text };
        reasons.push(weight, Reason { text, command: status_command(first), ..Reason::default() });
    }
}

/// Why a node that is not ready takes no allocations.
pub(super) fn unavailability(node: &Node) -> &'static str {
    match node.status {
        NodeStatus::Down => "down",
        NodeStatus::Disconnected => "disconnected",
        NodeStatus::Initializing => "initializing",
        NodeStatus::Ready if node.drain.is_some() => "being drained",
        NodeStatus::Ready => "ineligible",
    }
}

pub(super) fn status_command(node: &Node) -> String {
    format!("orch node status {}", short_id(&node.id))
}
