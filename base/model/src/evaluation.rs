//! Evaluations: requests to the scheduler.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ids::{DeploymentId, EvalId, JobId, JobKey, Namespace, NodeId, StateIndex};
use crate::job::JobType;
use crate::node::ComputedClass;
use crate::time::{Nanos, Timestamp};
use crate::units::Usage;

/// A request to reconcile one job with the cluster.
///
/// It records the trigger, not the work: the scheduler always compares the whole job with its allocations. So only the
/// newest pending evaluation of a job is kept, and running one twice is harmless.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Evaluation {
    pub id: EvalId,
    pub namespace: Namespace,
    pub job_id: JobId,
    /// Evaluations with a higher priority are processed first.
    pub priority: u16,
    /// The type of the job, which selects the scheduler.
    pub kind: JobType,
    pub trigger: Trigger,
    pub status: EvalStatus,
    /// Explanation of `status`; may be empty.
    #[serde(default)]
    pub status_description: Arc<str>,
    /// `job_modify_index` of the job when the evaluation was created.
    #[serde(default)]
    pub job_modify_index: StateIndex,
    /// The node whose change triggered it.
    #[serde(default)]
    pub node_id: Option<NodeId>,
    /// The deployment whose change triggered it.
    #[serde(default)]
    pub deployment_id: Option<DeploymentId>,
    /// Earliest time of processing.
    #[serde(default)]
    pub wait_until: Timestamp,
    /// The evaluation that created this one.
    #[serde(default)]
    pub previous: Option<EvalId>,
    /// The evaluation that this one created.
    #[serde(default)]
    pub next: Option<EvalId>,
    /// The blocked evaluation for the allocations that this one could not place.
    #[serde(default)]
    pub blocked: Option<EvalId>,
    /// The result, if it was processed.
    #[serde(default)]
    pub outcome: Option<Arc<EvalOutcome>>,
    /// The conditions that unblock it, if it is blocked.
    #[serde(default)]
    pub waits_for: Option<Arc<WaitsFor>>,
    /// Index of the state that the scheduler used.
    #[serde(default)]
    pub snapshot_index: StateIndex,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
    #[serde(default)]
    pub create_time: Timestamp,
    #[serde(default)]
    pub modify_time: Timestamp,
}

impl Evaluation {
    /// Creates a pending evaluation.
    pub fn new(id: EvalId, job: &JobKey, priority: u16, kind: JobType, trigger: Trigger) -> Self {
        Self {
            id,
            namespace: job.namespace.clone(),
            job_id: job.job_id.clone(),
            priority,
            kind,
            trigger,
            status: EvalStatus::Pending,
            status_description: Arc::from(""),
            job_modify_index: StateIndex::default(),
            node_id: None,
            deployment_id: None,
            wait_until: Timestamp::NONE,
            previous: None,
            next: None,
            blocked: None,
            outcome: None,
            waits_for: None,
            snapshot_index: StateIndex::default(),
            create_index: StateIndex::default(),
            modify_index: StateIndex::default(),
            create_time: Timestamp::NONE,
            modify_time: Timestamp::NONE,
        }
    }

    /// The time from which it can be processed.
    pub fn due(&self) -> Timestamp {
        self.modify_time.max(self.wait_until)
    }

    pub fn job_key(&self) -> JobKey {
        JobKey::new(&self.namespace, &self.job_id)
    }
}

/// Status of an evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EvalStatus {
    /// Waits to be processed.
    #[default]
    Pending,
    /// Waits for capacity, because not all allocations could be placed.
    Blocked,
    /// Processed.
    Complete,
    /// Could not be processed.
    Failed,
    /// Replaced by a newer evaluation of the same job.
    Canceled,
}

impl EvalStatus {
    /// All statuses.
    pub const ALL: [Self; 5] = [Self::Pending, Self::Blocked, Self::Complete, Self::Failed, Self::Canceled];

    /// Whether the status is final.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::Complete | Self::Failed | Self::Canceled => true,
            Self::Pending | Self::Blocked => false,
        }
    }

    /// Whether the transition to `next` is allowed.
    pub const fn can_become(self, next: Self) -> bool {
        !self.is_terminal() || self as u8 == next as u8
    }

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Blocked => "blocked",
            Self::Complete => "complete",
            Self::Failed => "failed",
            Self::Canceled => "canceled",
        }
    }
}

