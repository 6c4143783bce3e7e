//! What would have to change for a group to find a node.
//!
//! Each node is checked against all rules of the group. A node that breaks a single rule is a near miss: it could take
//! another allocation if that rule were relaxed.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::evaluation::NearMiss;
use orch_model::node::{Eligibility, NodeStatus};
use orch_model::plan::Misfit;
use orch_model::units::{MebiBytes, Mhz};
use orch_model::{Node, NodeId};

use super::evaluate::{free_devices, is_crowded, lowest_cores, port_usage, usage_on, volumes_fit};
use super::group_context::GroupContext;
use super::{GroupVersions, NodeAdjustment, Placer};
use crate::feasible::DeviceChoice;
use crate::memo::Feasibility;
use crate::obstacle::Obstacle;
use crate::ports::static_ports_fit;
use crate::rank::{Candidate, NO_DELTA};
use crate::reconcile::PlacementRequest;

/// Number of near misses that are reported for a group.
const MAX_NEAR_MISSES: usize = 5;

/// A change that would let a group run on more nodes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Change {
    /// Request less of a resource. The amount differs between nodes.
    LessCpu,
    LessMemory,
    LessDisk,
    /// Any other change, in words that follow "it would fit on 3 nodes".
    Other(String),
}

/// The changes that a node needs, with the missing amounts.
type Needed = Vec<(Change, u64)>;

