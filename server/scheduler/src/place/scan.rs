//! The pass over the nodes that finds and scores the candidates of a group.

use std::sync::Arc;

use orch_state::NodeRow;
use orch_state::fits::{Demand, fits_space};
use orch_state::usage::RowId;

use super::Placer;
use super::evaluate::{FitCache, NodeAdjustment};
use super::group_context::GroupContext;
use super::pruning::FillThreshold;
use crate::explain::ScanStats;
use crate::feasible::ClassVerdict;
use crate::memo::Feasibility;
use crate::obstacle::Obstacle;
use crate::rank::{Candidate, NO_DELTA};

impl<'a> Placer<'a> {
    /// Scores every feasible node. With `prunes`, nodes that cannot be among the best are left out. Nodes outside
    /// `only` are not even counted.
    pub(super) fn scan(
        &mut self,
        context: &GroupContext<'_>,
        feasibility: &Feasibility,
        prunes: bool,
        only: Option<&[RowId]>,
    ) -> (Vec<Candidate<'a>>, ScanStats) {
        let usage = self.state.usage();
        let table = Arc::clone(&self.table);
        let planned = self.planned.by_row();
        if let Some(only) = only {
            let changed = only.iter().filter_map(|id| Some((id.0, *planned.get(&id.0)?))).collect();
            let rows = only.iter().filter_map(|id| Some(((usage.at(*id)?, id.0), table.class_of.get(id.0 as usize)?)));
            return self.scan_rows(context, feasibility, prunes, rows, changed, only.len());
        }
        let changed = planned.iter().map(|(row_id, delta)| (*row_id, *delta)).collect();
        let rows = usage.chunks().iter().flat_map(|chunk| chunk.iter()).zip(0_u32..).zip(&table.class_of);
        self.scan_rows(context, feasibility, prunes, rows, changed, table.class_of.len())
    }

    /// `rows` yields at most `count` rows with their positions and classes. `changed` has the positions of the rows
    /// with planned changes, each with the number of its changes. Both are in ascending order.
    fn scan_rows<'t>(
        &self,
        context: &GroupContext<'_>,
        feasibility: &Feasibility,
        prunes: bool,
        rows: impl Iterator<Item = ((&'a NodeRow, u32), &'t u32)>,
        changed: Vec<(u32, u32)>,
        count: usize,
    ) -> (Vec<Candidate<'a>>, ScanStats) {
        let table = &*self.table;
        let mut stats = ScanStats::new(table.classes.len());
        let mut changed = changed.into_iter().peekable();
        let mut candidates = Vec::with_capacity(if prunes { 0 } else { count });
        let mut cache = FitCache::default();
        let has_limits = !context.limits.is_empty();
        let has_volumes = !context.volumes.is_empty();
        let only_space = (!has_volumes && context.rules.ask.ports.is_empty())
            .then(|| Demand { usage: context.rules.ask.usage, ..Demand::default() });
        let mut threshold = None;
        for ((row, row_id), class) in rows {
            if !row.ready {
                continue;
            }
            let Some(ready) = stats.ready.get_mut(*class as usize) else { continue };
            *ready += 1;
            if feasibility.verdicts.get(*class as usize) != Some(&ClassVerdict::Feasible) {
                continue;
            }
            if feasibility.rules.escapes_classes()
                && let Some(reason) = row.node.as_deref().and_then(|node| feasibility.rules.unmet_constraint(node))
            {
                stats.filter(*class, reason);
                continue;
            }
            if has_volumes && let Some(reason) = context.volumes.unmet_at(RowId(row_id), row) {
                stats.filter(*class, reason);
                continue;
            }
            let candidate =
                || Candidate::new(row, row_id, *class, feasibility.inputs.spread_combination(row_id, *class));
            while changed.next_if(|(changed, _)| *changed < row_id).is_some() {}
            let delta = changed.next_if(|(changed, _)| *changed == row_id).map(|(_, delta)| delta);
            if delta.is_none()
                && prunes
                && let Some(worst) = stats.lowest_top_score()
                && FillThreshold::excludes(
                    &mut threshold,
                    worst,
                    row.used.saturating_add(context.rules.ask.usage),
                    row.capacity,
                )
            {
                // Most nodes of a large cluster end here, and are only counted.
                let room = match &only_space {
                    Some(asked) if !row.has_full_disk => {
                        fits_space(row, row.used, row.allocs, asked).map_err(Obstacle::Exhausted)
                    }
                    Some(_) | None => self.check_room(context, &candidate()),
                };
                if let Err(obstacle) = room {
                    stats.obstruct(*class, obstacle);
                }
                continue;
            }
            let mut candidate = candidate();
            candidate.delta = delta.unwrap_or(NO_DELTA);
            let scores = self.evaluate(context, &candidate, &NodeAdjustment::default(), &mut cache);
            if let Ok(scores) = &scores {
                candidate.base_score = scores.base_score();
            }
            let at_limit = if has_limits { context.limits.obstacle(row_id, *class) } else { None };
            match (at_limit, &scores) {
                (Some(obstacle), _) => stats.obstruct(*class, obstacle),
                (None, Err(obstacle)) => stats.obstruct(*class, *obstacle),
                (None, Ok(scores)) => {
                    let total = candidate.base_score.total(scores.spread.unwrap_or_default());
                    stats.note_score(scores, total, || {
                        let id = table.ids.get(row_id as usize).copied().unwrap_or_default();
                        (self.tie_seed.rank(id.as_uuid()), id)
                    });
                }
            }
            candidates.push(candidate);
        }
        (candidates, stats)
    }
}
