//! Counts what the plans of a simulation do to each group.

use std::collections::{BTreeMap, BTreeSet};

use orch_model::allocation::StopReason;
use orch_model::evaluation::Explanation;
use orch_model::{AllocId, Allocation, JobKey, NodeId};
use orch_state::State;

use crate::request::Decision;

/// What happens to the allocations of a group.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct GroupEffect {
    /// Replaced, because their node is lost or drained, or because they were evicted.
    pub moved: u32,
    /// Replaced or changed in place by a new version.
    pub updated: u32,
    /// New instances, and queued instances that get a node.
    pub started: u32,
    /// Ended without a replacement. Evicted and lost ones that wait for room count here too.
    pub stopped: u32,
    /// Evicted for more important jobs, whether or not they run elsewhere afterwards.
    pub evicted: u32,
    /// Still on a lost or drained node.
    pub stranded: u32,
    /// Without a node in the end.
    pub no_room: u32,
    /// Without a node before the scenario.
    pub no_room_before: u32,
    pub explanation: Option<Explanation>,
    /// The nodes that get new allocations.
    pub nodes: BTreeSet<NodeId>,
}

pub(super) struct Effects<'s> {
    before: &'s State,
    groups: BTreeMap<(JobKey, String), GroupEffect>,
    stopped: BTreeSet<AllocId>,
}

impl<'s> Effects<'s> {
    pub(super) const fn new(before: &'s State) -> Self {
        Self { before, groups: BTreeMap::new(), stopped: BTreeSet::new() }
    }

    fn group(&mut self, job: JobKey, name: &str) -> &mut GroupEffect {
        self.groups.entry((job, name.to_owned())).or_default()
    }

    fn group_of(&mut self, alloc: &Allocation) -> &mut GroupEffect {
        self.group(alloc.job_key(), alloc.group_name())
    }

    /// Takes note of a decision that was made for `state`. Returns the allocations that it stops.
    pub(super) fn record(&mut self, state: &State, decision: &Decision) -> Vec<AllocId> {
        let plan = &decision.plan;
        let key = decision.eval.job_key();
        let reasons: BTreeMap<_, _> = plan.stops.iter().map(|stop| (stop.alloc_id, stop.reason)).collect();
        let mut stopped: Vec<_> = reasons.keys().copied().collect();
        for placement in &plan.placements {
            let job = state.job(&key).and_then(|current| state.placed_version(current, placement));
            let Some(group) = job.and_then(|job| job.task_groups.get(usize::from(placement.group))) else { continue };
            let previous =
                placement.previous.filter(|id| self.before.alloc(id).is_some_and(|alloc| !alloc.is_terminal()));
            let effect = self.group(key.clone(), &group.name);
            effect.nodes.insert(placement.node_id);
            match previous.map(|id| reasons.get(&id)) {
                Some(Some(StopReason::Updated)) => effect.updated += 1,
                Some(_) => effect.moved += 1,
                None => effect.started += 1,
            }
            for victim in placement.preempts.iter().filter_map(|id| state.alloc(id)) {
                self.group_of(victim).evicted += 1;
                stopped.push(victim.id);
            }
        }
        for alloc in plan.in_place.iter().filter_map(|update| state.alloc(&update.alloc_id)) {
            self.group_of(alloc).updated += 1;
        }
        for (name, queued, outcome) in
            decision.eval.outcome.iter().flat_map(|outcome| outcome.queued.iter().map(move |(a, b)| (a, b, outcome)))
        {
            let effect = self.group(key.clone(), name);
            (effect.no_room, effect.explanation) = (*queued, outcome.failed.get(name).filter(|_| *queued > 0).cloned());
        }
        self.stopped.extend(&stopped);
        stopped
    }

    /// The affected groups; `after` is the state in the end, and `emptied` are the lost and drained nodes.
    pub(super) fn finish<'n>(
        mut self,
        after: &State,
        emptied: impl Iterator<Item = &'n NodeId>,
    ) -> BTreeMap<(JobKey, String), GroupEffect> {
        let before = self.before;
        let was_live = |id: &&AllocId| before.alloc(id).is_some_and(|alloc| !alloc.is_terminal());
        let stopped = std::mem::take(&mut self.stopped);
        for alloc in stopped.iter().filter(was_live).filter_map(|id| after.alloc(id)) {
            self.group_of(alloc).stopped += u32::from(alloc.next.is_none());
        }
        for alloc in emptied.flat_map(|node| after.allocs_of_node(node)).filter(|alloc| !alloc.is_terminal()) {
            self.group_of(alloc).stranded += u32::from(alloc.next.is_none());
        }
        self.groups.retain(|(job, name), effect| {
            let summary = before.job_row(job).and_then(|row| row.summary.get(name));
            effect.no_room_before = summary.map_or(0, |summary| summary.queued);
            let GroupEffect { moved, updated, started, stopped, evicted, stranded, no_room, .. } = effect;
            [moved, updated, started, stopped, evicted, stranded, no_room].iter().any(|count| **count > 0)
        });
        self.groups
    }
}
