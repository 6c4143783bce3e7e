//! What a job without room waits for, and what it reserves.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::Job;
use orch_model::evaluation::{Explanation, WaitsFor};
use orch_model::units::Usage;
use orch_state::ParentLimit;

use super::{DecisionBuilder, is_all_at_once};
use crate::feasible::{ClassVerdict, NodeTable};
use crate::memo::Feasibility;
use crate::place::{FutureRoom, GroupPlacements, GroupVersions, Placer};
use crate::reconcile::{GroupDecisions, PlacementRequest};
use crate::reservation::{self, FirstInLine};

/// A job with `all_at_once` reserves nothing if it lacks more instances than this. One for every node reserves so many.
const MAX_RESERVED_INSTANCES: usize = 1_000;

/// The requests of each group for which a job may reserve.
pub(super) type Wanted<'a> = Vec<Vec<PlacementRequest<'a>>>;

impl<'a> DecisionBuilder<'a> {
    /// Leaves all placements to a later evaluation, because the job's parent holds it back.
    pub(super) fn wait_for_parent(&mut self, job: &Job, groups: &mut [GroupDecisions<'a>], limit: ParentLimit) {
        for (group, decisions) in job.task_groups.iter().zip(groups) {
            let missing = u32::try_from(std::mem::take(&mut decisions.placements).len()).unwrap_or(u32::MAX);
            if missing == 0 {
                continue;
            }
            let explanation = Explanation {
                node_pool: job.node_pool.clone(),
                quota_exhausted: vec![limit.to_string()],
                coalesced_failures: missing - 1,
                ..Explanation::default()
            };
            self.outcome.failed.insert(group.name.clone(), explanation);
            self.outcome.queued.insert(group.name.clone(), missing);
        }
        self.needs.waits_for_parent = true;
    }

    /// All requests, if the job may have to reserve for all of them.
    pub(super) fn wanted_at_once(&self, job: &Job, requests: &Wanted<'a>) -> Option<Wanted<'a>> {
        let may_reserve = self.first.is_some_and(FirstInLine::is_anywhere) && is_all_at_once(job);
        let is_small = requests.iter().map(Vec::len).sum::<usize>() <= MAX_RESERVED_INSTANCES;
        (may_reserve && is_small).then(|| requests.clone())
    }

    /// Notes the least free room on which another of the job's allocations may fit.
    pub(super) fn note_smallest(&mut self, job: &Job, versions: &[GroupVersions<'a>], placed: &[GroupPlacements<'a>]) {
        let may_preempt = job.kind().is_some_and(|kind| self.state.meta().scheduler.preemption.is_enabled_for(kind));
        // Their placements depend on each other, or need less free room than they ask for.
        if may_preempt || job.all_at_once || self.state.active_deployment(&job.key()).is_some() {
            return;
        }
        let mut smallest: Option<Usage> = None;
        for (versions, placed) in versions.iter().zip(placed) {
            let rules = &versions.current().rules;
            for request in placed.unplaced.iter().chain(&placed.over_quota) {
                let has_room = request.previous.is_some_and(|old| !old.job.is_batch() || old.holds_resources());
                if has_room || request.version.older().is_some() || !rules.properties.is_empty() {
                    return;
                }
                smallest = Some(smallest.map_or(rules.ask.usage, |other| other.least(rules.ask.usage)));
            }
        }
        self.needs.smallest = smallest.unwrap_or_default();
    }

    /// Gives the job that has found no room its reservation, if it is first in line.
    pub(super) fn reserve(
        &mut self,
        job: &'a Job,
        (versions, placed): (&[GroupVersions<'a>], &[GroupPlacements<'a>]),
        at_once: Option<Wanted<'a>>,
        new_placer: &dyn Fn() -> Placer<'a>,
    ) {
        let stored = reservation::stored(self.state, job);
        let Some(first) = self.first else {
            // Only the queue knows who is first.
            self.waits_for.reservation = stored.cloned().map(Arc::new);
            return;
        };
        if !first.is_anywhere() {
            return;
        }
        let kept: BTreeSet<_> = stored.iter().flat_map(|own| &own.instances).map(|instance| instance.node).collect();
        let reservation_for = |wanted: Wanted<'a>, lacks_only_room: bool| {
            let mut placer = new_placer().for_future_room(self.now);
            let mut room = FutureRoom::default();
            for (group, requests) in (0_u16..).zip(versions).zip(wanted) {
                placer.find_future_room(group, requests, &kept, &mut room);
            }
            let first = FirstInLine { in_pool: first.in_pool && lacks_only_room, ..first };
            reservation::of_room(self.state, job, room, first, self.now)
        };
        if is_all_at_once(job) {
            let lacks_only_room = placed.iter().all(|group| group.over_quota.is_empty());
            self.waits_for.reservation = at_once.and_then(|all| reservation_for(all, lacks_only_room)).map(Arc::new);
            return;
        }
        if job.runs_on_every_node() {
            let some_of =
                |group: &GroupPlacements<'a>| group.unplaced.iter().take(MAX_RESERVED_INSTANCES).cloned().collect();
            self.waits_for.reservation = reservation_for(placed.iter().map(some_of).collect(), true).map(Arc::new);
            return;
        }
        // One instance at a time. A group that can never fit leaves the turn to the next.
        for (position, group) in placed.iter().enumerate() {
            let Some(request) = group.unplaced.first().or(group.over_quota.first()) else { continue };
            let mut wanted = vec![Vec::new(); position];
            wanted.push(vec![request.clone()]);
            if let Some(reservation) = reservation_for(wanted, !group.unplaced.is_empty()) {
                self.waits_for.reservation = Some(Arc::new(reservation));
                return;
            }
        }
    }
}

/// Records the node classes on which a group is feasible, so that a change there unblocks the evaluation.
///
/// If it `lacks_nodes` no more than the quota permits, changes of nodes do not help it.
pub(super) fn note_feasible_classes(
    waits_for: &mut WaitsFor,
    feasibility: &Feasibility,
    table: &NodeTable,
    lacks_nodes: bool,
) {
    waits_for.escaped |= lacks_nodes && feasibility.rules.escapes_classes();
    for (class, verdict) in table.classes.iter().zip(feasibility.verdicts.iter()) {
        *waits_for.classes.entry(class.id).or_default() |= lacks_nodes && *verdict == ClassVerdict::Feasible;
    }
}
