//! Deployments: the rollout of a job version.

use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{AllocId, DeploymentId, JobKey, JobVersionKey, StateIndex};
use crate::job::{CanaryAnalysis, TaskGroup, UpdateStrategy};
use crate::progress::Gate;
use crate::time::{Nanos, Timestamp};

/// The rollout of one job version.
///
/// A job has at most one active deployment. The state derives the counts in `groups` from the allocations, so a new
/// deployment is created with counts of zero.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deployment {
    pub id: DeploymentId,
    /// The version that is rolled out.
    pub job: JobVersionKey,
    /// The `job_modify_index` of that version.
    pub job_spec_index: StateIndex,
    pub priority: u16,
    pub status: DeploymentStatus,
    /// Explanation of `status`.
    pub reason: DeploymentReason,
    /// Progress, by name of the group.
    pub groups: BTreeMap<String, GroupRollout>,
    /// Whether it has begun without room for any allocation, and none has found a node since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub lacks_room: bool,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
    #[serde(default)]
    pub create_time: Timestamp,
    #[serde(default)]
    pub modify_time: Timestamp,
}

impl Deployment {
    /// Creates a running deployment.
    pub fn new(
        id: DeploymentId,
        job: JobVersionKey,
        job_spec_index: StateIndex,
        priority: u16,
        groups: BTreeMap<String, GroupRollout>,
    ) -> Self {
        let mut deployment = Self {
            id,
            job,
            job_spec_index,
            priority,
            status: DeploymentStatus::Running,
            reason: DeploymentReason::Running,
            groups,
            lacks_room: false,
            create_index: StateIndex::default(),
            modify_index: StateIndex::default(),
            create_time: Timestamp::NONE,
            modify_time: Timestamp::NONE,
        };
        deployment.reason = deployment.running_reason();
        deployment
    }

    pub const fn job_key(&self) -> &JobKey {
        &self.job.job
    }

    /// Whether it is running or paused.
    pub const fn is_active(&self) -> bool {
        !self.status.is_terminal()
    }

    /// Whether a group has canaries that are not promoted yet.
    pub fn needs_promotion(&self) -> bool {
        self.groups.values().any(GroupRollout::needs_promotion)
    }

    /// Whether it has failed, but a group that was asleep keeps trying the version: it has no old instance to protect.
    pub fn exempts(&self, group: &TaskGroup) -> bool {
        self.status == DeploymentStatus::Failed
            && !matches!(self.reason, DeploymentReason::FailedByUser(_))
            && group.may_sleep()
            && self.groups.get(&group.name).is_none_or(|rollout| rollout.from_zero)
    }

    /// Whether a higher count adds no instance to a group. Beside canaries and behind a gate, a higher count adds old
    /// instances.
    pub fn halts(&self, group: &TaskGroup, gate: &Gate) -> bool {
        matches!(self.status, DeploymentStatus::Paused | DeploymentStatus::Failed)
            && group.update.as_ref().is_some_and(UpdateStrategy::is_rolling)
            && gate.is_open()
            && !self.groups.get(&group.name).is_some_and(GroupRollout::needs_promotion)
            && !self.exempts(group)
    }

    /// Whether all groups are complete, so that the deployment is successful.
    pub fn is_complete(&self) -> bool {
        self.groups.values().all(GroupRollout::is_complete)
    }

    /// The earliest progress deadline of the unfinished groups; `None` if none is set.
    pub fn progress_by(&self) -> Option<Timestamp> {
        let unfinished = self.groups.values().filter(|group| !group.has_enough_healthy());
        unfinished.map(|group| group.require_progress_by).filter(|by| !by.is_none()).min()
    }

    /// Whether a failure reverts the job to its last stable version.
    pub fn auto_revert(&self) -> bool {
        self.groups.values().any(|group| group.auto_revert)
    }

    /// The explanation of status `running`, which depends on the promotion of canaries.
    pub fn running_reason(&self) -> DeploymentReason {
        let waiting: Vec<_> = self.groups.values().filter(|group| group.needs_promotion()).collect();
        if waiting.is_empty() {
            DeploymentReason::Running
        } else if waiting.iter().all(|group| group.auto_promote || group.analysis.is_some()) {
            DeploymentReason::AutoPromotion
        } else {
            DeploymentReason::NeedsPromotion
        }
    }

