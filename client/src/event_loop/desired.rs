//! The allocations that the servers want on this node, as far as this agent knows them. No I/O.
//!
//! A session begins with the server's inventory. The agent requests what is missing, and is in sync once it has
//! received that. Later changes arrive as deltas. Each server may be behind the one before, so older information never
//! replaces newer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::{AllocId, Allocation, Job, JobVersionKey, StateIndex};
use tracing::{debug, error};

use crate::session::AllocDelta;

/// Tracks which versions of the allocations this agent has.
#[derive(Debug, Default)]
pub(super) struct DesiredAllocs {
    /// Index of the latest known change of each allocation by the servers.
    known: BTreeMap<AllocId, StateIndex>,
    /// Highest state index whose changes were applied.
    seen: StateIndex,
    /// Allocations that were requested in this session and have not arrived; `None` before its inventory.
    missing: Option<BTreeSet<AllocId>>,
    /// Job versions by key. A server sends a version before the first allocation that needs it, and releases it later.
    jobs: BTreeMap<JobVersionKey, Arc<Job>>,
}

/// Differences between an inventory and what this agent knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct InventoryDiff {
    /// New or changed allocations, which the agent has to request.
    pub(super) needed: Vec<AllocId>,
    pub(super) removed: Vec<AllocId>,
}

/// Changes to apply to this node's allocations.
#[derive(Debug, Default)]
pub(super) struct AllocChanges {
    pub(super) changed: Vec<Arc<Allocation>>,
    pub(super) removed: Vec<AllocId>,
}

impl DesiredAllocs {
    /// Starts from the local state.
    pub(super) fn new(known: BTreeMap<AllocId, StateIndex>, seen: StateIndex) -> Self {
        Self { known, seen, ..Self::default() }
    }

    pub(super) fn seen(&self) -> StateIndex {
        self.seen
    }

