//! The changes since the last pass, and which lines they may help.

use std::collections::BTreeSet;

use orch_model::evaluation::EvalStatus;
use orch_model::evaluation::Reservation;
use orch_model::quota::QuotaUsage;
use orch_model::units::Usage;
use orch_model::{Job, JobKey, NodeId};
use orch_state::{Changes, NodeRow, State};

use super::stuck::StuckLine;
use crate::place::{PRIORITY_GAP, binding_holders, lends_to};
use crate::reservation::FirstInLine;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Wakes {
    /// Whether a pass is due although none of the following has happened: a line has a new member, or a new first.
    has_news: bool,
    all: bool,
    /// Jobs to try, and parents whose children are.
    jobs: BTreeSet<JobKey>,
    freed_nodes: BTreeSet<NodeId>,
    /// Those of them that are new or have changed. Even without room, they change why a job waits.
    changed_nodes: BTreeSet<NodeId>,
    freed_quotas: BTreeSet<String>,
    freed_parents: BTreeSet<JobKey>,
    have_volumes_changed: bool,
    /// The lowest priority of a new allocation.
    lowest_placed: Option<i64>,
}

impl Wakes {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub(super) const fn wakes_all(&self) -> bool {
        self.all
    }

    pub(super) const fn wake_all(&mut self) {
        self.all = true;
    }

    pub(super) fn wake_job(&mut self, job: JobKey) {
        self.jobs.insert(job);
    }

    /// Keeps these changes for the next pass. Lines that were to be tried in any case have lost their records already.
    pub(super) const fn continue_pass(&mut self) {
        self.has_news = true;
        self.all = false;
    }

    pub(super) fn absorb(&mut self, other: Self) {
        self.has_news |= other.has_news;
        self.all |= other.all;
        self.jobs.extend(other.jobs);
        self.freed_nodes.extend(other.freed_nodes);
        self.changed_nodes.extend(other.changed_nodes);
        self.freed_quotas.extend(other.freed_quotas);
        self.freed_parents.extend(other.freed_parents);
        self.have_volumes_changed |= other.have_volumes_changed;
        self.lowest_placed = self.lowest_placed.into_iter().chain(other.lowest_placed).min();
    }

    pub(super) fn add(&mut self, changes: &Changes, state: &State) {
        self.all |= changes.wakes_queue;
        self.has_news |= changes.evals.iter().any(|eval| eval.is_queued() || eval.status == EvalStatus::Canceled);
        self.jobs.extend(changes.changed_needs.iter().cloned());
        self.freed_nodes.extend(changes.freed.keys());
        self.changed_nodes.extend(changes.nodes.iter().filter(|node| changes.freed.contains_key(node)));
        self.freed_quotas.extend(changes.freed_quotas.iter().cloned());
        self.freed_parents.extend(changes.freed_parents.iter().cloned());
        self.have_volumes_changed |= !changes.csi_volumes.is_empty();
        self.lowest_placed = self.lowest_placed.into_iter().chain(changes.placed_priorities.first().copied()).min();
        // A reservation must move if its node has left, or has got a service.
        for holder in state.holders() {
            let nodes: BTreeSet<_> = holder.reservation.instances.iter().map(|instance| instance.node).collect();
            let mut touched = changes.nodes.iter().chain(changes.allocs_to_send.iter().map(|(node, _)| node));
            if touched.any(|node| nodes.contains(node)) {
                self.jobs.insert(holder.job.key());
            }
        }
    }

    /// Follows a turn of this pass that has given up or changed a reservation. Later lines may use what it has held.
    pub(super) fn add_release(&mut self, key: &JobKey, released: &Reservation, state: &State) {
        self.freed_nodes.extend(released.instances.iter().map(|instance| instance.node));
        if released.holds_quota {
            self.freed_quotas.extend(state.quota_of(&key.namespace).map(|quota| quota.name.clone()));
        }
    }

    /// Follows a plan that was refused. Later jobs of its pass have left it quota and a turn, which it has not taken.
    pub(super) fn add_refusal(&mut self, key: &JobKey, state: &State) {
        self.jobs.insert(key.clone());
        self.freed_quotas.extend(state.quota_of(&key.namespace).map(|quota| quota.name.clone()));
        self.freed_parents.extend(state.job(key).and_then(|job| job.parent_key()));
    }