    /// The text of `StatusDescription` in the API.
    pub fn description(&self) -> String {
        if let DeploymentReason::FailedDependency(_) = self.reason
            && let Some((group, skip)) = self.groups.iter().find_map(|(name, group)| Some((name, group.gate.skip()?)))
        {
            return format!("{}: group {group:?} was skipped, because {}", self.reason, skip.reason);
        }
        let mut analyses = self.groups.iter().filter_map(|(name, group)| Some((name, group.analysis.as_ref()?)));
        match analyses.find(|(_, analysis)| !analysis.failure.is_empty()) {
            Some((group, analysis)) => format!("{}: in group {group:?}, {}", self.reason, analysis.failure),
            None => self.reason.to_string(),
        }
    }
}

/// Status of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentStatus {
    /// Allocations are being replaced.
    #[default]
    Running,
    /// No allocations are placed and no deadlines apply until it is resumed.
    Paused,
    /// All allocations of the new version are healthy.
    Successful,
    /// The new version is unhealthy or too slow, or a user marked the deployment as failed.
    Failed,
    /// The job was stopped, or a newer version was registered.
    Cancelled,
}

impl DeploymentStatus {
    /// All statuses.
    pub const ALL: [Self; 5] = [Self::Running, Self::Paused, Self::Successful, Self::Failed, Self::Cancelled];

    /// Whether the status is final.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Successful | Self::Failed | Self::Cancelled => true,
            Self::Running | Self::Paused => false,
        }
    }

    /// Whether the status is not final.
    pub const fn is_active(self) -> bool {
        !self.is_terminal()
    }

    /// Whether the transition to `next` is allowed. A paused deployment cannot become successful.
    pub const fn can_become(self, next: Self) -> bool {
        match (self, next) {
            (Self::Running, _) => true,
            (Self::Paused, Self::Successful) => false,
            (Self::Paused, Self::Running | Self::Paused | Self::Failed | Self::Cancelled) => true,
            (Self::Successful | Self::Failed | Self::Cancelled, _) => self as u8 == next as u8,
        }
    }

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Successful => "successful",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

impl fmt::Display for DeploymentStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Explanation of a deployment's status. `Display` gives the text of `StatusDescription` in the API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DeploymentReason {
    /// It is running.
    #[default]
    Running,
    /// It is running, and an operator must promote the canaries.
    NeedsPromotion,
    /// It is running, and the canaries are promoted when all are healthy.
    AutoPromotion,
    /// A user paused it.
    Paused,
    /// All allocations of the new version are healthy.
    Successful,
    /// An allocation is unhealthy.
    UnhealthyAllocs(Rollback),
    /// The progress deadline has passed.
    ProgressDeadline(Rollback),
    /// A user marked it as failed.
    FailedByUser(Rollback),
    /// The job was stopped.
    StoppedJob,
    /// A newer version of the job was registered.
    NewerJob,
    /// The traffic of the canaries has not passed their analysis.
    FailedAnalysis(Rollback),
    /// A dependency of a group can no longer be met, or was not met in time.
    FailedDependency(Rollback),
    /// The deployment of the same rollout has failed in another region.
    FailedRegion(Rollback),
}

impl DeploymentReason {
    /// The version to which the failure of the deployment has reverted the job.
    pub const fn reverted_to(self) -> Option<u64> {
        match self {
            Self::UnhealthyAllocs(rollback)
            | Self::ProgressDeadline(rollback)
            | Self::FailedByUser(rollback)
            | Self::FailedDependency(rollback)
            | Self::FailedRegion(rollback)
            | Self::FailedAnalysis(rollback) => match rollback {
                Rollback::To(version) => Some(version),
                Rollback::None | Rollback::SameSpec(_) | Rollback::Proven(_) | Rollback::NoStable => None,
            },
            Self::Running
            | Self::NeedsPromotion
            | Self::AutoPromotion
            | Self::Paused
            | Self::Successful
            | Self::StoppedJob
            | Self::NewerJob => None,
        }
    }

