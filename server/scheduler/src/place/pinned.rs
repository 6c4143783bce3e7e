//! Places allocations whose node is already decided, for jobs that run on every node.

use std::sync::Arc;

use orch_model::evaluation::Explanation;

use super::group_context::GroupContext;
use super::{GroupPlacements, PlaceOutcome, Placer, VolumeNeeds};
use crate::explain::ScanStats;
use crate::feasible::ClassVerdict;
use crate::memo::Feasibility;
use crate::rank::{Candidate, NO_DELTA, Ranking};
use crate::reconcile::PlacementRequest;

impl<'a> Placer<'a> {
    /// Places each request on its node, if there is room.
    pub(super) fn place_pinned(
        &mut self,
        context: &mut GroupContext<'_>,
        feasibility: &Feasibility,
        requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
    ) {
        let table = Arc::clone(&self.table);
        let mut stats = self.count_nodes(context.volumes, feasibility);
        let before = self.placements.len();
        for request in requests {
            let row = request.node.and_then(|node| self.state.usage().place_of(&node));
            let found = row.and_then(|row| Some((row, self.state.usage().at(row)?)));
            let Some((row_id, row)) = found.filter(|(_, row)| row.ready && context.volumes.unmet(row).is_none()) else {
                result.unplaced.push(request);
                continue;
            };
            let class = self.class_of(row_id.0);
            let mut candidate =
                Candidate::new(row, row_id.0, class, feasibility.inputs.spread_combination(row_id.0, class));
            candidate.delta = self.planned.by_row().get(&row_id.0).copied().unwrap_or(NO_DELTA);
            let mut ranking =
                Ranking::new(vec![candidate], 1, feasibility.inputs.combinations.len(), &table, self.tie_seed);
            self.rescore(context, &mut ranking, 0);
            if self.place(context, &request, &mut ranking) == PlaceOutcome::Placed {
                continue;
            }
            self.recount(context, &ranking, &mut stats);
            result.unplaced.push(request);
        }
        if !result.unplaced.is_empty() {
            result.failed = Some(stats.explain(self.job, &table, feasibility));
        }
        if self.placements.len() > before && result.placed.is_none() {
            result.placed = Some(stats.explain(self.job, &table, feasibility));
        }
    }

    /// The explanation for a group that requests no placement.
    pub(crate) fn explain_nodes(&self, feasibility: &Feasibility) -> Explanation {
        self.count_nodes(&VolumeNeeds::none(self.state), feasibility).explain(self.job, &self.table, feasibility)
    }

    /// Counts the nodes that accept new allocations, and those of them that the group's rules exclude individually.
    fn count_nodes(&self, volumes: &VolumeNeeds<'_>, feasibility: &Feasibility) -> ScanStats {
        let mut stats = ScanStats::new(self.table.classes.len());
        let rows = self.state.usage().chunks().iter().flat_map(|chunk| chunk.iter());
        for (row, class) in rows.zip(&self.table.class_of).filter(|(row, _)| row.ready) {
            let Some(ready) = stats.ready.get_mut(*class as usize) else { continue };
            *ready += 1;
            if feasibility.verdicts.get(*class as usize) != Some(&ClassVerdict::Feasible) {
                continue;
            }
            let reason = row.node.as_deref().and_then(|node| feasibility.rules.unmet_constraint(node));
            if let Some(reason) = reason.or_else(|| volumes.unmet(row)) {
                stats.filter(*class, reason);
            }
        }
        stats
    }
}
