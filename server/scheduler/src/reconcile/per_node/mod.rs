//! Jobs that run one instance of a group on every node that fits: `system` and `sysbatch`.

use std::fmt;
use std::sync::Arc;

use orch_model::allocation::StopReason;
use orch_model::job::UpdateStrategy;
use orch_model::plan::Stop;
use orch_model::serving::InstanceId;
use orch_model::{Allocation, NodeId};

use super::canaries::percentage;
use super::group::GroupReconciler;
use super::slots::{Slot, SlotHolder};
use super::strategy::Strategy;
use super::versions::RequiredUpdate;
use super::{GroupDecisions, PlacedVersion, PlacementRequest, stop};

/// Fitness of the nodes for one group, by the rows of the usage view.
#[derive(Clone, Copy)]
pub struct GroupNodes<'s> {
    /// The node of each row.
    pub ids: &'s [NodeId],
    /// The fitness of each row.
    pub fitness: &'s [Fitness],
    /// The turn of each row in a staged rollout; empty for other groups.
    pub turns: &'s [NodeTurn],
    /// The row of a node; `None` if the node is gone.
    pub row_of: &'s dyn Fn(&NodeId) -> Option<u32>,
}

impl fmt::Debug for GroupNodes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("GroupNodes").field("fitness", &self.fitness).finish_non_exhaustive()
    }
}

/// Whether a node should have an instance of a group that runs on every node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fitness {
    /// The node should have an instance.
    Eligible,
    /// The node keeps an existing instance but gets no new one: it accepts no new allocations, or joined after a
    /// `sysbatch` job was submitted.
    KeepOnly,
    /// A constraint, driver or volume excludes it. It keeps an existing instance until the job changes, because drivers
    /// and attributes may be missing for a moment only.
    Infeasible,
    /// The node is in another datacenter or node pool, or the row is vacant.
    OutOfScope,
}

/// The place of a node in a staged rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NodeTurn {
    pub stage: usize,
    /// Whether the node has resources for a first instance. A full node would take up a step for ever.
    pub has_room: bool,
}

/// One instance on each eligible node, numbered by the node's row.
pub(super) struct PerNode<'s> {
    nodes: GroupNodes<'s>,
}

impl<'s> PerNode<'s> {
    pub(super) const fn new(nodes: GroupNodes<'s>) -> Self {
        Self { nodes }
    }

    fn fitness(&self, instance: u32) -> Fitness {
        self.nodes.fitness.get(instance as usize).copied().unwrap_or(Fitness::OutOfScope)
    }

    /// Why an allocation must stop without a replacement; `None` if it may stay, or is replaced on its node.
    fn objection(&self, slot: &Slot<'_>, group: &GroupReconciler<'_, '_>) -> Option<StopReason> {
        let fitness = self.fitness(slot.instance);
        let runs_once = group.is_batch;
        let member = match slot.holder.as_ref()? {
            // The node is drained: the instance of one node does not move to another.
            SlotHolder::Migrating(_) => return Some(StopReason::NodeTainted),
            // Its node is disconnected, so a stop would not reach it.
            SlotHolder::Disconnected(_) | SlotHolder::Finished(_) => return None,
            // The allocation would be replaced, which its node does not allow now.
            SlotHolder::Failed(_) if !runs_once && fitness != Fitness::Eligible => {
                return Some(StopReason::NodeTainted);
            }
            SlotHolder::Live(member) | SlotHolder::Failed(member) => member,
        };
        // Older versions stay as they are until the new version is promoted, and while its deployment is held.
        let is_kept = group.canaries.is_some() || group.pace.is_held();
        let update = if is_kept { RequiredUpdate::Current } else { member.update };
        match (fitness, update) {
            (Fitness::Eligible, _) | (Fitness::KeepOnly, RequiredUpdate::Current | RequiredUpdate::InPlace) => None,
            (Fitness::KeepOnly, RequiredUpdate::Destructive) => Some(StopReason::NodeTainted),
            (Fitness::Infeasible, RequiredUpdate::Current) => None,
            (Fitness::Infeasible, RequiredUpdate::InPlace | RequiredUpdate::Destructive) | (Fitness::OutOfScope, _) => {
                Some(StopReason::NotNeeded)
            }
        }
    }
}

