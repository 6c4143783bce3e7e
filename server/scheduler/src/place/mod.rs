//! Places the allocations that an evaluation requests.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use orch_model::allocation::{AllocPort, ScoreEntry};
use orch_model::csi::{VolumeKey, VolumeUse};
use orch_model::operator::Algorithm;
use orch_model::plan::{Placement, Stop};
use orch_model::seed::Seed;
use orch_model::units::Usage;
use orch_model::{AllocId, Allocation, Job, NodeId, Timestamp};
use orch_state::State;
use orch_state::fits::has_volume;
use smallvec::SmallVec;

use crate::explain::ScanStats;
use crate::feasible::{ClassVerdict, GroupRules, NO_CLASS, NodeTable};
use crate::memo::Feasibility;
use crate::obstacle::Obstacle;
use crate::overlay::Overlay;
use crate::rank::{BaseScore, Candidate, ExclusiveChanges, NO_DELTA, PlannedChanges, Ranking, Scores};
use crate::reconcile::{PlacedVersion, PlacementRequest};

mod assignments;
mod evaluate;
mod excluded_nodes;
mod group_context;
mod home;
mod near_misses;
mod pinned;
mod preemption;
mod pruning;
mod quota;
mod reserved;
mod reserving;
mod scan;
mod shrunk;
#[cfg(test)]
mod tests;
mod versions;
mod volumes;

use evaluate::{FitCache, NodeAdjustment, evaluate, room, usage_on};
use group_context::{GroupContext, NodeRef};
pub(crate) use home::NewInstance;
use quota::QuotaBudget;
use reserved::ReservedRoom;
pub(crate) use reserved::{binding_holders, lends_to, quota_usage};
pub(crate) use reserving::FutureRoom;
use versions::GroupVersion;
pub(crate) use versions::{GroupPlacements, GroupVersions};
use volumes::VolumeNeeds;

/// A job preempts only allocations whose priority is lower by this much.
pub const PRIORITY_GAP: i64 = 10;

/// Nodes that need an adjustment for one placement, by the index of their candidate.
type AdjustedNodes<'a> = SmallVec<[(u32, NodeAdjustment<'a>); 2]>;

/// The chosen node: the index of its candidate, its adjustment and its scores.
type Choice<'a> = (u32, NodeAdjustment<'a>, Scores);

/// Places the allocations of one evaluation, and tracks the resources that they take.
#[derive(Debug)]
pub(crate) struct Placer<'a> {
    state: &'a State,
    job: &'a Job,
    table: Arc<NodeTable>,
    planned: PlannedChanges,
    /// The uses of CSI volumes by `placements`.
    planned_volumes: BTreeMap<VolumeKey, BTreeSet<VolumeUse>>,
    algorithm: Algorithm,
    /// Breaks ties between nodes of equal score; never drawn from.
    tie_seed: Seed,
    /// Source of ids and ports.
    draw_seed: Seed,
    /// Score entries of the last placement, shared by placements with equal scores.
    scores: Option<(Scores, Arc<[ScoreEntry]>)>,
    /// Whether a replacement freed resources that its predecessor held.
    has_freed: bool,
    pub(crate) placements: Vec<Placement>,
    /// Stops of replaced allocations.
    pub(crate) stops: Vec<Stop>,
    /// Allocations of other jobs that are evicted.
    evicted: BTreeSet<AllocId>,
    /// `None` if the job's namespace has no quota.
    quota: Option<QuotaBudget>,
    reserved: Rc<ReservedRoom<'a>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlaceOutcome {
    Placed,
    NoRoom,
    /// A pruned node may be better than the best candidate.
    NeedsFullScan,
}