    /// Whether all allocations of this session's inventory have arrived.
    pub(super) fn is_in_sync(&self) -> bool {
        self.missing.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Whether the inventory has announced a newer version of this allocation, which has not arrived yet.
    pub(super) fn is_outdated(&self, id: AllocId) -> bool {
        self.missing.as_ref().is_some_and(|missing| missing.contains(&id))
    }

    /// Has the next inventory request an allocation, although the servers may not have changed it.
    pub(super) fn outdate(&mut self, id: AllocId) {
        self.known.insert(id, StateIndex::default());
    }

    /// Starts a new session.
    pub(super) fn opened(&mut self) {
        self.missing = None;
        // The agent holds the other references to jobs that are in use.
        self.jobs.retain(|_, job| Arc::strong_count(job) > 1);
    }

    pub(super) fn closed(&mut self) {
        self.missing = None;
    }

    /// Compares the inventory of a server, whose state is at `index`, with the known allocations.
    pub(super) fn inventory(&mut self, index: StateIndex, items: &BTreeMap<AllocId, StateIndex>) -> InventoryDiff {
        let needed = items.iter().filter(|(id, wanted)| self.known.get(id).is_none_or(|known| known < wanted));
        let needed: Vec<AllocId> = needed.map(|(id, _)| *id).collect();
        self.missing = Some(needed.iter().copied().collect());
        let gone = self.known.keys().filter(|id| !items.contains_key(id)).copied().collect();
        let removed = self.remove(index, gone);
        self.seen = self.seen.max(index);
        InventoryDiff { needed, removed }
    }

    /// Applies a delta. Outdated changes are ignored.
    pub(super) fn apply(&mut self, delta: AllocDelta) -> AllocChanges {
        let AllocDelta { index, allocs, jobs, removed, released_jobs } = delta;
        for version in &released_jobs {
            self.jobs.remove(version);
        }
        for job in jobs {
            self.shared_job(&job);
        }
        if let Some(missing) = &mut self.missing {
            allocs.iter().map(|alloc| alloc.id).chain(removed.iter().copied()).for_each(|id| {
                missing.remove(&id);
            });
        }
        let changed = allocs.into_iter().filter_map(|alloc| self.accept(alloc)).collect();
        let removed = self.remove(index, removed);
        self.seen = self.seen.max(index);
        AllocChanges { changed, removed }
    }

    /// The shared copy of a job version.
    ///
    /// After a backup was restored, the numbers of discarded versions are given to others. Indexes are not.
    pub(super) fn shared_job(&mut self, job: &Arc<Job>) -> Arc<Job> {
        let known = self.jobs.entry(job.version_key()).or_insert_with(|| Arc::clone(job));
        if known.job_modify_index != job.job_modify_index {
            *known = Arc::clone(job);
        }
        Arc::clone(known)
    }

    fn accept(&mut self, alloc: Allocation<JobVersionKey>) -> Option<Arc<Allocation>> {
        let id = alloc.id;
        let Some(job) = self.jobs.get(&alloc.job).map(Arc::clone) else {
            error!(alloc_id = %id, job_id = %alloc.job.job, "server sent an allocation without its job");
            return None;
        };
        let known = self.known.entry(id).or_insert(alloc.alloc_modify_index);
        if *known > alloc.alloc_modify_index {
            debug!(alloc_id = %id, "ignoring an outdated allocation");
            return None;
        }
        *known = alloc.alloc_modify_index;
        Some(Arc::new(alloc.with_job(job)))
    }

    /// Forgets the known ones of these allocations. A server that is behind removes nothing: it may not know the latest
    /// allocations.
    fn remove(&mut self, index: StateIndex, ids: Vec<AllocId>) -> Vec<AllocId> {
        if index < self.seen {
            return Vec::new();
        }
        ids.into_iter().filter(|id| self.known.remove(id).is_some()).collect()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn id(number: u128) -> AllocId {
        AllocId::from_uuid(Uuid::from_u128(number))
    }

    fn desired(known: &[(u128, u64)], seen: u64) -> DesiredAllocs {
        DesiredAllocs::new(items(known), StateIndex(seen))
    }

    fn items(items: &[(u128, u64)]) -> BTreeMap<AllocId, StateIndex> {
        items.iter().map(|(number, index)| (id(*number), StateIndex(*index))).collect()
    }

    /// A change of allocation `number` at `index`, with its job.
    fn change(number: u128, index: u64) -> AllocDelta {
        let job = Arc::new(orch_model::testing::job("web", 1));
        let mut alloc = crate::testing::alloc(number, &job);
        alloc.alloc_modify_index = StateIndex(index);
        AllocDelta {
            index: StateIndex(index),
            allocs: vec![alloc.to_record()],
            jobs: vec![job],
            ..AllocDelta::default()
        }
    }

    #[test]
    fn an_inventory_needs_new_and_changed_allocations_and_removes_missing_ones() {
        let mut desired = desired(&[(1, 5), (2, 5), (3, 5)], 10);
        let diff = desired.inventory(StateIndex(12), &items(&[(1, 5), (2, 7), (4, 11)]));
        assert_eq!(diff, InventoryDiff { needed: vec![id(2), id(4)], removed: vec![id(3)] });
        assert_eq!(desired.seen(), StateIndex(12));
    }

    #[test]
    fn a_server_that_is_behind_removes_nothing() {
        let mut desired = desired(&[(1, 5), (3, 9)], 10);
        let diff = desired.inventory(StateIndex(8), &items(&[(1, 5)]));
        assert_eq!(diff, InventoryDiff::default());
        let removal =
            |index| AllocDelta { index: StateIndex(index), removed: vec![id(1), id(9)], ..AllocDelta::default() };
        assert_eq!(desired.apply(removal(8)).removed, []);
        assert_eq!(desired.apply(removal(10)).removed, [id(1)]);
    }

    #[test]
    fn outdated_allocations_are_ignored() {
        let mut desired = desired(&[(1, 5)], 10);
        for (number, index, accepted) in [(1, 4, false), (1, 5, true), (1, 6, true), (2, 1, true)] {
            let changes = desired.apply(change(number, index));
            assert_eq!(!changes.changed.is_empty(), accepted, "{number} at {index}");
        }
    }

    #[test]
    fn a_job_version_whose_number_is_used_again_replaces_the_discarded_one() {
        let mut desired = desired(&[], 0);
        let discarded = desired.apply(change(1, 5)).changed;
        desired.opened();
        let mut delta = change(2, 9);
        delta.jobs = vec![Arc::new(Job { job_modify_index: StateIndex(8), ..(*discarded[0].job).clone() })];
        assert_eq!(desired.apply(delta).changed[0].job.job_modify_index, StateIndex(8));
    }

    #[test]
    fn a_released_job_version_is_freed_with_its_last_allocation() {
        let mut desired = desired(&[], 0);
        let job = Arc::clone(&desired.apply(change(1, 5)).changed[0].job);
        assert_eq!(Arc::strong_count(&job), 2);
        desired.apply(AllocDelta { released_jobs: vec![job.version_key()], ..AllocDelta::default() });
        assert_eq!(Arc::strong_count(&job), 1);
    }

    #[test]
    fn the_agent_is_in_sync_once_all_needed_allocations_arrived() {
        let mut desired = desired(&[], 0);
        desired.opened();
        assert!(!desired.is_in_sync());
        desired.inventory(StateIndex(7), &items(&[(1, 5), (2, 7)]));
        desired.apply(change(1, 5));
        assert!(!desired.is_in_sync());
        desired.apply(change(2, 7));
        assert!(desired.is_in_sync());
        desired.closed();
        assert!(!desired.is_in_sync());
    }
}
