//! Strategies: which instances a group should have. For the reconciler, this is the only difference between types of
//! jobs.

use std::sync::Arc;

use orch_model::allocation::StopReason;
use orch_model::job::{TaskGroup, UpdateStrategy};
use orch_model::plan::Stop;
use orch_model::serving::InstanceId;
use orch_model::{Allocation, NodeId};

use super::group::GroupReconciler;
use super::per_node::{GroupNodes, NodeTurn, PerNode};
use super::replicated::Replicated;
use super::slots::Slot;
use super::{GroupDecisions, PlacementRequest};

/// Decides which instances of a group should exist.
///
/// The rest is the same for every type: which allocation holds an instance, when a failed one is replaced, and how fast a
/// new version takes over.
pub(super) trait Strategy {
    /// The number of the instance that an allocation belongs to. Live allocations of one number are duplicates.
    fn instance_of(&self, alloc: &Allocation) -> u32;

    /// The ID of the instance with this number; `None` if its node is gone.
    fn id_of(&self, instance: u32) -> Option<InstanceId>;

    /// How many instances should exist; `None` if the nodes of the cluster decide it.
    fn count(&self) -> Option<usize>;

    /// The place of a node in a staged rollout; `None` if the group has no stages.
    fn turn_of(&self, _: &NodeId) -> Option<NodeTurn> {
        None
    }

    /// How many canaries precede an update that replaces `outdated` allocations.
    fn canaries(&self, update: &UpdateStrategy, outdated: usize) -> usize;

    /// Whether canaries run beside the allocations that they may replace. Otherwise each takes the place of one.
    fn runs_canaries_beside(&self) -> bool;

    /// A new allocation for an instance.
    fn fresh<'a>(&self, instance: u32) -> PlacementRequest<'a>;

    /// A new allocation in place of `previous`, which stops for it.
    fn replacement<'a>(&self, previous: &'a Arc<Allocation>, reason: StopReason) -> PlacementRequest<'a> {
        PlacementRequest::replacing(previous, reason)
    }

    /// Stops the holders of instances that should not exist, and vacates their slots.
    fn stop_surplus(&self, group: &GroupReconciler<'_, '_>, slots: &mut [Slot<'_>], stops: &mut Vec<Stop>);

    /// Asks for a new allocation for each instance that should exist and has no holder.
    fn fill<'a>(&self, group: &GroupReconciler<'_, 'a>, slots: &[Slot<'a>], decisions: &mut GroupDecisions<'a>);
}

/// The strategy for a group; `nodes` are given if its job runs on every node.
pub(super) fn for_group<'s>(group: &TaskGroup, nodes: Option<GroupNodes<'s>>) -> Box<dyn Strategy + 's> {
    match nodes {
        Some(nodes) => Box::new(PerNode::new(nodes)),
        None => Box::new(Replicated::new(group.count)),
    }
}