impl<'a> Placer<'a> {
    pub(crate) fn new(
        state: &'a State,
        job: &'a Job,
        table: Arc<NodeTable>,
        (overlay, stops): (&Overlay, &[Stop]),
        (tie_seed, draw_seed): (Seed, Seed),
        now: Timestamp,
    ) -> Self {
        let mut planned = PlannedChanges::default();
        for item in overlay.pending(state) {
            if let Some(row_id) = state.usage().place_of(&item.node)
                && let Some(delta) = planned.at(row_id.0)
            {
                delta.added = delta.added.saturating_add(item.added_usage(state));
                delta.allocs += 1;
                delta.ports.extend(item.ports.iter().copied());
                delta.add_exclusive(ExclusiveChanges {
                    cores: item.cores.clone(),
                    devices: item.devices.to_vec(),
                    ..ExclusiveChanges::default()
                });
            }
        }
        Self {
            state,
            job,
            table,
            planned,
            planned_volumes: BTreeMap::new(),
            algorithm: state.algorithm_of(&job.node_pool),
            tie_seed,
            draw_seed,
            scores: None,
            has_freed: false,
            placements: Vec::new(),
            stops: Vec::new(),
            evicted: BTreeSet::new(),
            quota: QuotaBudget::new(state, job, stops, now),
            reserved: Rc::new(ReservedRoom::new(state, job, now)),
        }
    }

    /// The first time at which something ends by itself that has kept the job from a node.
    pub(crate) fn retry_at(&self) -> Option<Timestamp> {
        let of_quota = self.quota.as_ref().and_then(|budget| budget.kept_until);
        self.reserved.retry_at().into_iter().chain(of_quota).min()
    }

    /// Counts existing allocations of the job, which affect the scores of their nodes.
    pub(crate) fn occupy(&mut self, group: u16, occupants: &[&Arc<Allocation>]) {
        for alloc in occupants {
            if let Some(row_id) = self.state.usage().place_of(&alloc.node_id)
                && let Some(delta) = self.planned.at(row_id.0)
            {
                delta.add_alloc(group);
            }
        }
    }

    /// Whether the node of an allocation is still feasible under the job's current rules.
    pub(crate) fn still_accepts(&self, rules: &GroupRules, verdicts: &[ClassVerdict], alloc: &Allocation) -> bool {
        let Some(row_id) = self.state.usage().place_of(&alloc.node_id) else { return false };
        let class = self.table.class_of.get(row_id.0 as usize).copied().unwrap_or(NO_CLASS);
        let feasible = verdicts.get(class as usize).is_some_and(|verdict| *verdict == ClassVerdict::Feasible);
        let row = self.state.usage().at(row_id);
        let has_volumes = alloc.host_volumes().all(|ask| row.is_some_and(|row| has_volume(row, &ask).is_ok()));
        let node = self.state.node(&alloc.node_id);
        feasible && has_volumes && node.is_some_and(|node| rules.unmet_constraint(node).is_none())
    }

    /// Places the requests of a group that run `version`, and adds the outcome to `result`.
    fn place_group(
        &mut self,
        group: u16,
        version: &GroupVersion<'_>,
        requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
    ) {
        if !requests.is_empty() {
            self.by_volumes(version, requests, &mut |placer, volumes, requests| {
                placer.place_with_volumes(group, &version.feasibility, volumes, requests, result);
            });
        }
    }

