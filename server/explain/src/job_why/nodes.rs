//! Nodes that a group depends on, and that are down or take no allocations.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::why::{Reason, ReasonCode};
use orch_model::allocation::ClientStatus;
use orch_model::node::NodeStatus;
use orch_model::volume::{VolumeAsk, VolumeCapability, VolumeState};
use orch_model::{Node, Timestamp};

use super::group::Group;
use crate::command::{command, short_id, status_command};
use crate::excluded_nodes::unavailability;
use crate::reasons::{Reasons, Weight};
use crate::wording::{count, verb};

/// Instances without a node whose volumes are looked up. Each lookup visits all nodes.
const MAX_INSTANCES: usize = 8;

impl Group<'_> {
    /// A volume of an unplaced instance that no ready node has or can give to it, as the end of a sentence.
    pub(super) fn unreachable_volume(&self) -> Option<Reason> {
        let placed = self.allocs.iter().filter(|alloc| !alloc.is_terminal() && !alloc.transition.migrate);
        let placed: BTreeSet<_> =
            placed.filter(|alloc| alloc.client_status != ClientStatus::Unknown).map(|alloc| alloc.index).collect();
        let instances = if self.runs_on_every_node() { 1 } else { u32::try_from(self.spec.count).unwrap_or(0) };
        let vacant = (0..instances).filter(|index| !placed.contains(index)).take(MAX_INSTANCES);
        let key = self.job.key();
        // A canary, and a system job on its next node, repeat an index that is placed.
        let has_canaries = self.spec.update.as_ref().is_some_and(|update| update.canary() > 0);
        let vacant = vacant.chain((has_canaries || self.runs_on_every_node()).then_some(0));
        if let Some(reason) = vacant.clone().find_map(|index| self.lost_claim(index)) {
            return Some(reason);
        }
        let mut asks = vacant.clone().flat_map(|index| self.state.volume_asks(&key, self.spec, index));
        let mut csi = vacant.flat_map(|index| self.spec.csi_volumes(&key.namespace, index));
        asks.find_map(|ask| self.unreachable(&ask))
            .or_else(|| csi.find_map(|ask| crate::volumes::csi::unavailable(self.state, &ask, &key)))
    }

    /// The claim of an instance on a configured volume that its node no longer has.
    fn lost_claim(&self, index: u32) -> Option<Reason> {
        let key = self.job.key();
        for ask in self.spec.host_volumes(&key.namespace, index).filter(|ask| ask.sticky) {
            let Some(claim) = self.state.claim_of(&key, &self.spec.name, index, &ask.source) else { continue };
            let Some(node) = claim.configured_on else { continue };
            if self.state.node(&node).is_none_or(|node| node.described.configured_volume(&ask.source).is_none()) {
                let (name, node) = (&ask.source, short_id(&node));
                let text = format!(
                    "its data is on the sticky volume {name} of node {node}, which is gone: to start on another, delete the claim"
                );
                let command = command("volume claim delete", &key.namespace, &[&claim.id.to_string()]);
                return Some(Reason { code: ReasonCode::Volume, text, command, ..Reason::default() });
            }
        }
        None
    }

    fn unreachable(&self, ask: &VolumeAsk) -> Option<Reason> {
        let holders: Vec<&Node> =
            self.state.nodes().map(|node| &**node).filter(|node| self.has_volume(node, ask)).collect();
        let mut volumes = holders.iter().flat_map(|node| self.state.host_volumes_of_node(&node.id));
        let is_drained =
            |node| self.state.node(&node).is_some_and(|node| node.status == NodeStatus::Ready && !node.is_ready());
        let leaving = volumes
            .find(|volume| volume.name == ask.source && (volume.mobility.is_closed() || is_drained(volume.node_id)));
        if let Some((_, reason)) = leaving.and_then(|volume| crate::volumes::moves::move_of(self.state, volume)) {
            return Some(reason);
        }
        let ready = holders.iter().filter(|node| node.is_ready());
        let obstacles: Vec<_> = ready.map(|node| self.volume_obstacle(node, ask)).collect::<Option<_>>()?;
        if let Some(obstacle) = obstacles.into_iter().next() {
            return Some(obstacle);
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
        Some(Reason { code: ReasonCode::Volume, text, command, ..Reason::default() })
    }

    /// Why `node`, which has the volume, cannot give it to an allocation.
    fn volume_obstacle(&self, node: &Node, ask: &VolumeAsk) -> Option<Reason> {
        let name = &ask.source;
        let Some(volume) = self.state.host_volumes_of_node(&node.id).find(|volume| volume.name == *name) else {
            let is_refused = !ask.read_only && node.described.host_volumes.get(name)?.read_only;
            let text = format!("volume {name} is read-only on node {:?}: set `read_only`", node.described.name);
            return is_refused.then(|| Reason {
                code: ReasonCode::Volume,
                text,
                command: status_command(node),
                ..Reason::default()
            });
        };
        let modes = |capability: &VolumeCapability| {
            format!("{} with {}", capability.access.as_str(), capability.attachment.as_str())
        };
        let is_rival = |other: VolumeAsk| {
            let is_exclusive = ask.is_single_writer() || other.is_single_writer();
            other.source == *name && !ask.read_only && !other.read_only && is_exclusive
        };
        let text = if volume.state != VolumeState::Ready {
            let cause =
                crate::volumes::notices::condition(self.state, volume).map(|notice| format!(": {}", notice.text));
            format!("volume {name} is {}{}", volume.state, cause.unwrap_or_default())
        } else if !volume.capabilities.contains(&ask.capability) {
            let offered = volume.capabilities.iter().map(modes).collect::<Vec<_>>().join(" or ");
            format!(
                "volume {name} offers {offered}, but the job asks for {}: set `access_mode`",
                modes(&ask.capability)
            )
        } else if !volume.allows(ask) {
            format!("`read_only` of volume {name} does not match its `access_mode`")
        } else {
            let writer = self.state.users_of_volume(volume).find(|alloc| alloc.host_volumes().any(is_rival))?;
            let action = if writer.is_terminal() { "is still stopping" } else { "writes to it" };
            format!("volume {name} allows one writer, and allocation {} {action}", short_id(&writer.id))
        };
        let command = command("volume status", &volume.namespace, &[&short_id(&volume.id)]);
        Some(Reason { code: ReasonCode::Volume, text, command, ..Reason::default() })
    }

    fn has_volume(&self, node: &Node, ask: &VolumeAsk) -> bool {
        let mut dynamic = self.state.host_volumes_of_node(&node.id);
        if node.described.configured_volume(&ask.source).is_some() && ask.accepts_configured(node.id) {
            return true;
        }
        match ask.claimed {
            Some(claimed) => dynamic.any(|volume| volume.id == claimed),
            // Nodes list the dynamic volumes of all namespaces.
            None => dynamic.any(|volume| volume.name == ask.source && volume.namespace == ask.namespace),
        }
    }

    /// Adds the notice of a running allocation's volume, such as a paused export.
    /// Pending allocations report it in their task events.
    pub(super) fn add_volume_notice(&self, reasons: &mut Reasons) {
        if self.spec.volumes.is_empty() {
            return;
        }
        let running = self.allocs.iter().filter(|alloc| alloc.is_up());
        let found = running.flat_map(|alloc| self.state.volumes_of_alloc(alloc)).find_map(|volume| {
            let text = format!(
                "Volume {}: {}",
                volume.name,
                crate::volumes::notices::reported(self.state.node(&volume.node_id)?, volume)?
            );
            let command = command("volume status", &volume.namespace, &[&short_id(&volume.id)]);
            Some(Reason { code: ReasonCode::Volume, text, command, ..Reason::default() })
        });
        if let Some(reason) = found {
            reasons.push(Weight::Problem, reason);
        }
    }

    /// Allocations that were lost with their nodes, and have no replacement.
    pub(super) fn add_lost(&self, reasons: &mut Reasons) {
        if self.unplaced.is_none() && !self.runs_on_every_node() {
            return;
        }
        let lost =
            self.allocs.iter().filter(|alloc| alloc.client_status == ClientStatus::Lost && self.state.is_latest(alloc));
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
        reasons.push(
            weight,
            Reason { code: ReasonCode::NodeAway, text, command: status_command(first), ..Reason::default() },
        );
    }

    pub(super) fn add_disconnected(&self, reasons: &mut Reasons) {
        let unknown = self.tally.unknown;
        if unknown == 0 {
            return;
        }
        let mut text = format!("{} {} on disconnected nodes", count(unknown, "allocation"), verb(unknown, "is", "are"));
        let mut silent = self
            .allocs
            .iter()
            .filter(|alloc| alloc.client_status == ClientStatus::Unknown && self.state.is_latest(alloc));
        if let Some((node, limit)) =
            silent.find_map(|alloc| Some((alloc.node_id, alloc.task_group()?.stopped_after_loss()?)))
        {
            let is_restored = self.state.node(&node).is_some_and(|node| node.status == NodeStatus::Initializing);
            let first = if is_restored { "the 5 minutes that nodes have after a restore and " } else { "" };
            text += &format!(
                ", and replaced after {first}{limit} of silence, once stopped by stop_on_client_after; \
                 if the machine is off, `orch node purge {}` ends the wait",
                short_id(&node)
            );
        }
        let away = self.allocs.iter().filter(|alloc| alloc.client_status == ClientStatus::Unknown);
        let volume = away.flat_map(|alloc| self.state.volumes_of_alloc(alloc)).next();
        if let Some((volume, node)) = volume.and_then(|volume| Some((volume, self.state.node(&volume.node_id)?))) {
            text += &format!("; volume {} is on node {:?}", volume.name, node.described.name);
        }
        reasons.add(Weight::Waiting, ReasonCode::NodeAway, text, Timestamp::NONE);
    }
}