impl fmt::Display for EvalStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The event that triggered an evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Trigger {
    /// A job was registered.
    JobRegister,
    /// A job was stopped or purged.
    JobDeregister,
    /// A node registered, failed or changed.
    NodeUpdate,
    /// A user stopped an allocation.
    AllocStop,
    /// An allocation failed.
    AllocFailure,
    /// An earlier evaluation could not place all allocations.
    QueuedAllocs,
    /// The plans of an earlier evaluation were rejected too often.
    MaxPlanAttempts,
    /// An earlier evaluation failed.
    FailedFollowUp,
    /// A disconnected client reconnected.
    Reconnect,
    /// The count of a group was changed.
    JobScaling,
    /// The health of an allocation changed within a deployment, or a user changed the deployment.
    DeploymentWatcher,
    /// The delay before the replacement of a failed allocation has passed.
    AllocReschedule,
    /// An allocation was disconnected for longer than its group allows.
    MaxDisconnectTimeout,
    /// A node is being drained.
    NodeDrain,
    /// A periodic job was launched.
    PeriodicJob,
    /// An allocation was preempted.
    Preemption,
    /// A group has stopped waiting for its dependencies, or has completed.
    Dependency,
}

impl Trigger {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::JobRegister => "job-register",
            Self::JobDeregister => "job-deregister",
            Self::NodeUpdate => "node-update",
            Self::AllocStop => "alloc-stop",
            Self::AllocFailure => "alloc-failure",
            Self::QueuedAllocs => "queued-allocs",
            Self::MaxPlanAttempts => "max-plan-attempts",
            Self::FailedFollowUp => "failed-follow-up",
            Self::Reconnect => "reconnect",
            Self::JobScaling => "job-scaling",
            Self::DeploymentWatcher => "deployment-watcher",
            Self::AllocReschedule => "alloc-reschedule",
            Self::MaxDisconnectTimeout => "max-disconnect-timeout",
            Self::NodeDrain => "node-drain",
            Self::PeriodicJob => "periodic-job",
            Self::Preemption => "preemption",
            Self::Dependency => "dependency",
        }
    }
}

impl fmt::Display for Trigger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The result of an evaluation, per group.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct EvalOutcome {
    /// Planned changes, by group.
    pub updates: BTreeMap<String, DesiredUpdates>,
    /// Scheduling metrics, by group with new allocations.
    pub placed: BTreeMap<String, Explanation>,
    /// Reasons for placement failures, by group.
    pub failed: BTreeMap<String, Explanation>,
    /// Number of allocations that are still to be placed, by group.
    pub queued: BTreeMap<String, u32>,
}

/// Number of allocations of a group, by planned change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DesiredUpdates {
    /// Unchanged.
    pub ignore: u32,
    /// Newly placed.
    pub place: u32,
    /// Moved to another node.
    pub migrate: u32,
    /// Stopped.
    pub stop: u32,
    /// Updated without a restart.
    pub in_place: u32,
    /// Replaced, because the update needs it.
    pub destructive: u32,
    /// Placed as canaries of the new version.
    #[serde(skip_serializing_if = "is_zero")]
    pub canary: u32,
    /// Allocations of other jobs that are evicted.
    #[serde(skip_serializing_if = "is_zero")]
    pub preemptions: u32,
}

/// Servers that do not know a field refuse it, so it is omitted while it has its default.
const fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// Scheduling metrics of one group: how many nodes were ruled out, and why. Stored once per evaluation and group.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Explanation {
    /// Nodes that were evaluated.
    pub nodes_evaluated: u32,
    /// Nodes that are not feasible, because of a constraint or a missing driver, for example.
    pub nodes_filtered: u32,
    /// Nodes in the job's node pool.
    pub nodes_in_pool: u32,
    /// The job's node pool.
    pub node_pool: String,
    /// Ready nodes, by datacenter of the job.
    pub nodes_available: BTreeMap<String, u32>,
    /// Nodes that are not feasible, by node class.
    pub class_filtered: BTreeMap<String, u32>,
    /// Nodes that are not feasible, by reason.
    pub constraint_filtered: BTreeMap<String, u32>,
    /// Feasible nodes without enough free resources.
    pub nodes_exhausted: u32,
    /// Feasible nodes without enough free resources, by node class.
    pub class_exhausted: BTreeMap<String, u32>,
    /// Feasible nodes without enough free resources, by exhausted resource.
    pub dimension_exhausted: BTreeMap<String, u32>,
    /// Limits of the namespace's quota that an allocation would exceed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quota_exhausted: Vec<String>,
    /// The best nodes and their scores, best first.
    pub scores: Vec<NodeScore>,
    /// Number of further allocations that failed for the same reasons.
    pub coalesced_failures: u32,
}