    /// Places requests that need the same volumes.
    fn place_with_volumes(
        &mut self,
        group: u16,
        feasibility: &Feasibility,
        volumes: &VolumeNeeds<'_>,
        requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
    ) {
        let table = Arc::clone(&self.table);
        let mut context = self.context(group, feasibility, volumes);
        context.spreads.refresh();
        if requests.iter().any(|request| request.node.is_some()) {
            return self.place_pinned(&mut context, feasibility, requests, result);
        }
        let has_home = |request| self.home_of(&context, request).is_some();
        let prunes = pruning::applies(&context, self.algorithm, &requests) && !requests.iter().any(has_home);
        // Each instance with its own host volume needs a scan. Only the scan for the group's metrics counts all nodes.
        let only = volumes.holders.filter(|_| result.placed.is_some() || result.failed.is_some());
        let (candidates, stats) = self.scan(&context, feasibility, prunes, only);
        let floor = if prunes { stats.lowest_top_score() } else { None };
        let combinations = feasibility.inputs.combinations.len();
        let mut ranking =
            Ranking::new(candidates, requests.len(), combinations, &table, self.tie_seed).with_pruned(floor);
        let before = self.placements.len();
        self.placements.reserve(requests.len());
        let mut has_failed = false;
        for request in requests {
            let mut outcome = self.place(&mut context, &request, &mut ranking);
            // Earlier placements have lowered the scores of the best nodes, so a pruned node may now be better.
            if outcome == PlaceOutcome::NeedsFullScan {
                let (candidates, _) = self.scan(&context, feasibility, false, only);
                ranking = Ranking::new(candidates, 1, combinations, &table, self.tie_seed);
                outcome = self.place(&mut context, &request, &mut ranking);
            }
            if outcome == PlaceOutcome::Placed {
                continue;
            }
            result.unplaced.push(request);
            if !has_failed && (only.is_none() || result.failed.is_none()) {
                has_failed = true;
                let all = only.is_some().then(|| self.scan(&context, feasibility, false, None).1);
                let mut stats = all.as_ref().unwrap_or(&stats).without_obstacles();
                self.recount(&context, &ranking, &mut stats);
                result.failed = Some(stats.explain(self.job, &table, feasibility));
            }
        }
        if self.placements.len() > before && result.placed.is_none() {
            let stats = if only.is_none() { stats } else { self.scan(&context, feasibility, false, None).1 };
            result.placed = Some(stats.explain(self.job, &table, feasibility));
        }
    }

    /// Whether a replacement has freed resources since the last call.
    pub(crate) fn take_freed_room(&mut self) -> bool {
        std::mem::take(&mut self.has_freed)
    }

    /// Counts the current obstacle of each candidate.
    fn recount(&self, context: &GroupContext<'_>, ranking: &Ranking<'a, '_>, stats: &mut ScanStats) {
        for candidate in ranking.candidates() {
            let evaluated = self.evaluate(context, candidate, &NodeAdjustment::default(), &mut FitCache::default());
            let at_limit = context.limits.obstacle(candidate.row_id, candidate.class);
            let obstacle =
                at_limit.or(evaluated.err()).or((!candidate.base_score.has_room()).then_some(Obstacle::NoDynamicPort));
            if let Some(obstacle) = obstacle {
                stats.obstruct(candidate.class, obstacle);
            }
        }
    }

    /// The scores of a node; `None` if it has no room or a distinct property excludes it.
    fn try_node(
        &self,
        context: &GroupContext<'_>,
        candidate: &Candidate<'a>,
        adjustment: &NodeAdjustment<'_>,
    ) -> Option<Scores> {
        if context.limits.exhausted_value(candidate.row_id, candidate.class).is_some() {
            return None;
        }
        self.evaluate(context, candidate, adjustment, &mut FitCache::default()).ok()
    }

    /// Checks that a node without planned changes has room.
    fn check_room(&self, context: &GroupContext<'_>, candidate: &Candidate<'a>) -> Result<(), Obstacle> {
        room(context, candidate, None, &NodeAdjustment::default()).map(|_| ())
    }

    fn evaluate(
        &self,
        context: &GroupContext<'_>,
        candidate: &Candidate<'a>,
        adjustment: &NodeAdjustment<'_>,
        cache: &mut FitCache,
    ) -> Result<Scores, Obstacle> {
        evaluate(context, self.algorithm, candidate, &self.planned, adjustment, cache)
    }

