//! The decision about this region's next step in a rollout over regions.
//!
//! A rollout has no coordinator. Each region stores the order of the regions and what it last heard of the others, and
//! decides from those when its turn has come. So the loss of a region halts none of the others.

use std::sync::Arc;

use orch_model::deployment::DeploymentStatus;
use orch_model::region::{OnFailure, RegionPhase};
use orch_model::{Deployment, Nanos};

use crate::region_rollout::{RegionRollout, RolloutHold, RolloutStep};
use crate::state::State;

/// Age at which the rollout of a removed job is forgotten. It exceeds `REPAIR_AGE`, or the job would come back.
const FORGET_AGE: Nanos = Nanos::from_secs(60 * 24 * 3600);

impl RegionRollout {
    /// Whether another region is out of reach, or no longer joined.
    pub fn is_away(&self, region: &str, state: &State) -> bool {
        region != self.region && state.region(region).is_none_or(|known| known.absence.is_some())
    }

    fn regions_before<'a>(&'a self, region: &'a str) -> impl Iterator<Item = &'a str> {
        self.order.regions.iter().map(String::as_str).take_while(move |other| *other != region)
    }

    /// The first other region whose failure applies to `region`, too.
    fn failure_for<'a>(&'a self, region: &'a str) -> Option<&'a str> {
        let has_failed = |other: &&str| *other != region && matches!(self.phase_of(other), RegionPhase::Failed(_));
        match self.order.on_failure {
            OnFailure::FailLater => self.regions_before(region).find(has_failed),
            OnFailure::FailAll => self.order.regions.iter().map(String::as_str).find(has_failed),
            OnFailure::FailLocal => None,
        }
    }

    /// Why `region` may not start, as far as this region knows.
    pub fn hold_of<'a>(&'a self, region: &'a str, state: &State) -> Option<RolloutHold<'a>> {
        // An operator who stops or replaces a version halfway does not want it in the next region.
        let has_given_up = |other: &&str| {
            self.order.on_failure != OnFailure::FailLocal
                && matches!(self.phase_of(other), RegionPhase::Refused(_) | RegionPhase::Superseded)
        };
        if let Some(failed) = self.failure_for(region).or_else(|| self.regions_before(region).find(has_given_up)) {
            return Some(RolloutHold::Failure(failed));
        }
        let is_busy = |other: &&str| self.phase_of(other).is_unfinished() && !self.is_away(other, state);
        let last_slot = self.order.max_parallel.checked_sub(1)?;
        self.regions_before(region).filter(is_busy).nth(last_slot).map(RolloutHold::Turn)
    }

    /// The deployment of the version that the rollout has brought to this region.
    pub fn deployment<'a>(&self, state: &'a State) -> Option<&'a Arc<Deployment>> {
        let created = state.job(&self.order.job)?.create_index;
        let is_own = |alloc: &&Arc<Deployment>| Some(alloc.job.version) == self.version && alloc.job.created == created;
        state.deployments_of_job(&self.order.job).filter(is_own).max_by_key(|deployment| deployment.create_index)
    }

    pub fn next_step(&self, state: &State) -> Option<RolloutStep> {
        let abort = || self.failure_for(&self.region).map(|failed| RolloutStep::Abort(failed.to_owned()));
        match self.own_phase() {
            RegionPhase::Waiting => return self.hold_of(&self.region, state).is_none().then_some(RolloutStep::Start),
            RegionPhase::Running => return self.outcome(state).map(RolloutStep::Finish).or_else(abort),
            RegionPhase::Done if self.order.on_failure == OnFailure::FailAll && abort().is_some() => return abort(),
            RegionPhase::Done
            | RegionPhase::Failed(_)
            | RegionPhase::Unblocked(_)
            | RegionPhase::Aborted(_)
            | RegionPhase::Refused(_)
            | RegionPhase::Superseded => {}
        }
        let is_old = state.now().since(self.kept_since.unwrap_or(self.order.id.stamp)) > FORGET_AGE;
        (is_old && state.job(&self.order.job).is_none()).then_some(RolloutStep::Forget)
    }

    /// The phase with which this region's deployment has ended; `None` while it runs.
    fn outcome(&self, state: &State) -> Option<RegionPhase> {
        if let Some(deployment) = self.deployment(state) {
            return match deployment.status {
                DeploymentStatus::Running | DeploymentStatus::Paused => None,
                DeploymentStatus::Successful => Some(RegionPhase::Done),
                DeploymentStatus::Failed => Some(RegionPhase::Failed(deployment.description())),
                DeploymentStatus::Cancelled => Some(RegionPhase::Superseded),
            };
        }
        let Some(row) = state.job_row(&self.order.job).filter(|row| Some(row.job.version) == self.version) else {
            return Some(RegionPhase::Superseded);
        };
        // A job without room has no deployment yet, but a blocked evaluation.
        (row.job.is_batch() || row.live_evals == 0).then_some(RegionPhase::Done)
    }
}
