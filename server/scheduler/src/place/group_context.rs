//! The rules and running counts of the group that is being placed.

use std::rc::Rc;

use super::reserved::ReservedRoom;
use super::{Placer, VolumeNeeds};
use crate::feasible::{GroupRules, RankingInputs};
use crate::memo::Feasibility;
use crate::rank::{PropertyLimits, Ranking, Spreads};

/// The group that is being placed, with its allocations counted per spread value and distinct property.
#[derive(Debug)]
pub(super) struct GroupContext<'r> {
    pub(super) group: u16,
    pub(super) rules: &'r GroupRules,
    pub(super) inputs: &'r RankingInputs,
    pub(super) spreads: Spreads<'r>,
    pub(super) limits: PropertyLimits<'r>,
    /// Volumes of each allocation.
    pub(super) volumes: &'r VolumeNeeds<'r>,
    pub(super) reserved: Rc<ReservedRoom<'r>>,
}

/// A node, by its row in the usage view.
#[derive(Debug, Clone, Copy)]
pub(super) struct NodeRef {
    pub(super) row_id: u32,
    pub(super) class: u32,
}

impl<'a> Placer<'a> {
    /// The context of `group`, with existing and planned allocations of the job counted.
    pub(super) fn context<'r>(
        &self,
        group: u16,
        feasibility: &'r Feasibility,
        volumes: &'r VolumeNeeds<'r>,
    ) -> GroupContext<'r>
    where
        'a: 'r,
    {
        let mut context = GroupContext {
            group,
            rules: &feasibility.rules,
            inputs: &feasibility.inputs,
            spreads: Spreads::new(&feasibility.rules.spreads, &feasibility.inputs),
            limits: PropertyLimits::new(&feasibility.rules, &feasibility.inputs),
            volumes,
            reserved: Rc::clone(&self.reserved),
        };
        if context.spreads.is_empty() && context.limits.is_empty() {
            return context;
        }
        for delta in self.planned.deltas() {
            let Some(class) = self.table.class_of.get(delta.row_id as usize) else { continue };
            let node_ref = NodeRef { row_id: delta.row_id, class: *class };
            for (other, count) in delta.live() {
                for _ in 0..*count {
                    context.add_alloc(node_ref, *other == group);
                }
            }
        }
        context
    }
}

impl GroupContext<'_> {
    /// Counts an allocation of the job.
    pub(super) fn add_alloc(&mut self, node_ref: NodeRef, is_of_group: bool) {
        self.limits.add_alloc(node_ref.row_id, node_ref.class, is_of_group);
        if is_of_group {
            self.spreads.count(self.inputs.spread_combination(node_ref.row_id, node_ref.class), true);
        }
    }

    /// Removes an allocation of the group. Candidates that were parked for its property values return to `ranking`.
    pub(super) fn remove_alloc(&mut self, node_ref: NodeRef, ranking: &mut Ranking<'_, '_>) {
        for value in self.limits.remove_alloc(node_ref.row_id, node_ref.class, true) {
            ranking.unpark(value);
        }
        self.spreads.count(self.inputs.spread_combination(node_ref.row_id, node_ref.class), false);
    }
}