    /// Places one allocation on the best node, if there is one.
    fn place(
        &mut self,
        context: &mut GroupContext<'_>,
        request: &PlacementRequest<'a>,
        ranking: &mut Ranking<'a, '_>,
    ) -> PlaceOutcome {
        let mut adjusted = self.adjusted_nodes(context, request, ranking);
        let stopping = self.stopping_predecessor(request);
        if let Some(node_ref) = stopping {
            // The predecessor stops, so it must not count against its replacement in spreads and distinct properties.
            context.remove_alloc(node_ref, ranking);
        }
        context.spreads.refresh();
        let mut sticky = self.home_of(context, request).and_then(|node| self.candidate_on(ranking, &node));
        loop {
            let preferred = sticky.take().and_then(|number| self.choose_adjusted(context, ranking, &adjusted, number));
            let choice = preferred.or_else(|| self.choose(context, ranking, &adjusted));
            if ranking.may_have_pruned_better(choice.as_ref().map(|(.., scores)| scores.total())) {
                return PlaceOutcome::NeedsFullScan;
            }
            let Some((number, adjustment, scores)) = choice else {
                if let Some(node_ref) = stopping {
                    context.add_alloc(node_ref, true);
                }
                return PlaceOutcome::NoRoom;
            };
            let Some(candidate) = ranking.get(number) else { return PlaceOutcome::NoRoom };
            let Some(ports) = self.ports_on(context.rules, candidate, &adjustment) else {
                adjusted.retain(|(other, _)| *other != number);
                ranking.rescore(number, BaseScore::NO_ROOM);
                continue;
            };
            self.commit(context, request, ranking, (number, adjustment, scores), ports);
            return PlaceOutcome::Placed;
        }
    }

    /// The node to which the new allocation goes whenever it fits.
    fn home_of(&self, context: &GroupContext<'_>, request: &PlacementRequest<'a>) -> Option<NodeId> {
        let instance = NewInstance {
            job: self.job,
            group: self.job.task_groups.get(usize::from(context.group))?,
            index: request.index,
            previous: request.previous.map(|previous| &**previous),
            stop_previous: request.stop_previous,
            is_sticky: context.rules.is_sticky,
        };
        instance.home(self.state)
    }

    /// Index of the candidate on a node.
    fn candidate_on(&self, ranking: &Ranking<'a, '_>, node: &NodeId) -> Option<u32> {
        self.state.usage().place_of(node).and_then(|row_id| ranking.find(row_id.0))
    }

    /// The node of the predecessor, if that is running and stops for this placement.
    fn stopping_predecessor(&self, request: &PlacementRequest<'a>) -> Option<NodeRef> {
        let previous = request.previous.filter(|old| request.stop_previous.is_some() && !old.is_client_terminal())?;
        let row_id = self.state.usage().place_of(&previous.node_id)?.0;
        Some(NodeRef { row_id, class: self.class_of(row_id) })
    }

    fn class_of(&self, row_id: u32) -> u32 {
        self.table.class_of.get(row_id as usize).copied().unwrap_or(NO_CLASS)
    }