/// Allocations of a group that have no node, and what would give them one.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Unplaced {
    pub group: String,
    pub count: u32,
    pub explanation: Explanation,
    /// The changes that would help on most nodes, best first.
    pub near_misses: Vec<NearMiss>,
    /// Some of the ready nodes that `explanation` counts, by its reasons and [`Self::OTHER_DATACENTER`].
    pub examples: BTreeMap<String, Vec<NodeId>>,
}

impl Unplaced {
    /// Number of examples for each reason.
    pub const MAX_EXAMPLES: usize = 20;
    /// The reason of nodes in the job's pool, but in none of its datacenters.
    pub const OTHER_DATACENTER: &'static str = "in another datacenter";
}

/// A single change that would let another allocation of a group run on some nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NearMiss {
    /// The change, in words that follow "it would fit on 3 nodes".
    pub change: String,
    pub nodes: u32,
}

/// The scores of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeScore {
    pub node_id: NodeId,
    /// All components, and their mean (`Normalized`).
    pub scores: Vec<crate::allocation::ScoreEntry>,
}

/// The conditions that unblock an evaluation.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct WaitsFor {
    /// The evaluated node classes, and whether they are feasible for one of the failed groups.
    pub classes: BTreeMap<ComputedClass, bool>,
    /// Whether a constraint uses a unique attribute, so that `classes` cannot rule out a node.
    pub escaped: bool,
    /// The quota that has run out; may be empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub quota: String,
    /// Set while its job is first in line. Needs rules 11.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reservation: Option<Arc<Reservation>>,
}

/// Room and quota that other jobs leave to the first in line, so that smaller jobs cannot overtake it for ever.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservation {
    /// Its next instance, or all of them with `all_at_once`.
    pub instances: Vec<ReservedInstance>,
    /// Whether it is first in its node pool. Otherwise, the nodes of `instances` only show that it can fit.
    pub holds_room: bool,
    /// Whether it is first in its quota.
    pub holds_quota: bool,
    /// When the batch work in its way has ended at the latest. Work that ends before then may use the room.
    pub starts_by: Option<Timestamp>,
    /// The lowest number of batch allocations that have been in its way, and when that number was reached.
    pub blockers: u32,
    pub gained_at: Timestamp,
    /// The index at which the newest batch allocation that it has found on its nodes was placed; `None` once all of
    /// those have ended.
    pub newest_blocker: Option<StateIndex>,
}

/// An instance, with a node on which it fits when the batch work there has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReservedInstance {
    pub node: NodeId,
    /// Index of the group in the job.
    pub group: u16,
    pub index: u32,
    pub usage: Usage,
}

/// A reservation that has gained nothing for this long lends its room to other namespaces.
const LENDS_AFTER: Nanos = Nanos::from_secs(60);

impl Reservation {
    /// From when other namespaces may use the room, so that an endless job cannot keep a node idle for all of them.
    ///
    /// That ends with the work that was there first. So borrowers delay the holder by one run at most.
    pub fn lends_from(&self) -> Option<Timestamp> {
        self.newest_blocker.map(|_| self.gained_at.plus(LENDS_AFTER))
    }

    /// Whether both keep the same from other jobs.
    pub fn binds_like(&self, other: &Self) -> bool {
        self.instances == other.instances
            && self.holds_room == other.holds_room
            && self.holds_quota == other.holds_quota
            && self.starts_by == other.starts_by
    }
}

impl WaitsFor {
    /// Whether free capacity on a node of `class` may unblock the evaluation.
    pub fn may_be_helped_by(&self, class: ComputedClass) -> bool {
        self.escaped || self.classes.get(&class).copied().unwrap_or(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn final_statuses_do_not_change() {
        for from in EvalStatus::ALL {
            for next in EvalStatus::ALL {
                assert_eq!(from.can_become(next), !from.is_terminal() || from == next, "{from} -> {next}");
            }
        }
    }

    #[test]
    fn a_blocked_evaluation_waits_for_feasible_and_unknown_classes() {
        let waits = WaitsFor {
            classes: BTreeMap::from([(ComputedClass(1), true), (ComputedClass(2), false)]),
            ..WaitsFor::default()
        };
        assert!(waits.may_be_helped_by(ComputedClass(1)));
        assert!(!waits.may_be_helped_by(ComputedClass(2)));
        assert!(waits.may_be_helped_by(ComputedClass(3)));
        assert!(WaitsFor { escaped: true, ..waits }.may_be_helped_by(ComputedClass(2)));
    }
}