    /// Sets the rollback of a reason for failure. Other reasons are returned unchanged.
    #[must_use]
    pub const fn with_rollback(self, rollback: Rollback) -> Self {
        match self {
            Self::UnhealthyAllocs(_) => Self::UnhealthyAllocs(rollback),
            Self::ProgressDeadline(_) => Self::ProgressDeadline(rollback),
            Self::FailedByUser(_) => Self::FailedByUser(rollback),
            Self::FailedAnalysis(_) => Self::FailedAnalysis(rollback),
            Self::FailedDependency(_) => Self::FailedDependency(rollback),
            Self::FailedRegion(_) => Self::FailedRegion(rollback),
            Self::Running
            | Self::NeedsPromotion
            | Self::AutoPromotion
            | Self::Paused
            | Self::Successful
            | Self::StoppedJob
            | Self::NewerJob => self,
        }
    }
}

impl fmt::Display for DeploymentReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (text, rollback) = match self {
            Self::Running => ("Deployment is running", Rollback::None),
            Self::NeedsPromotion => ("Deployment is running but requires manual promotion", Rollback::None),
            Self::AutoPromotion => ("Deployment is running pending automatic promotion", Rollback::None),
            Self::Paused => ("Deployment is paused", Rollback::None),
            Self::Successful => ("Deployment completed successfully", Rollback::None),
            Self::UnhealthyAllocs(rollback) => ("Failed due to unhealthy allocations", *rollback),
            Self::ProgressDeadline(rollback) => ("Failed due to progress deadline", *rollback),
            Self::FailedByUser(rollback) => ("Deployment marked as failed", *rollback),
            Self::FailedAnalysis(rollback) => ("Failed due to canary analysis", *rollback),
            Self::FailedDependency(rollback) => ("Failed due to a dependency", *rollback),
            Self::FailedRegion(rollback) => ("Failed because of an error in peer region", *rollback),
            Self::StoppedJob => ("Cancelled because job is stopped", Rollback::None),
            Self::NewerJob => ("Cancelled due to newer version of job", Rollback::None),
        };
        f.write_str(text)?;
        match rollback {
            Rollback::None => Ok(()),
            Rollback::To(version) => write!(f, " - rolling back to job version {version}"),
            Rollback::SameSpec(version) => {
                write!(f, " - not rolling back to stable job version {version} as current job has same specification")
            }
            Rollback::Proven(version) => write!(f, " - stable job version {version} stays on the nodes where it works"),
            Rollback::NoStable => f.write_str(" - no stable job version to auto revert to"),
        }
    }
}

/// The rollback of the job after a failed deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Rollback {
    /// None, because no group has `auto_revert`.
    #[default]
    None,
    /// The job was reverted to this version.
    To(u64),
    /// None, because the last stable version has the same specification.
    SameSpec(u64),
    /// None, because there is no stable version.
    NoStable,
    /// None, because this version has been deployed before and has failed only on nodes that came later.
    Proven(u64),
}

/// Progress of one group of a deployment.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupRollout {
    /// Whether a failure reverts the job to its last stable version.
    pub auto_revert: bool,
    /// Whether canaries are promoted when all are healthy.
    pub auto_promote: bool,
    /// Whether the canaries were promoted.
    pub promoted: bool,
    /// Time within which the next allocation must become healthy. 0 fails the deployment at the first unhealthy one.
    pub progress_deadline: Nanos,
    /// Current deadline for the next healthy allocation; none before the first placement.
    pub require_progress_by: Timestamp,
    /// Number of canaries to run.
    pub desired_canaries: u32,
    /// Number of allocations to run in the end.
    pub desired_total: u32,
    /// Number of placed allocations.
    pub placed: u32,
    /// Number of healthy allocations.
    pub healthy: u32,
    /// Number of unhealthy allocations.
    pub unhealthy: u32,
    /// The placed canaries.
    pub placed_canaries: Vec<AllocId>,
    /// Set if the canaries are judged by their traffic.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub analysis: Option<AnalysisProgress>,
    /// A copy of the group's gate. No deadline runs until it opens.
    #[serde(skip_serializing_if = "Gate::is_open")]
    pub gate: Gate,
    /// Whether the group may sleep, and had no instance when its rollout began.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub from_zero: bool,
}

/// How far the analysis of a group's canaries has come.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct AnalysisProgress {
    /// The canaries' share of the requests in each step, in percent.
    pub shares: Vec<u8>,
    /// Index of the present step.
    pub step: usize,
    /// Start of that step; none until all canaries are healthy.
    pub since: Timestamp,
    /// The figures with which the canaries have failed; empty unless they have.
    pub failure: String,
}

