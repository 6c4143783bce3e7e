//! Chooses the node for a new dynamic host volume.

use std::collections::BTreeMap;
use std::fmt;

use orch_model::error_code::ErrorCode;
use orch_model::job::Constraint;
use orch_model::seed::Seed;
use orch_model::{HostVolume, MebiBytes, Node, NodeId};
use orch_state::State;

use crate::feasible::CompiledConstraint;

/// A host volume to create.
#[derive(Debug, Clone, Copy)]
pub struct VolumeRequirements<'a> {
    /// Name, unique on its node.
    pub name: &'a str,
    /// Node pool; empty or `all` allows every node.
    pub pool: &'a str,
    /// Constraints on the node.
    pub constraints: &'a [Constraint],
    /// The only node allowed, if set.
    pub node: Option<NodeId>,
    /// The plugin that creates it; empty for an existing directory.
    pub plugin: &'a str,
    /// Space that it takes from the node's disk at once.
    pub disk: MebiBytes,
}

impl<'a> VolumeRequirements<'a> {
    /// The requirements of a volume that its plugin creates on `node`, or on any node.
    pub fn of(volume: &'a HostVolume, node: Option<NodeId>) -> Self {
        let HostVolume { name, node_pool, constraints, plugin_id, capacity_min, capacity, .. } = volume;
        let bytes = if plugin_id == HostVolume::LOOP { *capacity_min.max(capacity) } else { 0 };
        Self { name, pool: node_pool, constraints, node, plugin: plugin_id, disk: MebiBytes(bytes.div_ceil(1 << 20)) }
    }
}

/// No node can hold a volume: the number of nodes checked, and how many of them each reason excludes.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct NoSuitableNode {
    nodes: u32,
    reasons: BTreeMap<String, u32>,
    is_constrained: bool,
}

const NAME_TAKEN: &str = "a volume of that name";

impl NoSuitableNode {
    /// The code of the error.
    pub fn code(&self) -> ErrorCode {
        if self.reasons.contains_key(NAME_TAKEN) {
            ErrorCode::VolumeNameTaken
        } else if self.is_constrained {
            ErrorCode::VolumeConstraint
        } else {
            ErrorCode::Invalid
        }
    }
}

impl fmt::Display for NoSuitableNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "no node can hold the volume: {} looked at", self.nodes)?;
        self.reasons.iter().try_for_each(|(reason, count)| write!(f, ", {count} filtered by {reason:?}"))
    }
}

/// Chooses the feasible node with the fewest dynamic volumes; `seed` breaks ties.
pub fn volume_node(state: &State, requirements: &VolumeRequirements<'_>, seed: Seed) -> Result<NodeId, NoSuitableNode> {
    let constraints: Vec<_> = requirements.constraints.iter().map(CompiledConstraint::new).collect();
    let mut refusal = NoSuitableNode { nodes: 0, reasons: BTreeMap::new(), is_constrained: false };
    let mut best = None;
    for node in state.nodes().filter(|node| requirements.node.is_none_or(|wanted| wanted == node.id)) {
        refusal.nodes += 1;
        if let Some(reason) = rejection(state, requirements, &constraints, node) {
            refusal.is_constrained |= constraints.iter().any(|constraint| constraint.text() == reason);
            *refusal.reasons.entry(reason).or_default() += 1;
            continue;
        }
        let rank = (state.host_volumes_of_node(&node.id).count(), seed.rank(node.id.as_uuid()), node.id);
        best = best.min(Some(rank)).or(Some(rank));
    }
    best.map(|(.., node)| node).ok_or(refusal)
}

/// Why one node cannot hold a volume.
pub(crate) fn rejection_of(state: &State, requirements: &VolumeRequirements<'_>, node: &Node) -> Option<String> {
    let constraints: Vec<_> = requirements.constraints.iter().map(CompiledConstraint::new).collect();
    let refusal = rejection(state, requirements, &constraints, node)?;
    Some(if node.is_ready() { format!("filtered by {refusal:?}") } else { "it is not ready, or not eligible".into() })
}