    /// Whether the changes may give room to `job`, the first of a stuck line.
    pub(super) fn may_help(&self, stuck: &StuckLine, job: &Job, state: &State) -> bool {
        if names(job, &self.jobs) {
            return true;
        }
        if stuck.needs.waits_for_parent {
            return names(job, &self.freed_parents);
        }
        if self.have_volumes_changed && job.task_groups.iter().any(|group| group.has_csi_volumes()) {
            return true;
        }
        if self.has_new_victim(stuck, job, state)
            || self.frees_quota(stuck, job, state)
            || self.touches_reservation(stuck)
        {
            return true;
        }
        if self.changed_nodes.iter().filter_map(|node| state.usage().row(node)).any(|row| stuck.accepts(row)) {
            return true;
        }
        self.freed_rows(state).any(|row| stuck.may_fit(row) && is_unreserved(stuck, job, row, state))
    }

    /// Whether the first job of a stuck line should try to reserve what it does not hold yet.
    pub(super) fn may_reserve(&self, stuck: &StuckLine, first: FirstInLine, state: &State) -> bool {
        if stuck.needs.waits_for_parent {
            return false;
        }
        let (holds_room, holds_quota) =
            stuck.waits_for.reservation.as_ref().map_or((false, false), |own| (own.holds_room, own.holds_quota));
        // Only the end of a service, or a new node, changes where a job will fit.
        let will_fit = |row: &NodeRow| {
            let of_services = row.used.saturating_sub(row.used_by_batch);
            stuck.needs.smallest.fits_in(row.capacity.saturating_sub(of_services))
        };
        let has_new_node = || self.freed_rows(state).any(|row| stuck.accepts(row) && will_fit(row));
        if first.in_pool && !holds_room && (!stuck.reserved_in_vain.in_pool || has_new_node()) {
            return true;
        }
        let has_new_quota =
            || self.freed_quotas.contains(&stuck.waits_for.quota) || self.freed_rows(state).any(will_fit);
        first.in_quota && !holds_quota && (!stuck.reserved_in_vain.in_quota || has_new_quota())
    }

    fn freed_rows<'s>(&'s self, state: &'s State) -> impl Iterator<Item = &'s NodeRow> {
        self.freed_nodes.iter().filter_map(|node| state.usage().row(node))
    }

    fn has_new_victim(&self, stuck: &StuckLine, job: &Job, state: &State) -> bool {
        stuck.saw_plans_in_flight
            && self.lowest_placed.is_some_and(|priority| priority <= job.priority - PRIORITY_GAP)
            && job.kind().is_some_and(|kind| state.meta().scheduler.preemption.is_enabled_for(kind))
    }

    fn frees_quota(&self, stuck: &StuckLine, job: &Job, state: &State) -> bool {
        let name = &stuck.waits_for.quota;
        if !self.freed_quotas.contains(name) {
            return false;
        }
        // Its namespace may have left the quota.
        let Some(quota) = state.quota_of(&job.namespace).filter(|quota| quota.name == *name) else { return true };
        let Usage { cpu, memory, .. } = stuck.needs.smallest;
        let asked = QuotaUsage { cpu: cpu.0.into(), memory_mb: memory.0, ..QuotaUsage::default() };
        // A holder notes each gain.
        stuck.waits_for.reservation.is_some() || quota.exceeded_by(&state.quota_usage(name), &asked).is_empty()
    }

    fn touches_reservation(&self, stuck: &StuckLine) -> bool {
        let mut instances = stuck.waits_for.reservation.iter().flat_map(|reservation| &reservation.instances);
        instances.any(|instance| self.freed_nodes.contains(&instance.node))
    }
}

/// Whether `keys` has a job or its parent.
fn names(job: &Job, keys: &BTreeSet<JobKey>) -> bool {
    !keys.is_empty() && (keys.contains(&job.key()) || job.parent_key().is_some_and(|parent| keys.contains(&parent)))
}

/// Whether the free room of a node may be enough for a job beside the reservations there.
fn is_unreserved(stuck: &StuckLine, job: &Job, row: &NodeRow, state: &State) -> bool {
    let may_borrow = job.task_groups.iter().any(|group| group.max_run_duration.is_some());
    let Some(node) = row.node.as_ref().filter(|_| !may_borrow && stuck.needs.smallest != Usage::default()) else {
        return true;
    };
    let mut used = row.used;
    for holder in binding_holders(state, job).into_iter().filter(|holder| holder.reservation.holds_room) {
        if lends_to(holder, job).is_some() {
            continue;
        }
        for instance in holder.reservation.instances.iter().filter(|instance| instance.node == node.id) {
            used = used.saturating_add(instance.usage);
        }
    }
    stuck.needs.smallest.fits_in(row.capacity.saturating_sub(used))
}
