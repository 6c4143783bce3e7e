//! Finds the nodes on which the first in line will fit when the batch work there has ended.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use orch_model::queue::ReservedInstance;
use orch_model::units::Usage;
use orch_model::{Allocation, NodeId, Timestamp};
use orch_state::NodeRow;
use orch_state::fits::TakenOver;

use super::group_context::GroupContext;
use super::preemption::adjustment;
use super::reserved::{ReservedRoom, binding_holders};
use super::versions::GroupVersion;
use super::{FitCache, GroupVersions, Placer, VolumeNeeds};
use crate::feasible::GroupRules;
use crate::rank::{Candidate, Ranking};
use crate::reconcile::PlacementRequest;

/// Nodes for instances that lack room now.
#[derive(Debug, Default)]
pub(crate) struct FutureRoom {
    pub(crate) instances: Vec<ReservedInstance>,
    /// For each instance: when it fits at the latest; `None` if batch work without a time limit is in its way.
    fits_by: Vec<Option<Timestamp>>,
    /// Whether an instance fits on no node.
    pub(crate) is_incomplete: bool,
}

impl FutureRoom {
    /// When all instances fit at the latest.
    pub(crate) fn starts_by(&self) -> Option<Timestamp> {
        self.fits_by.iter().try_fold(Timestamp::NONE, |latest, time| Some(latest.max((*time)?)))
    }
}

impl<'a> Placer<'a> {
    /// Makes this a placer for [`Self::find_future_room`], which the reservations of others do not bind.
    pub(crate) fn for_future_room(mut self, now: Timestamp) -> Self {
        self.reserved = Rc::new(ReservedRoom::without_reservations(self.state, self.job, now));
        self
    }

