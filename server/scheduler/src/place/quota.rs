//! Holds back placements that the quota of the job's namespace does not permit.

use std::sync::Arc;

use orch_model::Job;
use orch_model::plan::Stop;
use orch_model::quota::{Quota, QuotaUsage};
use orch_state::State;

use super::versions::GroupVersion;
use super::{GroupPlacements, Placer};
use crate::reconcile::PlacementRequest;

/// The quota of the job's namespace, and what is used of it once the plan is committed.
#[derive(Debug)]
pub(super) struct QuotaBudget {
    quota: Arc<Quota>,
    used: QuotaUsage,
}

impl QuotaBudget {
    /// `None` if the namespace has no quota. `stops` are allocations that the plan stops before it places others.
    pub(super) fn new(state: &State, job: &Job, stops: &[Stop]) -> Option<Self> {
        let quota = Arc::clone(state.quota_of(&job.namespace)?);
        let mut budget = Self { used: state.quota_usage(&quota.name), quota };
        for stopped in stops.iter().filter_map(|stop| state.alloc(&stop.alloc_id)).filter(|alloc| !alloc.is_terminal())
        {
            if let Some(group) = stopped.job.task_groups.get(usize::from(stopped.group)) {
                budget.used.subtract(&QuotaUsage::of(group));
            }
        }
        Some(budget)
    }

    /// Counts a new allocation in place of its predecessor, or returns the limits that it would exceed.
    fn take(&mut self, asked: &QuotaUsage, predecessor: &QuotaUsage) -> Result<(), Vec<String>> {
        let mut used = self.used.clone();
        used.subtract(predecessor);
        let exceeded = self.quota.exceeded_by(&used, asked);
        if !exceeded.is_empty() {
            return Err(exceeded);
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
        let held_back = requests.extract_if(.., |request| match budget.take(&asked, &predecessor(request)) {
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
