//! Names some of the nodes that the explanation of a failed placement only counts.

use std::collections::BTreeMap;

use orch_model::NodeId;
use orch_model::evaluation::Unplaced;

use super::evaluate::{FitCache, NodeAdjustment};
use super::group_context::GroupContext;
use super::{GroupVersions, Placer};
use crate::feasible::ClassVerdict;
use crate::memo::Feasibility;
use crate::obstacle::Obstacle;
use crate::rank::{Candidate, NO_DELTA};
use crate::reconcile::PlacementRequest;

#[derive(PartialEq)]
enum Exclusion<'f> {
    Rule(&'f str),
    NoRoom(Obstacle),
}

impl Exclusion<'_> {
    fn text(&self, feasibility: &Feasibility) -> String {
        match self {
            Self::Rule(reason) => (*reason).to_owned(),
            Self::NoRoom(obstacle) => obstacle.text(feasibility),
        }
    }
}

impl<'a> Placer<'a> {
    /// Ready nodes that cannot take another allocation of a group, by the reason that an explanation gives.
    pub(crate) fn excluded_nodes(
        &mut self,
        group: u16,
        versions: &GroupVersions<'a>,
        unplaced: &[PlacementRequest<'a>],
    ) -> BTreeMap<String, Vec<NodeId>> {
        let mut examples: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        let current = versions.newest();
        let Some(spec) = current.job.task_groups.get(usize::from(current.position)) else { return examples };
        let volumes = self.volume_needs(spec, unplaced.first());
        let feasibility = &current.feasibility;
        let context = self.context(group, feasibility, &volumes);
        let planned = self.planned.by_row().clone();
        // Most nodes are excluded for a reason that has its examples already, and need no text.
        let mut complete = Vec::new();
        let rows = self.state.usage().chunks().iter().flat_map(|chunk| chunk.iter());
        for ((row, row_id), class) in rows.zip(0_u32..).zip(&self.table.class_of) {
            let Some(node) = row.node.as_deref().filter(|_| row.ready) else { continue };
            let mut candidate = Candidate::new(row, row_id, *class, 0);
            candidate.delta = planned.get(&row_id).copied().unwrap_or(NO_DELTA);
            let exclusion = self.exclusion(&context, feasibility, &candidate);
            let Some(exclusion) = exclusion.filter(|exclusion| !complete.contains(exclusion)) else { continue };
            let nodes = examples.entry(exclusion.text(feasibility)).or_default();
            if nodes.len() < Unplaced::MAX_EXAMPLES {
                nodes.push(node.id);
            } else {
                complete.push(exclusion);
            }
        }
        examples
    }

    /// The first rule that a node breaks, in the order in which a scan checks them.
    fn exclusion<'f>(
        &self,
        context: &GroupContext<'f>,
        feasibility: &'f Feasibility,
        candidate: &Candidate<'a>,
    ) -> Option<Exclusion<'f>> {
        match feasibility.verdicts.get(candidate.class as usize)? {
            ClassVerdict::OtherPool => return None,
            ClassVerdict::OtherDatacenter => return Some(Exclusion::Rule(Unplaced::OTHER_DATACENTER)),
            ClassVerdict::Filtered(reason) => return Some(Exclusion::Rule(reason)),
            ClassVerdict::Feasible => {}
        }
        if let Some(reason) = feasibility.rules.unmet_constraint(candidate.row.node.as_deref()?) {
            return Some(Exclusion::Rule(reason));
        }
        if let Some(reason) = context.volumes.unmet(candidate.row) {
            return Some(Exclusion::Rule(reason));
        }
        let no_room = || self.evaluate(context, candidate, &NodeAdjustment::default(), &mut FitCache::default()).err();
        context.limits.obstacle(candidate.row_id, candidate.class).or_else(no_room).map(Exclusion::NoRoom)
    }
}
