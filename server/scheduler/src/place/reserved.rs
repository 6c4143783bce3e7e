//! Room that is free, but not for this job: it is reserved for the first in line, kept by a service for its replacement,
//! or on a node that the job avoids.

use std::cell::Cell;
use std::collections::BTreeMap;

use orch_model::job::TaskGroup;
use orch_model::queue::{Level, Reservation};
use orch_model::quota::QuotaUsage;
use orch_model::units::Usage;
use orch_model::volume::VolumeAsk;
use orch_model::{Job, NodeId, Timestamp};
use orch_state::{Holder, NodeRow, State};

use super::PRIORITY_GAP;
use super::shrunk::rooms_to_return;
use crate::feasible::{GroupRules, device_count};
use crate::obstacle::Obstacle;
use crate::rank::NodeDelta;

/// One instance of another job for which room is left.
#[derive(Debug, Clone, Copy)]
struct Claim<'a> {
    job: &'a Job,
    group: u16,
    index: u32,
    usage: Usage,
}

/// One more allocation on a node on which it fits.
#[derive(Debug, Clone, Copy)]
pub(super) struct Newcomer<'n> {
    pub(super) rules: &'n GroupRules,
    pub(super) volumes: &'n [VolumeAsk],
    pub(super) row: &'n NodeRow,
    pub(super) row_id: u32,
    pub(super) delta: Option<&'n NodeDelta>,
    /// The resources in use and the number of allocations, with the new one.
    pub(super) used: Usage,
    pub(super) allocs: u32,
    pub(super) is_home: bool,
    pub(super) is_preempting: bool,
}

/// All that one job must leave alone.
#[derive(Debug)]
pub(super) struct ReservedRoom<'a> {
    job: &'a Job,
    now: Timestamp,
    /// By row: the reservations that bind the job, each with the time until which its room may be borrowed.
    reservations: BTreeMap<u32, Vec<(Claim<'a>, Option<Timestamp>)>>,
    /// By row: the room that services need if their updates fail.
    to_return: BTreeMap<u32, Vec<Claim<'a>>>,
    suspects: Vec<NodeId>,
    /// By row: until when the job avoids the node.
    avoided: BTreeMap<u32, Timestamp>,
    /// The first time at which something ends that has stood in the job's way.
    retry_at: Cell<Option<Timestamp>>,
}

impl<'a> ReservedRoom<'a> {
    pub(super) fn new(state: &'a State, job: &'a Job, now: Timestamp) -> Self {
        let mut reserved = Self::without_reservations(state, job, now);
        if job.is_batch() {
            for room in rooms_to_return(state, now) {
                room.retry_at.into_iter().for_each(|time| reserved.retry_by(time));
                for (node, (usage, old)) in room.nodes {
                    let Some(row) = state.usage().place_of(&node) else { continue };
                    let claim = Claim { job: &old.job, group: old.group, index: old.index, usage };
                    reserved.to_return.entry(row.0).or_default().push(claim);
                }
            }
        }
        for found @ Holder { job: holder, reservation } in binding_holders(state, job) {
            let lends_from = lends_to(found, job);
            if !reservation.holds_room || lends_from.is_some_and(|time| time <= now) {
                continue;
            }
            lends_from.into_iter().for_each(|time| reserved.retry_by(time));
            for instance in &reservation.instances {
                let Some(row) = state.usage().place_of(&instance.node) else { continue };
                let claim = Claim { job: holder, group: instance.group, index: instance.index, usage: instance.usage };
                reserved.reservations.entry(row.0).or_default().push((claim, reservation.starts_by));
            }
        }
        reserved
    }

