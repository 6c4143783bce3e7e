//! Holds back placements that the quota of the job's namespace does not permit.

use std::sync::Arc;

use orch_model::plan::Stop;
use orch_model::quota::{Quota, QuotaUsage};
use orch_model::{Job, Timestamp};
use orch_state::State;

use super::reserved::{binding_holders, quota_usage};
use super::shrunk::rooms_to_return;
use super::versions::GroupVersion;
use super::{GroupPlacements, Placer};
use crate::reconcile::PlacementRequest;

/// The quota of the job's namespace, and what is used of it once the plan is committed.
#[derive(Debug)]
pub(super) struct QuotaBudget {
    quota: Arc<Quota>,
    used: QuotaUsage,
    /// What the first in line has reserved of it, and what services keep for their replacements.
    reserved: QuotaUsage,
    /// When the first of those services keeps its part no longer.
    pub(super) kept_until: Option<Timestamp>,
}

impl QuotaBudget {
    /// `None` if the namespace has no quota. `stops` are allocations that the plan stops before it places others.
    pub(super) fn new(state: &State, job: &Job, stops: &[Stop], now: Timestamp) -> Option<Self> {
        let quota = Arc::clone(state.quota_of(&job.namespace)?);
        let used = state.quota_usage(&quota.name);
        let mut budget = Self { used, reserved: QuotaUsage::default(), kept_until: None, quota };
        budget.count_claims_of_others(state, job, now);
        for stopped in stops.iter().filter_map(|stop| state.alloc(&stop.alloc_id)).filter(|alloc| !alloc.is_terminal())
        {
            if let Some(group) = stopped.job.task_groups.get(usize::from(stopped.group)) {
                budget.used.subtract(&QuotaUsage::of(group));
            }
        }
        Some(budget)
    }

    fn count_claims_of_others(&mut self, state: &State, job: &Job, now: Timestamp) {
        let name = self.quota.name.as_str();
        let shares_quota = |other: &Job| state.quota_of(&other.namespace).is_some_and(|quota| quota.name == name);
        for holder in binding_holders(state, job) {
            if holder.reservation.holds_quota && shares_quota(holder.job) {
                self.reserved.add(&quota_usage(holder.job, holder.reservation));
            }
        }
        if job.is_batch() {
            for room in rooms_to_return(state, now).iter().filter(|room| shares_quota(&room.row.job)) {
                self.reserved.add(&room.quota);
            }
        }
        for rooms in state.usage().rows().filter_map(|(_, row)| row.kept_rooms.as_deref()) {
            for kept in rooms.values().filter(|kept| kept.until > now && shares_quota(&kept.job)) {
                let Some(group) = kept.job.task_groups.get(usize::from(kept.group)) else { continue };
                if kept.job.key() != job.key() {
                    self.reserved.add(&QuotaUsage::of(group));
                    self.kept_until = Some(kept.until.min(self.kept_until.unwrap_or(kept.until)));
                }
            }
        }
    }

    /// Counts a new allocation in place of its predecessor, or returns the limits that it would exceed.
    fn take(&mut self, asked: &QuotaUsage, request: &PlacementRequest<'_>) -> Result<(), Vec<String>> {
        let predecessor = &predecessor(request);
        let mut used = self.used.clone();
        used.subtract(predecessor);
        let exceeded = self.quota.exceeded_by(&used, asked);
        if !exceeded.is_empty() {
            return Err(exceeded);
        }
        // The replacement of a service's instance gets the quota that the instance has had.
        if self.reserved != QuotaUsage::default() && request.previous.is_none_or(|old| old.job.is_batch()) {
            let mut claimed = used.clone();
            claimed.add(&self.reserved);
            let exceeded = self.quota.exceeded_by(&claimed, asked);
            if !exceeded.is_empty() {
                return Err(exceeded
                    .iter()
                    .map(|limit| format!("{limit}, with what is reserved for another job"))
                    .collect());
            }
        }
        used.add(asked);
        self.used = used;
        Ok(())
    }

    fn give_back(&mut self, asked: &QuotaUsage, predecessor: &QuotaUsage) {
        self.used.subtract(asked);
        self.used.add(predecessor);
    }
}

/// The usage of a placement's predecessor, until the placement stops it.
fn predecessor(request: &PlacementRequest<'_>) -> QuotaUsage {
    let stopped = request.previous.filter(|old| request.stop_previous.is_some() && !old.is_terminal());
    let group = stopped.and_then(|old| old.job.task_groups.get(usize::from(old.group)));
    group.map(QuotaUsage::of).unwrap_or_default()
}

impl<'a> Placer<'a> {
    /// Calls `place` with the requests that the quota permits, and adds the others to `result.over_quota`.
    pub(super) fn place_within_quota(
        &mut self,
        version: &GroupVersion<'_>,
        mut requests: Vec<PlacementRequest<'a>>,
        result: &mut GroupPlacements<'a>,
        place: impl FnOnce(&mut Self, Vec<PlacementRequest<'a>>, &mut GroupPlacements<'a>),
    ) {
        let group = version.job.task_groups.get(usize::from(version.position));
        let (Some(mut budget), Some(group)) = (self.quota.take(), group) else {
            return place(self, requests, result);
        };
        let asked = QuotaUsage::of(group);
        let held_back = requests.extract_if(.., |request| match budget.take(&asked, request) {
            Ok(()) => false,
            Err(exceeded) => {
                result.quota_exhausted = exceeded;
                true
            }
        });
        result.over_quota.extend(held_back);
        let before = result.unplaced.len();
        place(self, requests, result);
        for request in result.unplaced.iter().skip(before) {
            budget.give_back(&asked, &predecessor(request));
        }
        self.quota = Some(budget);
    }

    /// Name of the quota, if the namespace has one.
    pub(crate) fn quota_name(&self) -> Option<&str> {
        self.quota.as_ref().map(|budget| budget.quota.name.as_str())
    }
}