    /// The nodes of the predecessor, of its data and of earlier failures, with their adjustments.
    fn adjusted_nodes(
        &self,
        context: &GroupContext<'_>,
        request: &PlacementRequest<'a>,
        ranking: &Ranking<'a, '_>,
    ) -> AdjustedNodes<'a> {
        let mut adjusted = AdjustedNodes::new();
        if let Some(previous) = request.previous
            && let Some(number) = self.candidate_on(ranking, &previous.node_id)
        {
            let previous = self.state.stand_in_for(previous).unwrap_or(previous);
            let hands_over =
                (request.stop_previous.is_some() || previous.desired.is_stop()) && previous.holds_resources();
            let leaves = request.stop_previous.is_some()
                && request.previous.is_some_and(|previous| !previous.is_client_terminal());
            let mut adjustment = NodeAdjustment { leaves, ..NodeAdjustment::default() };
            if hands_over {
                adjustment.handed_over = previous.usage;
                adjustment.handed_over_ports = &previous.ports;
                adjustment.handed_over_cores = &previous.cores;
                adjustment.handed_over_devices = &previous.devices;
                adjustment.predecessor = Some(previous);
            }
            if hands_over || previous.keeps_room_until().is_some_and(|until| until > self.reserved.now()) {
                adjustment.own_room = Some(previous.usage);
            }
            if adjustment.own_room.is_some() || leaves {
                adjusted.push((number, adjustment));
            }
        }
        if let Some(home) = self.home_of(context, request).and_then(|node| self.candidate_on(ranking, &node)) {
            let is_home =
                context.rules.is_sticky || request.previous.is_some_and(|old| self.state.has_data_on_node(old));
            match adjusted.iter_mut().find(|(number, _)| *number == home) {
                Some((_, adjustment)) => adjustment.is_home = is_home,
                None => adjusted.push((home, NodeAdjustment { is_home, ..NodeAdjustment::default() })),
            }
        }
        let penalised = request.penalised.iter().chain(self.reserved.suspects());
        for number in penalised.filter_map(|node| self.candidate_on(ranking, node)) {
            match adjusted.iter_mut().find(|(other, _)| *other == number) {
                Some((_, adjustment)) => adjustment.is_penalised = true,
                None => adjusted.push((number, NodeAdjustment { is_penalised: true, ..NodeAdjustment::default() })),
            }
        }
        adjusted
    }

    /// An adjusted node, if it has room.
    fn choose_adjusted(
        &self,
        context: &GroupContext<'_>,
        ranking: &Ranking<'a, '_>,
        adjusted: &AdjustedNodes<'a>,
        number: u32,
    ) -> Option<Choice<'a>> {
        let (_, adjustment) = adjusted.iter().find(|(other, _)| *other == number)?;
        let scores = self.try_node(context, ranking.get(number)?, adjustment)?;
        Some((number, *adjustment, scores))
    }

    /// The best node for one placement.
    fn choose(
        &self,
        context: &GroupContext<'_>,
        ranking: &mut Ranking<'a, '_>,
        adjusted: &AdjustedNodes<'a>,
    ) -> Option<Choice<'a>> {
        let apart: SmallVec<[u32; 4]> = adjusted.iter().map(|(number, _)| *number).collect();
        let ordinary = ranking.best(&apart, context.spreads.boosts(), &context.limits);
        let ordinary = ordinary.map(|number| (number, NodeAdjustment::default()));
        let mut best: Option<Choice<'a>> = None;
        for (number, adjustment) in ordinary.into_iter().chain(adjusted.iter().copied()) {
            let Some(candidate) = ranking.get(number) else { continue };
            let Some(scores) = self.try_node(context, candidate, &adjustment) else { continue };
            let is_better = best.as_ref().is_none_or(|(leader, _, leading)| {
                let leader = ranking.get(*leader).map_or(0, |leader| leader.row_id);
                let own = scores.total();
                let theirs = leading.total();
                own > theirs || (own == theirs && ranking.tie(candidate.row_id) > ranking.tie(leader))
            });
            if is_better {
                best = Some((number, adjustment, scores));
            }
        }
        best
    }

    /// Records a placement and its effect on the node.
    fn commit(
        &mut self,
        context: &mut GroupContext<'_>,
        request: &PlacementRequest<'a>,
        ranking: &mut Ranking<'a, '_>,
        (number, adjustment, scores): Choice<'_>,
        ports: SmallVec<[AllocPort; 1]>,
    ) {
        let rules = context.rules;
        let Some(candidate) = ranking.get_mut(number) else { return };
        let usage = usage_on(rules, candidate.row);
        let cores = self.cores_on(rules, candidate, &adjustment);
        let devices = self.devices_on(rules, candidate, &adjustment);
        if candidate.delta == NO_DELTA {
            candidate.delta = self.planned.open(candidate.row_id);
        }
        let node_ref = NodeRef { row_id: candidate.row_id, class: candidate.class };
        let takes_over = adjustment.handed_over != Usage::default() || !adjustment.handed_over_ports.is_empty();
        if let Some(delta) = self.planned.get_mut(candidate.delta) {
            delta.added = delta.added.saturating_add(usage);
            delta.handed_over = delta.handed_over.saturating_add(adjustment.handed_over);
            delta.allocs += u32::from(!takes_over);
            delta.ports.extend(ports.iter().map(|port| (port.address, port.value)));
            delta.released.extend(adjustment.handed_over_ports.iter().map(|port| (port.address, port.value)));
            delta.add_exclusive(ExclusiveChanges {
                cores: cores.clone(),
                released_cores: adjustment.handed_over_cores.into(),
                devices: devices.to_vec(),
                released_devices: adjustment.handed_over_devices.to_vec(),
                volumes: context.volumes.host.iter().filter(|ask| !ask.read_only).cloned().collect(),
                csi_volumes: context.volumes.limited_on(candidate.row),
                released_volumes: adjustment.predecessor.iter().flat_map(|old| old.host_volumes()).collect(),
            });
            delta.add_alloc(context.group);
        }
        context.add_alloc(node_ref, true);
        self.has_freed |= !adjustment.handed_over.fits_in(usage)
            || !adjustment.handed_over_ports.is_empty()
            || !adjustment.handed_over_cores.is_empty()
            || !adjustment.handed_over_devices.is_empty()
            || adjustment.predecessor.is_some_and(|old| old.host_volumes().next().is_some());
        if let (Some(previous), Some(reason)) = (request.previous, request.stop_previous) {
            self.has_freed |= rules.distinct.is_some() || !rules.properties.is_empty();
            self.stops.push(Stop { alloc_id: previous.id, reason, client_status: None });
            self.remove_alloc(context, previous, ranking, number);
        }
        self.rescore(context, ranking, number);
        let older = request.version.older();
        let placement = Placement {
            alloc_id: AllocId::from_uuid(self.draw_seed.uuid()),
            group: older.map_or(context.group, |older| older.group),
            index: request.index,
            node_id: self.table.ids.get(node_ref.row_id as usize).copied().unwrap_or_default(),
            usage,
            ports,
            cores,
            devices,
            oversubscribed: rules.has_memory_max && self.state.oversubscribes_memory(&self.job.node_pool),
            previous: request.previous.map(|previous| previous.id),
            preempts: Vec::new(),
            deployment: None,
            canary: matches!(request.version, PlacedVersion::Canary),
            version_of: older.and_then(|older| older.model),
            serving_version: older.filter(|older| older.model.is_none()).map(|older| older.job.version),
            reschedules: Arc::clone(&request.reschedules),
            scores: self.score_entries(scores),
        };
        self.placements.push(placement);
    }

    /// Removes a replaced allocation from its node.
    fn remove_alloc(
        &mut self,
        context: &GroupContext<'_>,
        previous: &Allocation,
        ranking: &mut Ranking<'a, '_>,
        chosen: u32,
    ) {
        if previous.is_client_terminal() {
            return;
        }
        let Some(row_id) = self.state.usage().place_of(&previous.node_id) else { return };
        match ranking.find(row_id.0) {
            Some(number) => {
                let delta = ranking.get(number).map_or(NO_DELTA, |candidate| candidate.delta);
                if let Some(delta) = self.planned.get_mut(delta) {
                    delta.remove_alloc(context.group);
                }
                if number != chosen {
                    self.rescore(context, ranking, number);
                }
            }
            None => {
                if let Some(delta) = self.planned.at(row_id.0) {
                    delta.remove_alloc(context.group);
                }
            }
        }
    }

    /// Computes the base score of a candidate again.
    fn rescore(&self, context: &GroupContext<'_>, ranking: &mut Ranking<'a, '_>, number: u32) {
        let Some(candidate) = ranking.get(number) else { return };
        let scores = self.evaluate(context, candidate, &NodeAdjustment::default(), &mut FitCache::default());
        ranking.rescore(number, base_score(scores));
    }

    fn score_entries(&mut self, scores: Scores) -> Arc<[ScoreEntry]> {
        match &self.scores {
            Some((last, entries)) if *last == scores => Arc::clone(entries),
            _ => {
                let entries = scores.entries();
                self.scores = Some((scores, Arc::clone(&entries)));
                entries
            }
        }
    }
}

fn base_score(scores: Result<Scores, Obstacle>) -> BaseScore {
    scores.map_or(BaseScore::NO_ROOM, |scores| scores.base_score())
}