    /// For the question where a job will fit. Other holders take their room for a time, or move this job's reservation then.
    pub(super) fn without_reservations(state: &'a State, job: &'a Job, now: Timestamp) -> Self {
        let has_failed = || state.job_row(&job.key()).is_some_and(|row| row.summary.values().any(|sum| sum.failed > 0));
        let mut avoided = BTreeMap::new();
        for avoidance in state.avoidances(job) {
            let until = if has_failed() { avoidance.retries_until } else { avoidance.until };
            if let Some(row) = state.usage().place_of(&avoidance.node).filter(|_| until > now) {
                avoided.insert(row.0, until);
            }
        }
        Self {
            job,
            now,
            reservations: BTreeMap::new(),
            to_return: BTreeMap::new(),
            suspects: state.suspect_nodes(job),
            avoided,
            retry_at: Cell::new(None),
        }
    }

    /// The nodes on which the job keeps failing, which it tries last.
    pub(super) fn suspects(&self) -> &[NodeId] {
        &self.suspects
    }

    pub(super) const fn now(&self) -> Timestamp {
        self.now
    }

    pub(super) fn retry_at(&self) -> Option<Timestamp> {
        self.retry_at.get()
    }

    /// Whether [`Self::check`] may refuse a node. Nearly all nodes pass by this test alone.
    #[inline]
    pub(super) fn concerns(&self, row: &NodeRow) -> bool {
        row.kept_rooms.is_some()
            || !self.reservations.is_empty()
            || !self.avoided.is_empty()
            || !self.to_return.is_empty()
    }

    pub(super) fn check(&self, newcomer: &Newcomer<'_>) -> Result<(), Obstacle> {
        if let Some(until) = self.avoided.get(&newcomer.row_id) {
            self.retry_by(*until);
            return Err(Obstacle::Avoided);
        }
        let mut claims = self.to_return.get(&newcomer.row_id).cloned().unwrap_or_default();
        let mut first_end = None;
        for kept in newcomer.row.kept_rooms.iter().flat_map(|rooms| rooms.values()) {
            let is_preempted = newcomer.is_preempting && kept.job.priority <= self.job.priority - PRIORITY_GAP;
            if kept.until > self.now && !is_preempted && !is_same_job(&kept.job, self.job) {
                claims.push(Claim { job: &kept.job, group: kept.group, index: kept.index, usage: kept.usage });
                first_end = Some(kept.until.min(first_end.unwrap_or(kept.until)));
            }
        }
        let refuse = |obstacle| {
            first_end.into_iter().for_each(|end| self.retry_by(end));
            Err(obstacle)
        };
        if !claims.is_empty() && !leaves_room_for(&claims, newcomer) {
            return refuse(Obstacle::KeptRoom);
        }
        let Some(reservations) = self.reservations.get(&newcomer.row_id).filter(|_| !newcomer.is_home) else {
            return Ok(());
        };
        let ends_at = newcomer.rules.longest_run.map(|longest| self.now.plus(longest));
        for (claim, starts_by) in reservations {
            let ends_in_time = ends_at.zip(*starts_by).is_some_and(|(ends_at, starts_by)| ends_at <= starts_by);
            if !ends_in_time {
                claims.push(*claim);
            }
        }
        if leaves_room_for(&claims, newcomer) { Ok(()) } else { refuse(Obstacle::Reserved) }
    }

    fn retry_by(&self, time: Timestamp) {
        self.retry_at.set(Some(time.min(self.retry_at.get().unwrap_or(time))));
    }
}

/// The holders to which a job must leave what they have reserved.
///
/// Of two holders on one level, only the older binds the other. Otherwise each could wait for what the other holds.
pub(crate) fn binding_holders<'s>(state: &'s State, job: &Job) -> Vec<Holder<'s>> {
    let mut holders: Vec<_> = state.holders().collect();
    let is_holder = holders.iter().any(|holder| is_same_job(holder.job, job));
    let level = Level::of(job);
    holders.retain(|holder| {
        let other = Level::of(holder.job);
        if other != level {
            return other > level;
        }
        !is_holder || (holder.job.job_modify_index, holder.job.key()) < (job.job_modify_index, job.key())
    });
    holders.retain(|holder| !is_same_job(holder.job, job));
    holders
}

