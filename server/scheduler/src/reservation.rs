//! What a job reserves when it is first in line.

use std::collections::BTreeSet;

use orch_model::queue::Reservation;
use orch_model::quota::QuotaUsage;
use orch_model::{Job, NodeId, StateIndex, Timestamp};
use orch_state::State;

use crate::place::{FutureRoom, quota_usage};

/// Where a job is first in line, and so may reserve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct FirstInLine {
    pub in_pool: bool,
    pub in_quota: bool,
}

impl FirstInLine {
    pub(crate) const fn is_anywhere(self) -> bool {
        self.in_pool || self.in_quota
    }
}

/// The reservation that a job has now.
pub(crate) fn stored<'s>(state: &'s State, job: &Job) -> Option<&'s Reservation> {
    let mut holders = state.holders();
    holders.find(|holder| holder.job.id == job.id && holder.job.namespace == job.namespace).map(|own| own.reservation)
}

/// The reservation of `room` for a job; `None` if it would wait in vain.
pub(crate) fn of_room(
    state: &State,
    job: &Job,
    room: FutureRoom,
    first: FirstInLine,
    now: Timestamp,
) -> Option<Reservation> {
    if room.is_incomplete || room.instances.is_empty() {
        return None;
    }
    let starts_by = room.starts_by().filter(|time| first.in_pool && !time.is_none());
    let mut reservation = Reservation {
        instances: room.instances,
        holds_room: first.in_pool,
        holds_quota: first.in_quota,
        starts_by,
        blockers: 0,
        gained_at: now,
        newest_blocker: None,
    };
    let batch = BatchInQuota::of(state, job);
    if !batch.leaves_quota_for(state, job, &quota_usage(job, &reservation)) {
        return None;
    }
    if !reservation.holds_room && !reservation.holds_quota {
        return None;
    }
    let in_the_way = batch_on_nodes(state, &reservation);
    reservation.blockers =
        if reservation.holds_room { u32::try_from(in_the_way.len()).unwrap_or(u32::MAX) } else { batch.allocs };
    let placed_by = match stored(state, job).filter(|before| nodes_of(before) == nodes_of(&reservation)) {
        Some(before) => before.newest_blocker,
        None => in_the_way.iter().copied().max(),
    };
    reservation.newest_blocker = placed_by.filter(|newest| in_the_way.iter().any(|placed| placed <= newest));
    let is_same_wait = |before: &&Reservation| before.holds_room == reservation.holds_room;
    if let Some(before) = stored(state, job).filter(is_same_wait)
        && before.blockers <= reservation.blockers
    {
        reservation.blockers = before.blockers;
        reservation.gained_at = before.gained_at;
    }
    Some(reservation)
}

fn nodes_of(reservation: &Reservation) -> BTreeSet<NodeId> {
    reservation.instances.iter().map(|instance| instance.node).collect()
}

/// When each batch allocation on the nodes of a reservation was placed.
fn batch_on_nodes(state: &State, reservation: &Reservation) -> Vec<StateIndex> {
    let mut placed = Vec::new();
    for node in nodes_of(reservation) {
        placed.extend(state.batch_allocs_of_node(&node).map(|alloc| alloc.create_index));
    }
    placed
}

/// The batch work of all namespaces that share a job's quota.
#[derive(Debug, Default)]
struct BatchInQuota {
    usage: QuotaUsage,
    allocs: u32,
}

impl BatchInQuota {
    fn of(state: &State, job: &Job) -> Self {
        let mut batch = Self::default();
        let Some(quota) = state.quota_of(&job.namespace) else { return batch };
        for (namespace, load) in state.loads() {
            if state.quota_of(namespace).is_some_and(|other| other.name == quota.name) {
                batch.usage.add(&load.batch_quota);
                batch.allocs += load.batch_allocs;
            }
        }
        batch
    }

    /// Whether the job's quota allows `asked` once this work has ended.
    fn leaves_quota_for(&self, state: &State, job: &Job, asked: &QuotaUsage) -> bool {
        let Some(quota) = state.quota_of(&job.namespace) else { return true };
        let mut of_services = state.quota_usage(&quota.name);
        of_services.subtract(&self.usage);
        quota.exceeded_by(&of_services, asked).is_empty()
    }
}