impl<'a> Placer<'a> {
    /// The single changes that would let another allocation of a group run somewhere; the most effective ones first.
    ///
    /// Requests that are bound to a node are only compared with that node.
    pub(crate) fn near_misses(
        &mut self,
        group: u16,
        versions: &GroupVersions<'a>,
        unplaced: &[PlacementRequest<'a>],
    ) -> Vec<NearMiss> {
        let current = versions.newest();
        let Some(spec) = current.job.task_groups.get(usize::from(current.position)) else { return Vec::new() };
        let volumes = self.volume_needs(spec, unplaced.first());
        let feasibility = &current.feasibility;
        let context = self.context(group, feasibility, &volumes);
        let bound_to: BTreeSet<NodeId> = unplaced.iter().filter_map(|request| request.node).collect();
        let planned = self.planned.by_row().clone();
        let mut unmet_by_class: Vec<Option<Vec<String>>> = vec![None; self.table.classes.len()];
        let mut found: BTreeMap<Change, Vec<u64>> = BTreeMap::new();
        let mut needed = Needed::new();
        let rows = self.state.usage().chunks().iter().flat_map(|chunk| chunk.iter());
        for ((row, row_id), class) in rows.zip(0_u32..).zip(&self.table.class_of) {
            let Some(node) = row.node.as_deref() else { continue };
            if !bound_to.is_empty() && !bound_to.contains(&node.id) {
                continue;
            }
            let Some(unmet) = unmet_by_class.get_mut(*class as usize) else { continue };
            let unmet = unmet.get_or_insert_with(|| feasibility.rules.unmet_by_class(node));
            if unmet.len() > 1 {
                continue;
            }
            needed.clear();
            needed.extend(unmet.iter().map(|change| (Change::Other(change.clone()), 0)));
            // Rows lie side by side in memory and nodes do not, so reading a node costs a cache miss.
            if !row.ready {
                needed.extend(availability(node).map(|change| (Change::Other(change.to_owned()), 0)));
            }
            needed.extend(feasibility.rules.unmet_by_node(node).map(|change| (Change::Other(change), 0)));
            if needed.len() > 1 {
                continue;
            }
            let mut candidate = Candidate::new(row, row_id, *class, 0);
            candidate.delta = planned.get(&row_id).copied().unwrap_or(NO_DELTA);
            if !self.add_lacking_room(&context, feasibility, &candidate, &mut needed) {
                continue;
            }
            if let [(change, amount)] = needed.as_slice() {
                found.entry(change.clone()).or_default().push(*amount);
            }
        }
        let mut near_misses: Vec<NearMiss> =
            found.into_iter().map(|(change, amounts)| change.report(&amounts)).collect();
        near_misses.sort_by_key(|near_miss| std::cmp::Reverse(near_miss.nodes));
        near_misses.truncate(MAX_NEAR_MISSES);
        near_misses
    }

    /// Adds the changes that would give a feasible node room. False if no change would.
    fn add_lacking_room(
        &self,
        context: &GroupContext<'_>,
        feasibility: &Feasibility,
        candidate: &Candidate<'a>,
        needed: &mut Needed,
    ) -> bool {
        let rules = context.rules;
        let row = candidate.row;
        let delta = self.planned.get(candidate.delta);
        let nothing = NodeAdjustment::default();
        let asked = usage_on(rules, row);
        let wanted = delta.map_or(row.used, |delta| delta.used(row)).saturating_add(asked);
        let amounts = [
            (Change::LessCpu, u64::from(asked.cpu.0), u64::from(wanted.cpu.0), u64::from(row.capacity.cpu.0)),
            (Change::LessMemory, asked.memory.0, wanted.memory.0, row.capacity.memory.0),
            (Change::LessDisk, asked.disk.0, wanted.disk.0, row.capacity.disk.0),
        ];
        for (change, asked, wanted, capacity) in amounts {
            let missing = wanted.saturating_sub(capacity);
            if missing > 0 && missing >= asked {
                return false;
            }
            needed.extend((missing > 0).then_some((change, missing)));
        }
        let allocs = delta.map_or(row.allocs, |delta| row.allocs.saturating_add(delta.allocs));
        let mut obstacles = Vec::new();
        obstacles.extend(is_crowded(context, delta, &nothing).then_some(Obstacle::DistinctHosts));
        obstacles.extend(context.limits.obstacle(candidate.row_id, candidate.class));
        obstacles
            .extend((row.max_allocs > 0 && allocs >= row.max_allocs).then_some(Obstacle::Exhausted(Misfit::MaxAllocs)));
        if rules.ask.cores > 0 && lowest_cores(rules, row, delta, &nothing).is_none() {
            obstacles.push(Obstacle::Exhausted(Misfit::Cores));
        }
        obstacles.extend(static_ports_fit(&rules.ask.ports, &port_usage(row, delta, &nothing)).err());
        obstacles.extend(volumes_fit(context.volumes, row, delta, &nothing).err());
        if !rules.devices.is_empty()
            && row.node.as_deref().is_some_and(|node| rules.has_devices(node))
            && DeviceChoice::find(&rules.devices, row.device_groups(), free_devices(row, delta, &nothing)).is_none()
        {
            obstacles.push(Obstacle::Exhausted(Misfit::Devices));
        }
        if needed.is_empty() && obstacles.is_empty() {
            // All that is left to lack is the right to the free room.
            obstacles.extend(self.check_room(context, candidate).err().filter(|it| *it != Obstacle::FullDisk));
        }
        needed.extend(obstacles.iter().map(|obstacle| (Change::Other(obstacle.remedy(feasibility)), 0)));
        true
    }
}

impl Change {
    /// Of the missing amounts on all nodes, the smallest counts.
    fn report(self, amounts: &[u64]) -> NearMiss {
        let least = amounts.iter().min().copied().unwrap_or_default();
        let nodes = amounts.iter().filter(|amount| **amount == least).count();
        let change = match self {
            Self::LessCpu => format!("with {} less CPU", Mhz(u32::try_from(least).unwrap_or(u32::MAX))),
            Self::LessMemory => format!("with {} less memory", MebiBytes(least)),
            Self::LessDisk => format!("with {} less disk space", MebiBytes(least)),
            Self::Other(text) => text,
        };
        NearMiss { change, nodes: u32::try_from(nodes).unwrap_or(u32::MAX) }
    }
}

/// The change that would make a node available; `None` if it is.
fn availability(node: &Node) -> Option<&'static str> {
    match (node.status, node.eligibility) {
        (NodeStatus::Ready, Eligibility::Eligible) => None,
        (NodeStatus::Ready, Eligibility::Ineligible) if node.drain.is_some() => Some("if they were not being drained"),
        (NodeStatus::Ready, Eligibility::Ineligible) => Some("if they were eligible"),
        (NodeStatus::Initializing | NodeStatus::Disconnected | NodeStatus::Down, _) => Some("if they were up"),
    }
}