/// From when a job may use the room of a holder: see [`Reservation::lends_from`].
pub(crate) fn lends_to(holder: Holder<'_>, job: &Job) -> Option<Timestamp> {
    if holder.job.namespace == job.namespace || Level::of(holder.job) != Level::of(job) {
        return None;
    }
    holder.reservation.lends_from()
}

/// The part of its quota that a job reserves.
pub(crate) fn quota_usage(job: &Job, reservation: &Reservation) -> QuotaUsage {
    let mut usage = QuotaUsage::default();
    for instance in &reservation.instances {
        if let Some(group) = job.task_groups.get(usize::from(instance.group)) {
            usage.add(&QuotaUsage::of(group));
        }
    }
    usage
}

fn is_same_job(one: &Job, other: &Job) -> bool {
    one.id == other.id && one.namespace == other.namespace
}

/// Whether the claims still fit on a node beside a new allocation.
fn leaves_room_for(claims: &[Claim<'_>], newcomer: &Newcomer<'_>) -> bool {
    let Newcomer { rules, row, .. } = newcomer;
    let used = claims.iter().fold(newcomer.used, |used, claim| used.saturating_add(claim.usage));
    if !used.fits_in(row.capacity) {
        return false;
    }
    if row.max_allocs > 0 && newcomer.allocs as usize + claims.len() > row.max_allocs as usize {
        return false;
    }
    let has_static_ports = rules.ask.ports.iter().any(|port| port.value.is_some());
    if rules.ask.cores == 0 && rules.device_count == 0 && !has_static_ports && newcomer.volumes.is_empty() {
        return true;
    }
    let mut cores = u64::from(rules.ask.cores);
    let mut devices = rules.device_count;
    for claim in claims {
        let Some(group) = claim.job.task_groups.get(usize::from(claim.group)) else { continue };
        if collides(claim, group, newcomer) {
            return false;
        }
        cores += group.ask().map_or(0, |ask| u64::from(ask.cores));
        devices += device_count(group);
    }
    (rules.ask.cores == 0 || cores <= free_cores(newcomer))
        && (rules.device_count == 0 || devices <= free_devices(newcomer))
}

/// Whether a claim and a new allocation need the same port, or a volume that has one writer.
fn collides(claim: &Claim<'_>, group: &TaskGroup, newcomer: &Newcomer<'_>) -> bool {
    let ports = group.ask().map(|ask| ask.ports).unwrap_or_default();
    for port in ports.iter().filter(|port| port.value.is_some() && !port.ignore_collision) {
        if newcomer.rules.ask.ports.iter().any(|own| own.value == port.value) {
            return true;
        }
    }
    for volume in group.host_volumes(&claim.job.namespace, claim.index).filter(|volume| !volume.read_only) {
        let mut writers = newcomer.volumes.iter().filter(|own| own.source == volume.source && !own.read_only);
        if writers.any(|own| own.is_single_writer() || volume.is_single_writer()) {
            return true;
        }
    }
    false
}

fn free_cores(Newcomer { row, delta, .. }: &Newcomer<'_>) -> u64 {
    let changes = delta.and_then(NodeDelta::exclusive);
    let (planned, released) = changes.map_or((0, 0), |changes| (changes.cores.len(), changes.released_cores.len()));
    (row.reservable_cores().len() + released).saturating_sub(row.cores.as_slice().len() + planned) as u64
}

/// Devices count alike whatever their model, which is exact on nodes with one model.
fn free_devices(Newcomer { row, delta, .. }: &Newcomer<'_>) -> u64 {
    let changes = delta.and_then(NodeDelta::exclusive);
    let (planned, released) = changes.map_or((0, 0), |changes| (changes.devices.len(), changes.released_devices.len()));
    let healthy = row.device_groups().iter().flat_map(|group| &group.instances).filter(|device| device.healthy);
    (healthy.count() + released).saturating_sub(row.devices.total() + planned) as u64
}
