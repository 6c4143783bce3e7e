//! A rollout over regions as one region knows it.
//!
//! No region coordinates. Each region has the whole order, asks the other regions for their phases, and decides only
//! about itself. So the loss of any region, also of the one that received the job, holds up no other.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::region::{OnFailure, OrderedRequest, RegionPhase, RolloutId, RolloutOrder};
use orch_model::{Nanos, Timestamp};
use serde::{Deserialize, Serialize};

use crate::job_change::{DeregisterJob, RegisterJob};

/// Age up to which an order is sent again to a region that had it, and has lost it by a restore.
const REPAIR_AGE: Nanos = Nanos::from_secs(30 * 24 * 3600);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RegionRollout {
    pub order: Arc<RolloutOrder>,
    /// The name of this region.
    pub region: String,
    /// The last known phase of each region. A missing region is waiting.
    pub phases: BTreeMap<String, RegionPhase>,
    /// The admitted change of the job, until it is this region's turn.
    pub pending: Option<RegionalChange>,
    /// The version of the job that this region deploys.
    pub version: Option<u64>,
    /// Whether the rollout has written that version. Only then may another region's failure revert it.
    pub is_new_version: bool,
    /// The version of an earlier rollout that had not succeeded in all regions. If this rollout repeats that version,
    /// the version counts as new.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub inherited: Option<u64>,
    /// If the order is a stop: the registration before it, and its version here. `job start` repeats it.
    pub stopped: Option<(OrderedRequest, u64)>,
    /// When a user last changed the job in this region alone. An older order that arrives later does not start here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overridden_at: Option<Timestamp>,
    /// The time from which the record's age counts, because the order's stamp may be of another region's clock. Since rules 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_since: Option<Timestamp>,
}

/// The change of a job in one region.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RegionalChange {
    Register(Arc<RegisterJob>),
    Stop(DeregisterJob),
}

/// The reason why a region does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RolloutHold<'a> {
    /// The version has failed in the named region, or was refused or superseded there.
    Failure(&'a str),
    /// The named region has its turn first.
    Turn(&'a str),
}

/// What is due in this region.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutStep {
    Start,
    Finish(RegionPhase),
    /// Fail or revert the deployment, because of the failure in the named region.
    Abort(String),
    /// Remove the record.
    Forget,
}

impl RegionRollout {
    /// A rollout that has not started in this region.
    pub fn new(order: RolloutOrder, region: String, change: RegionalChange) -> Self {
        let order = Arc::new(order);
        let phases = BTreeMap::new();
        Self {
            order,
            region,
            phases,
            pending: Some(change),
            version: None,
            is_new_version: false,
            inherited: None,
            stopped: None,
            overridden_at: None,
            kept_since: None,
        }
    }

    /// Ends this region's part without a version of its own, because a later change of the job stands here.
    pub(crate) fn supersede(&mut self) {
        self.pending = None;
        self.version = None;
        self.inherited = None;
        self.is_new_version = false;
        self.set_own_phase(RegionPhase::Superseded);
    }

    /// The last registration that this region has carried out, and the version that it has made.
    pub fn registration(&self) -> Option<(&OrderedRequest, u64)> {
        match &self.order.request {
            OrderedRequest::Register { .. } => Some((&self.order.request, self.version?)),
            OrderedRequest::Stop { .. } => self.stopped.as_ref().map(|(request, version)| (request, *version)),
        }
    }

    /// The version that a failure in another region could still revert.
    pub(crate) fn revertible_version(&self) -> Option<u64> {
        let is_over = |region: &String| matches!(self.phase_of(region), RegionPhase::Done | RegionPhase::Unblocked(_));
        let version = self.version.filter(|_| self.is_new_version).or(self.inherited);
        version.filter(|_| !self.order.regions.iter().all(is_over))
    }

    pub fn phase_of(&self, region: &str) -> &RegionPhase {
        const WAITING: &RegionPhase = &RegionPhase::Waiting;
        self.phases.get(region).unwrap_or(WAITING)
    }

    pub fn own_phase(&self) -> &RegionPhase {
        self.phase_of(&self.region)
    }

    pub(crate) fn set_own_phase(&mut self, phase: RegionPhase) {
        self.phases.insert(self.region.clone(), phase);
    }

    /// Whether `region` takes part, and this region has to ask it for its phase.
    pub fn needs_phase_of(&self, region: &str) -> bool {
        let has_failed = |phase: &RegionPhase| matches!(phase, RegionPhase::Failed(_) | RegionPhase::Unblocked(_));
        let may_revert = *self.phase_of(region) == RegionPhase::Done
            && self.order.on_failure == OnFailure::FailAll
            && self.phases.values().any(has_failed);
        self.includes(region) && (self.own_phase().is_unfinished() || !self.phase_of(region).is_settled() || may_revert)
    }

    /// Whether the rollout is offered now to a region that lacks it.
    pub fn needs_offer(&self, region: &str, may_retry: bool, now: Timestamp) -> bool {
        match self.phase_of(region) {
            RegionPhase::Waiting => true,
            RegionPhase::Refused(_) => may_retry,
            // The region had the rollout. The region has either been restored, or forgotten a job that was removed long
            // ago.
            RegionPhase::Running
            | RegionPhase::Done
            | RegionPhase::Failed(_)
            | RegionPhase::Unblocked(_)
            | RegionPhase::Aborted(_)
            | RegionPhase::Superseded => now.since(self.order.id.stamp) < REPAIR_AGE,
        }
    }

    /// The phase of a region in this rollout, given its own newest rollout of the job. `None` if the region lacks this
    /// rollout.
    pub fn phase_from(&self, theirs: Option<(RolloutId, RegionPhase)>) -> Option<RegionPhase> {
        let (id, phase) = theirs?;
        match id.cmp(&self.order.id) {
            Ordering::Less => None,
            Ordering::Equal => Some(phase),
            Ordering::Greater => Some(RegionPhase::Superseded),
        }
    }

    pub fn includes(&self, region: &str) -> bool {
        self.order.regions.iter().any(|other| other == region)
    }
}