    /// Adds a node for each request to `room`. The `kept` nodes come first, so that a reservation keeps what it has gained.
    pub(crate) fn find_future_room(
        &mut self,
        (group, versions): (u16, &GroupVersions<'a>),
        requests: Vec<PlacementRequest<'a>>,
        kept: &BTreeSet<NodeId>,
        room: &mut FutureRoom,
    ) {
        versions.for_each(requests, |version, requests| {
            if requests.is_empty() {
                return;
            }
            self.by_volumes(version, requests, &mut |placer, volumes, requests| {
                placer.find_room_with_volumes((group, version), volumes, &requests, kept, room);
            });
        });
    }

    fn find_room_with_volumes(
        &mut self,
        (group, version): (u16, &GroupVersion<'_>),
        volumes: &VolumeNeeds<'_>,
        requests: &[PlacementRequest<'a>],
        kept: &BTreeSet<NodeId>,
        room: &mut FutureRoom,
    ) {
        let mut context = self.context(group, &version.feasibility, volumes);
        if self.job.runs_on_every_node() {
            // Each instance has its node, and stands for itself.
            for request in requests {
                if let Some(row) = request.node.and_then(|node| self.state.usage().place_of(&node)) {
                    self.reserve_on(&mut context, version, request, row.0, room);
                }
            }
            return;
        }
        let mut rows = self.rows_by_shortfall(context.rules, kept).into_iter().peekable();
        for request in requests {
            loop {
                let Some(row_id) = rows.peek().copied() else {
                    room.is_incomplete = true;
                    return;
                };
                if self.reserve_on(&mut context, version, request, row_id, room).is_some() {
                    break;
                }
                rows.next();
            }
        }
    }

    /// The rows whose services leave room for an allocation; those that lack the least come first, and those of jobs ahead last.
    fn rows_by_shortfall(&self, rules: &GroupRules, kept: &BTreeSet<NodeId>) -> Vec<u32> {
        let ahead = binding_holders(self.state, self.job).into_iter().filter(|holder| holder.reservation.holds_room);
        let taken: BTreeSet<_> = ahead.flat_map(|holder| &holder.reservation.instances).map(|it| it.node).collect();
        let mut rows = Vec::new();
        for (row_id, row) in self.state.usage().rows() {
            // A predecessor on the node may hand its room over, so the size of an update is no test here.
            if !row.ready || !rules.ask.usage.fits_in(row.capacity) {
                continue;
            }
            let node = self.table.ids.get(row_id.0 as usize);
            let [is_taken, is_kept] = [&taken, kept].map(|nodes| node.is_some_and(|node| nodes.contains(node)));
            let has_room =
                row.used.saturating_sub(row.used_by_batch).saturating_add(rules.ask.usage).fits_in(row.capacity);
            if has_room || row.used_by_batch != Usage::default() {
                rows.push((is_taken, !is_kept, !has_room, shortfall(rules, row), row_id.0));
            }
        }
        rows.sort_unstable();
        rows.into_iter().map(|(.., row_id)| row_id).collect()
    }

    /// Plans a request on a node as if its batch work had ended; `None` if it does not fit even then.
    fn reserve_on(
        &mut self,
        context: &mut GroupContext<'_>,
        version: &GroupVersion<'_>,
        request: &PlacementRequest<'a>,
        row_id: u32,
        room: &mut FutureRoom,
    ) -> Option<()> {
        let candidate = self.candidate_at(context, &version.feasibility, row_id)?;
        let node = candidate.row.node.as_deref()?.id;
        if context.volumes.unmet(candidate.row).is_some() {
            return None;
        }
        let predecessor = request.predecessor_on(node);
        let is_in_way = |alloc: &&Arc<Allocation>| {
            !self.evicted.contains(&alloc.id) && predecessor.is_none_or(|old| old.id != alloc.id)
        };
        let mut batch: Vec<_> = self.state.batch_allocs_of_node(&node).filter(is_in_way).collect();
        if !self.fits_without(context, &candidate, &batch, predecessor) {
            return None;
        }
        batch.sort_by_key(|alloc| (ends_by(alloc).is_none(), ends_by(alloc)));
        let counts: Vec<usize> = (0..=batch.len()).collect();
        batch.truncate(
            counts.partition_point(|count| !self.fits_without(context, &candidate, &batch[..*count], predecessor)),
        );

        let taken_over = TakenOver::of(batch.iter().copied().chain(predecessor).map(Arc::as_ref));
        let adjustment = adjustment(&taken_over, predecessor);
        let scores = self.evaluate(context, &candidate, &adjustment, &mut FitCache::default()).ok()?;
        let ports = self.ports_on(context.rules, &candidate, &adjustment)?;
        let table = Arc::clone(&self.table);
        let combinations = version.feasibility.inputs.combinations.len();
        let mut ranking = Ranking::new(vec![candidate], 1, combinations, &table, self.tie_seed);
        self.commit(context, request, &mut ranking, (0, adjustment, scores), ports);
        self.evicted.extend(batch.iter().map(|alloc| alloc.id));

        // An update needs only what its predecessor does not hand over.
        let handed_over = predecessor.map(|old| old.usage).unwrap_or_default();
        let usage = self.placements.last()?.usage.saturating_sub(handed_over);
        room.instances.push(ReservedInstance { node, group: context.group, index: request.index, usage });
        room.fits_by.push(batch.last().map_or(Some(Timestamp::NONE), |last| ends_by(last)));
        Some(())
    }

    /// Whether another allocation fits on a node once the `ended` ones and its predecessor have left.
    fn fits_without(
        &self,
        context: &GroupContext<'_>,
        candidate: &Candidate<'a>,
        ended: &[&'a Arc<Allocation>],
        predecessor: Option<&'a Arc<Allocation>>,
    ) -> bool {
        let taken_over = TakenOver::of(ended.iter().copied().chain(predecessor).map(Arc::as_ref));
        self.evaluate(context, candidate, &adjustment(&taken_over, predecessor), &mut FitCache::default()).is_ok()
    }
}

/// The end of a batch allocation by its `max_run_duration`, had it started when it was placed.
///
/// That is never too late, so work that borrows a reservation's room until then delays no start.
fn ends_by(alloc: &Allocation) -> Option<Timestamp> {
    Some(alloc.create_time.plus(alloc.task_group()?.max_run_duration?))
}

/// What a node lacks for an allocation, in thousandths of the scarcest resource.
fn shortfall(rules: &GroupRules, row: &NodeRow) -> u64 {
    let missing = row.used.saturating_add(rules.ask.usage).saturating_sub(row.capacity);
    let devices = row.device_groups().iter().map(|group| group.instances.len() as u64).sum::<u64>();
    let missing_devices = (row.devices.total() as u64 + rules.device_count).saturating_sub(devices);
    let parts = [
        (u64::from(missing.cpu.0), u64::from(row.capacity.cpu.0)),
        (missing.memory.0, row.capacity.memory.0),
        (missing.disk.0, row.capacity.disk.0),
        (missing_devices, devices),
    ];
    parts.into_iter().map(|(missing, all)| missing.saturating_mul(1000) / all.max(1)).max().unwrap_or(0)
}
