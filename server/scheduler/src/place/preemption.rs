//! Makes room for important jobs by evicting allocations of less important ones.
//!
//! Of all nodes, the one with the least important victims is chosen, then the one with the fewest. Evicted allocations
//! hand their resources over, so the new allocation has its place at once and starts when they have ended.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::Allocation;
use orch_state::RowId;
use orch_state::fits::TakenOver;

use super::evaluate::NodeAdjustment;
use super::group_context::GroupContext;
use super::versions::GroupVersion;
use super::{FitCache, GroupPlacements, PRIORITY_GAP, Placer};
use crate::feasible::ClassVerdict;
use crate::memo::Feasibility;
use crate::rank::{Candidate, NO_DELTA, Ranking};
use crate::reconcile::PlacementRequest;

/// The price of a preemption: the priority of the most important victim, the sum of all, and a tie-breaker.
type Cost = (i64, i64, u64);

impl<'a> Placer<'a> {
    /// Places requests by preemption, and adds the requests that still find no node to `result.unplaced`.
    pub(super) fn preempt_group(
        &mut self,
        group: u16,
        version: &GroupVersion<'_>,
        requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
    ) {
        if !requests.is_empty() {
            self.by_volumes(version, requests, &mut |placer, volumes, requests| {
                placer.preempt_with_volumes(group, &version.feasibility, volumes, requests, result);
            });
        }
    }

    fn preempt_with_volumes(
        &mut self,
        group: u16,
        feasibility: &Feasibility,
        volumes: &super::VolumeNeeds<'_>,
        requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
    ) {
        let table = Arc::clone(&self.table);
        let mut context = self.context(group, feasibility, volumes);
        context.spreads.refresh();
        let mut options: BTreeSet<(Cost, u32)> = BTreeSet::new();
        if requests.iter().any(|request| request.node.is_none()) {
            let rows = u32::try_from(table.class_of.len()).unwrap_or(u32::MAX);
            options.extend((0..rows).filter_map(|row_id| Some((self.cost_on(&context, feasibility, row_id)?, row_id))));
        }
        for request in requests {
            let mut pinned = request.node.and_then(|node| self.state.usage().place_of(&node)).map(|row| row.0);
            let is_pinned = request.node.is_some();
            // A node may still lack a free port, so the next node is tried.
            let placed = loop {
                let next = if is_pinned { pinned.take() } else { self.cheapest(&context, feasibility, &mut options) };
                let Some(row_id) = next else { break None };
                if let Some(victims) = self.preempt_on(&mut context, feasibility, &request, row_id) {
                    break Some((row_id, victims));
                }
            };
            let Some((row_id, victims)) = placed else {
                result.unplaced.push(request);
                continue;
            };
            result.preempted += victims;
            if let Some(cost) = self.cost_on(&context, feasibility, row_id) {
                options.insert((cost, row_id));
            }
        }
    }

    /// Removes the cheapest node from `options`. Placements may have changed the costs since they were computed.
    fn cheapest(
        &mut self,
        context: &GroupContext<'_>,
        feasibility: &Feasibility,
        options: &mut BTreeSet<(Cost, u32)>,
    ) -> Option<u32> {
        while let Some((expected, row_id)) = options.pop_first() {
            match self.cost_on(context, feasibility, row_id) {
                Some(cost) if cost <= expected => return Some(row_id),
                Some(cost) => drop(options.insert((cost, row_id))),
                None => {}
            }
        }
        None
    }

    /// The cost of another allocation on a node; `None` if evictions make no room.
    fn cost_on(&mut self, context: &GroupContext<'_>, feasibility: &Feasibility, row_id: u32) -> Option<Cost> {
        let candidate = self.candidate_at(context, feasibility, row_id)?;
        let victims = self.victims(context, &candidate, None)?;
        let priorities = || victims.iter().map(|victim| victim.job.priority);
        let node = candidate.row.node.as_deref()?;
        Some((priorities().max().unwrap_or_default(), priorities().sum(), self.tie_seed.rank(node.id.as_uuid())))
    }