impl Strategy for PerNode<'_> {
    fn instance_of(&self, alloc: &Allocation) -> u32 {
        (self.nodes.row_of)(&alloc.node_id).unwrap_or(u32::MAX)
    }

    fn id_of(&self, instance: u32) -> Option<InstanceId> {
        self.nodes.ids.get(instance as usize).copied().map(InstanceId::Node)
    }

    fn count(&self) -> Option<usize> {
        None
    }

    fn turn_of(&self, node: &NodeId) -> Option<NodeTurn> {
        let turns = Some(self.nodes.turns).filter(|turns| !turns.is_empty())?;
        turns.get((self.nodes.row_of)(node)? as usize).copied()
    }

    fn canaries(&self, update: &UpdateStrategy, outdated: usize) -> usize {
        percentage(update, outdated)
    }

    fn runs_canaries_beside(&self) -> bool {
        false
    }

    fn fresh<'a>(&self, instance: u32) -> PlacementRequest<'a> {
        PlacementRequest { node: self.nodes.ids.get(instance as usize).copied(), ..PlacementRequest::new(0) }
    }

    fn replacement<'a>(&self, previous: &'a Arc<Allocation>, reason: StopReason) -> PlacementRequest<'a> {
        PlacementRequest { index: 0, node: Some(previous.node_id), ..PlacementRequest::replacing(previous, reason) }
    }

    fn stop_surplus(&self, group: &GroupReconciler<'_, '_>, slots: &mut [Slot<'_>], stops: &mut Vec<Stop>) {
        for slot in slots {
            if let Some(SlotHolder::Failed(member)) = slot.holder
                && self.fitness(slot.instance) == Fitness::KeepOnly
                && !group.is_batch
                && (member.alloc.previous.is_some() || member.alloc.is_tolerated_failure())
            {
                // The allocation waits for its node. A stop would end the older version that may stand in for it, and
                // the failed version would be placed anew.
                slot.holder = Some(SlotHolder::Disconnected(member.alloc));
            }
            if let Some(SlotHolder::Live(member)) = slot.holder
                && (self.fitness(slot.instance), member.update) == (Fitness::KeepOnly, RequiredUpdate::Destructive)
                && !group.is_batch
            {
                // Its node takes no replacement now, and the old version is better than none.
                slot.holder = Some(SlotHolder::Disconnected(member.alloc));
            }
            if let Some(reason) = self.objection(slot, group) {
                stops.extend(slot.vacate().map(|alloc| stop(group.input, alloc, reason)));
            }
        }
    }

    fn fill<'a>(&self, group: &GroupReconciler<'_, 'a>, slots: &[Slot<'a>], decisions: &mut GroupDecisions<'a>) {
        decisions.has_no_node = !self.nodes.fitness.contains(&Fitness::Eligible) && slots.is_empty();
        let proven = proven_version(group, slots);
        let mut known = slots.iter().peekable();
        for (fitness, instance) in self.nodes.fitness.iter().zip(0_u32..) {
            if *fitness != Fitness::Eligible {
                continue;
            }
            while known.next_if(|slot| slot.instance < instance).is_some() {}
            let slot = known.peek().copied().filter(|slot| slot.instance == instance);
            if slot.is_none_or(|slot| slot.holder.is_none()) {
                let previous = slot.and_then(|slot| slot.replaces);
                let had_current = previous.is_some_and(|previous| previous.job.version == group.job.version);
                decisions.placements.extend(match proven {
                    Some(like) if !had_current => {
                        let version = group.serving_version(instance).unwrap_or_else(|| PlacedVersion::like(like));
                        let previous = previous.or(slot.and_then(|slot| slot.left_data));
                        Some(PlacementRequest { version, previous, ..self.fresh(instance) })
                    }
                    Some(_) | None => group.fill(instance, slot),
                });
            }
        }
    }
}

/// An allocation of the version that nodes without an instance get while a staged rollout is paused or has failed.
fn proven_version<'a>(group: &GroupReconciler<'_, 'a>, slots: &[Slot<'a>]) -> Option<&'a Arc<Allocation>> {
    let is_staged = group.group.update.as_ref().is_some_and(UpdateStrategy::is_staged);
    if !is_staged || !group.pace.is_held() || group.canaries.is_some() {
        return None;
    }
    let allocs = slots.iter().filter_map(|slot| slot.holder.map(|holder| holder.alloc()).or(slot.replaces));
    allocs
        .filter(|alloc| alloc.job.version != group.job.version && alloc.is_healthy())
        .max_by_key(|alloc| alloc.job.version)
}