impl AnalysisProgress {
    /// The canaries' share of the requests now, in percent.
    pub fn share(&self) -> u8 {
        self.shares.get(self.step).copied().filter(|_| self.failure.is_empty()).unwrap_or_default()
    }
}

impl GroupRollout {
    /// A rollout in which `total` allocations must become healthy, `canaries` of them before the promotion.
    pub fn new(update: &UpdateStrategy, total: u32, canaries: u32) -> Self {
        let shares = update.analysis.as_ref().filter(|_| canaries > 0).and_then(CanaryAnalysis::shares);
        Self {
            auto_revert: update.auto_revert.unwrap_or_default(),
            auto_promote: update.auto_promote.unwrap_or_default() && shares.is_none(),
            analysis: shares.map(|shares| AnalysisProgress { shares, ..AnalysisProgress::default() }),
            progress_deadline: update.progress_deadline.unwrap_or_default(),
            desired_total: total,
            desired_canaries: canaries,
            ..Self::default()
        }
    }

    /// Whether it has canaries that are not promoted yet.
    pub const fn needs_promotion(&self) -> bool {
        self.desired_canaries > 0 && !self.promoted
    }

    /// Whether a promotion now includes it. Canaries behind a gate are promoted later.
    pub const fn is_due_for_promotion(&self) -> bool {
        self.needs_promotion() && self.gate.is_open()
    }

    /// Whether enough allocations are healthy for the current phase: the canaries before the promotion, then all.
    pub const fn has_enough_healthy(&self) -> bool {
        if self.needs_promotion() { self.healthy >= self.desired_canaries } else { self.is_complete() }
    }

    /// Whether the canaries are promoted and all allocations are healthy.
    pub const fn is_complete(&self) -> bool {
        !self.needs_promotion() && self.healthy >= self.desired_total && self.healthy >= self.desired_canaries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_statuses_do_not_change_and_a_paused_deployment_does_not_succeed() {
        for from in DeploymentStatus::ALL {
            for next in DeploymentStatus::ALL {
                let resumes_first = from == DeploymentStatus::Paused && next == DeploymentStatus::Successful;
                let allowed = (!from.is_terminal() || from == next) && !resumes_first;
                assert_eq!(from.can_become(next), allowed, "{from} -> {next}");
            }
        }
    }

    #[test]
    fn reasons_display_as_in_the_api() {
        for (reason, text) in [
            (DeploymentReason::NeedsPromotion, "Deployment is running but requires manual promotion"),
            (
                DeploymentReason::UnhealthyAllocs(Rollback::To(3)),
                "Failed due to unhealthy allocations - rolling back to job version 3",
            ),
            (
                DeploymentReason::ProgressDeadline(Rollback::NoStable),
                "Failed due to progress deadline - no stable job version to auto revert to",
            ),
            (
                DeploymentReason::FailedByUser(Rollback::None).with_rollback(Rollback::SameSpec(2)),
                "Deployment marked as failed - not rolling back to stable job version 2 as current job has same specification",
            ),
            (DeploymentReason::StoppedJob.with_rollback(Rollback::To(1)), "Cancelled because job is stopped"),
        ] {
            assert_eq!(reason.to_string(), text);
        }
    }

    #[test]
    fn a_group_with_canaries_is_complete_only_once_they_are_promoted() {
        let mut group = GroupRollout { desired_canaries: 1, desired_total: 3, healthy: 1, ..GroupRollout::default() };
        assert!(group.has_enough_healthy() && !group.is_complete());
        group.promoted = true;
        assert!(!group.has_enough_healthy() && !group.is_complete());
        group.healthy = 3;
        assert!(group.is_complete());
    }

    #[test]
    fn progress_is_due_at_the_earliest_deadline_of_an_unfinished_group() {
        let group = |by, healthy| GroupRollout {
            require_progress_by: Timestamp(by),
            desired_total: 1,
            healthy,
            ..GroupRollout::default()
        };
        let groups = [("a", group(5, 1)), ("b", group(9, 0)), ("c", group(0, 0)), ("d", group(7, 0))];
        let groups = groups.map(|(name, group)| (name.to_owned(), group)).into();
        let deployment = Deployment::new(DeploymentId::default(), JobVersionKey::default(), StateIndex(1), 50, groups);
        assert_eq!(deployment.progress_by(), Some(Timestamp(7)));
    }
}