    /// The candidate of a feasible node whose client waits for preempted allocations.
    pub(super) fn candidate_at(
        &mut self,
        context: &GroupContext<'_>,
        feasibility: &Feasibility,
        row_id: u32,
    ) -> Option<Candidate<'a>> {
        let row = self.state.usage().at(RowId(row_id)).filter(|row| row.ready)?;
        let class = self.class_of(row_id);
        let node = row.node.as_deref()?;
        let is_feasible = feasibility.verdicts.get(class as usize) == Some(&ClassVerdict::Feasible)
            && feasibility.rules.unmet_constraint(node).is_none()
            && context.rules.ask.usage.fits_in(row.capacity)
            && context.limits.exhausted_value(row_id, class).is_none();
        if !is_feasible {
            return None;
        }
        let mut candidate = Candidate::new(row, row_id, class, feasibility.inputs.spread_combination(row_id, class));
        candidate.delta = self.planned.by_row().get(&row_id).copied().unwrap_or(NO_DELTA);
        Some(candidate)
    }

    /// The fewest and least important allocations whose end makes room on a node.
    fn victims(
        &self,
        context: &GroupContext<'_>,
        candidate: &Candidate<'a>,
        predecessor: Option<&'a Arc<Allocation>>,
    ) -> Option<Vec<&'a Arc<Allocation>>> {
        let node = candidate.row.node.as_deref()?;
        let may_evict = |alloc: &&'a Arc<Allocation>| {
            alloc.holds_resources()
                && !alloc.desired.is_stop()
                && alloc.job.priority <= self.job.priority - PRIORITY_GAP
                && (alloc.job.id != self.job.id || alloc.job.namespace != self.job.namespace)
                && !self.evicted.contains(&alloc.id)
        };
        let mut others: Vec<_> = self.state.allocs_of_node(&node.id).filter(may_evict).collect();
        let has_room = |victims: &[&'a Arc<Allocation>]| {
            let taken_over = TakenOver::of(victims.iter().copied().chain(predecessor).map(Arc::as_ref));
            let adjustment = NodeAdjustment { is_preempting: true, ..adjustment(&taken_over, predecessor) };
            self.evaluate(context, candidate, &adjustment, &mut FitCache::default()).is_ok()
        };
        if !has_room(&others) {
            return None;
        }
        let asked = context.rules.ask.usage;
        // Among equals, the one whose size is closest to what is needed goes first.
        let excess = |alloc: &Allocation| {
            let memory = alloc.usage.memory.0.abs_diff(asked.memory.0);
            let cpu = alloc.usage.cpu.0.abs_diff(asked.cpu.0);
            u64::from(cpu).saturating_add(memory)
        };
        others.sort_by_key(|alloc| (alloc.job.priority, excess(alloc), alloc.id));
        let mut victims = Vec::new();
        for alloc in others {
            if has_room(&victims) {
                break;
            }
            victims.push(alloc);
        }
        // An earlier victim may have become superfluous. The most important ones are spared first.
        for at in (0..victims.len()).rev() {
            let spared = victims.remove(at);
            if !has_room(&victims) {
                victims.insert(at, spared);
            }
        }
        Some(victims)
    }

    /// Places an allocation on a node. Returns the number of victims; `None` if there is no room in spite of them.
    fn preempt_on(
        &mut self,
        context: &mut GroupContext<'_>,
        feasibility: &Feasibility,
        request: &PlacementRequest<'a>,
        row_id: u32,
    ) -> Option<u32> {
        let candidate = self.candidate_at(context, feasibility, row_id)?;
        let node_id = candidate.row.node.as_deref()?.id;
        let predecessor = request.predecessor_on(node_id);
        let victims = self.victims(context, &candidate, predecessor)?;
        let taken_over = TakenOver::of(victims.iter().copied().chain(predecessor).map(Arc::as_ref));
        let adjustment = NodeAdjustment { is_preempting: true, ..adjustment(&taken_over, predecessor) };
        let scores = self.evaluate(context, &candidate, &adjustment, &mut FitCache::default()).ok()?;
        let ports = self.ports_on(context.rules, &candidate, &adjustment)?;
        let table = Arc::clone(&self.table);
        let combinations = feasibility.inputs.combinations.len();
        let mut ranking = Ranking::new(vec![candidate], 1, combinations, &table, self.tie_seed);
        if let Some(node_ref) = self.stopping_predecessor(request) {
            context.remove_alloc(node_ref, &mut ranking);
        }
        self.commit(context, request, &mut ranking, (0, adjustment, scores), ports);
        self.evicted.extend(victims.iter().map(|victim| victim.id));
        if let Some(placement) = self.placements.last_mut() {
            placement.preempts = victims.iter().map(|victim| victim.id).collect();
        }
        u32::try_from(victims.len()).ok()
    }
}

/// The adjustment of a node on which allocations end and hand over their resources, `predecessor` among them.
pub(super) fn adjustment<'t>(
    taken_over: &'t TakenOver,
    predecessor: Option<&'t Arc<Allocation>>,
) -> NodeAdjustment<'t> {
    NodeAdjustment {
        handed_over: taken_over.usage,
        handed_over_ports: &taken_over.ports,
        handed_over_cores: &taken_over.cores,
        handed_over_devices: &taken_over.devices,
        predecessor: predecessor.map(Arc::as_ref),
        leaves: predecessor.is_some_and(|old| !old.is_client_terminal() && !old.desired.is_stop()),
        ..NodeAdjustment::default()
    }
}