fn rejection(
    state: &State,
    requirements: &VolumeRequirements<'_>,
    constraints: &[CompiledConstraint],
    node: &Node,
) -> Option<String> {
    if !node.is_ready() {
        return Some("node is not ready".into());
    }
    if !matches!(requirements.pool, "" | "all") && requirements.pool != node.described.node_pool {
        return Some("node pool".into());
    }
    let is_taken = node.described.host_volumes.contains_key(requirements.name)
        || state.host_volumes_of_node(&node.id).any(|volume| volume.name == requirements.name);
    if is_taken {
        return Some(NAME_TAKEN.into());
    }
    let VolumeRequirements { plugin, disk, .. } = *requirements;
    let has_plugin = || node.described.attributes.contains_key(&format!("plugins.host_volume.{plugin}.version"));
    if !matches!(plugin, "" | HostVolume::MKDIR) && !has_plugin() {
        return Some(format!("no host volume plugin {plugin}"));
    }
    if state.usage().row(&node.id).is_some_and(|row| row.capacity.disk.saturating_sub(row.used.disk) < disk) {
        return Some("too little free disk".into());
    }
    constraints.iter().find(|constraint| !constraint.holds(node)).map(|constraint| constraint.text().to_owned())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use orch_model::ids::RaftId;
    use orch_model::job::Operator;
    use orch_model::volume::VolumeState;
    use orch_model::{HostVolume, Timestamp, testing};
    use orch_state::commands::{PutHostVolume, RegisterNode};
    use orch_state::{Command, Entry, RULES, apply};

    use super::*;

    fn state() -> State {
        let mut state = State::default();
        let mut commands = Vec::new();
        for number in 1..=3 {
            let builder = testing::node(number).meta("rack", if number == 3 { "b" } else { "a" });
            let builder = if number == 2 { builder.host_volume("logs", false) } else { builder };
            commands.push(Command::RegisterNode(RegisterNode {
                node_id: testing::node(number).build().id,
                description: Arc::new(builder.description()),
                server: RaftId(1),
                seed: 1,
            }));
        }
        let volume = HostVolume { state: VolumeState::Pending, ..testing::host_volume(1, "data") };
        commands.push(Command::PutHostVolume(Box::new(PutHostVolume { volume })));
        for (index, command) in (1..).zip(commands) {
            apply(&mut state, index, &Entry::new(RULES, Timestamp(1), command));
        }
        state
    }

    #[test]
    fn a_volume_goes_to_the_feasible_node_with_the_fewest_volumes() {
        let state = state();
        let requirements = VolumeRequirements {
            name: "logs",
            pool: "default",
            constraints: &[],
            node: None,
            plugin: "mkdir",
            disk: MebiBytes(0),
        };
        let id = |number| testing::node(number).build().id;
        for seed in 0..20 {
            let chosen = volume_node(&state, &requirements, Seed::new(seed));
            assert_eq!(chosen, Ok(id(3)), "node 1 has a volume, and node 2 one of that name");
        }
        let rack = [Constraint::new("${meta.rack}", Operator::Equal, "a")];
        assert_eq!(
            volume_node(&state, &VolumeRequirements { constraints: &rack, ..requirements }, Seed::new(1)),
            Ok(id(1))
        );
        let named = VolumeRequirements { node: Some(id(3)), constraints: &rack, ..requirements };
        let refusal = volume_node(&state, &named, Seed::new(1)).unwrap_err();
        assert_eq!(refusal.to_string(), "no node can hold the volume: 1 looked at, 1 filtered by \"${meta.rack} = a\"");
        let taken = VolumeRequirements { name: "data", node: Some(id(1)), ..requirements };
        assert!(volume_node(&state, &taken, Seed::new(1)).unwrap_err().to_string().contains("of that name"));
        let refusal = |requirements| volume_node(&state, &requirements, Seed::new(1)).unwrap_err().to_string();
        assert!(refusal(VolumeRequirements { plugin: "lvm", ..requirements }).contains("no host volume plugin lvm"));
        assert!(
            refusal(VolumeRequirements { disk: MebiBytes(1 << 40), ..requirements }).contains("too little free disk")
        );
        assert!(volume_node(&state, &VolumeRequirements { pool: "gpu", ..requirements }, Seed::new(1)).is_err());
    }
}
