//! Plans: the changes that the scheduler proposes for one job.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use smallvec::SmallVec;

use crate::allocation::{AllocDevice, AllocPort, ClientStatus, RescheduleEvent, ScoreEntry, StopReason};
use crate::deployment::{Deployment, DeploymentReason, DeploymentStatus};
use crate::evaluation::Evaluation;
use crate::ids::{AllocId, DeploymentId, EvalId, JobVersionKey, NodeId, PlanId, StateIndex};
use crate::units::Usage;

/// The changes that the scheduler proposes for one job.
///
/// Schedulers work in parallel on snapshots, so `apply` checks the plan again: it rejects the whole plan if the job's
/// `placed_index` has changed since the snapshot, and each placement that no longer fits its node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// Identifies the plan. If it is applied twice, the second time only returns the first result.
    pub id: PlanId,
    /// The evaluation that the plan is for.
    pub eval_id: EvalId,
    /// The job version of the new allocations.
    pub job: JobVersionKey,
    /// The job's `placed_index` in the scheduler's snapshot.
    pub placed_index: StateIndex,
    /// Whether to make no placement unless all of them fit.
    pub all_at_once: bool,
    pub placements: Vec<Placement>,
    /// An allocation that stops for its replacement runs on if that placement is refused.
    pub stops: Vec<Stop>,
    /// Allocations that are updated to the new job version without a restart.
    pub in_place: Vec<InPlaceUpdate>,
    /// A new deployment, to which the placements and in-place updates belong.
    #[serde(default)]
    pub deployment: Option<Deployment>,
    /// Status changes of existing deployments.
    #[serde(default)]
    pub deployment_updates: Vec<DeploymentUpdate>,
    /// New totals of allocations that the active deployment expects to become healthy, by group. Only jobs that run on
    /// every node have them, because their totals change with the nodes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub desired_totals: BTreeMap<String, u32>,
    /// Failed allocations that a delayed evaluation will replace.
    #[serde(default)]
    pub follow_ups: Vec<FollowUp>,
    /// Evaluations to write if all placements are committed: the current one with its result, and new ones.
    pub when_whole: Vec<Evaluation>,
}

impl Plan {
    /// Creates a plan without changes.
    pub const fn new(id: PlanId, eval_id: EvalId, job: JobVersionKey, placed_index: StateIndex) -> Self {
        Self {
            id,
            eval_id,
            job,
            placed_index,
            all_at_once: false,
            placements: Vec::new(),
            stops: Vec::new(),
            in_place: Vec::new(),
            deployment: None,
            deployment_updates: Vec::new(),
            desired_totals: BTreeMap::new(),
            follow_ups: Vec::new(),
            when_whole: Vec::new(),
        }
    }

    /// Whether the plan has no changes except to evaluations.
    pub fn is_empty(&self) -> bool {
        self.placements.is_empty()
            && self.stops.is_empty()
            && self.in_place.is_empty()
            && self.deployment.is_none()
            && self.deployment_updates.is_empty()
            && self.desired_totals.is_empty()
            && self.follow_ups.is_empty()
    }
}

/// A new allocation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Placement {
    pub alloc_id: AllocId,
    /// Index of the group in the job.
    pub group: u16,
    /// Index of the instance in the group.
    pub index: u32,
    pub node_id: NodeId,
    /// Resources that it uses on the node.
    pub usage: Usage,
    #[serde(default)]
    pub ports: SmallVec<[AllocPort; 1]>,
    /// CPU cores that are reserved for it.
    #[serde(default)]
    pub cores: SmallVec<[u16; 4]>,
    /// Devices that it holds on the node.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub devices: Arc<[AllocDevice]>,
    /// The allocation that it replaces.
    #[serde(default)]
    pub previous: Option<AllocId>,
    /// Allocations of less important jobs on the same node, to evict for it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub preempts: Vec<AllocId>,
    /// The deployment that the allocation joins: an existing deployment, or the plan's.
    #[serde(default)]
    pub deployment: Option<DeploymentId>,
    /// Whether it is a canary of that deployment.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub canary: bool,
    /// An allocation whose job version it runs, if that is not the plan's; `group` is then an index of that version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version_of: Option<AllocId>,
    /// Like `version_of`, by the number of a version in the job's history. Since rules 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub serving_version: Option<u64>,
    /// Earlier failures that led to this replacement, oldest first.
    #[serde(default)]
    pub reschedules: Arc<[RescheduleEvent]>,
    /// Whether its tasks may use memory up to their `memory_max`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub oversubscribed: bool,
    /// Scores of the node.
    #[serde(default)]
    pub scores: Arc<[ScoreEntry]>,
}

impl Placement {
    /// Whether it runs the version of its plan, and not an older one.
    pub const fn has_current_version(&self) -> bool {
        self.version_of.is_none() && self.serving_version.is_none()
    }
}

/// An allocation to stop.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stop {
    pub alloc_id: AllocId,
    pub reason: StopReason,
    /// The new client status, if the node cannot report it.
    #[serde(default)]
    pub client_status: Option<ClientStatus>,
}

/// An allocation that is updated to a new job version without a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct InPlaceUpdate {
    pub alloc_id: AllocId,
    /// Index of its group in the new version.
    pub group: u16,
    /// The deployment that it becomes part of. It leaves its previous one.
    #[serde(default)]
    pub deployment: Option<DeploymentId>,
}

/// A status change of a deployment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeploymentUpdate {
    pub id: DeploymentId,
    /// The new status.
    pub status: DeploymentStatus,
    pub reason: DeploymentReason,
}

/// A failed allocation that a delayed evaluation will replace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUp {
    pub alloc_id: AllocId,
    /// The delayed evaluation.
    pub eval_id: EvalId,
}

/// The result of applying a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PlanResult {
    /// Committed, except for the rejected placements.
    Committed {
        /// The placements that did not fit.
        refused: Vec<Refusal>,
        /// The job's current `placed_index`.
        placed_index: StateIndex,
    },
    /// Rejected, because the job or its allocations have changed since the scheduler's snapshot.
    Stale {
        /// The job's current `placed_index`.
        placed_index: StateIndex,
    },
}

/// A rejected placement.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    /// Its index in the plan.
    pub placement: u32,
    pub reason: Misfit,
}

/// Why a placement does not fit its node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Misfit {
    /// The node does not exist.
    NodeGone,
    /// The node is not ready or not eligible.
    NodeNotReady,
    /// Not enough CPU.
    Cpu,
    /// Not enough memory.
    Memory,
    /// Not enough disk.
    Disk,
    /// Too few free cores, or one of the chosen cores is in use.
    Cores,
    /// Too few free devices, or one of the chosen devices is in use or unhealthy.
    Devices,
    /// A port is in use.
    Port(u16),
    /// The node has its maximum number of allocations.
    MaxAllocs,
    /// A host volume does not exist, or does not allow the requested access.
    Volume,
    /// The quota of the namespace has run out.
    Quota,
    /// Another allocation has this id.
    IdTaken,
    /// Its older version of the job was deleted.
    VersionGone,
}

impl Misfit {
    /// The exhausted resource, as the API names it.
    pub fn dimension(self) -> String {
        match self {
            Self::NodeGone => "node is gone".into(),
            Self::NodeNotReady => "node is not ready".into(),
            Self::Cpu => "cpu".into(),
            Self::Memory => "memory".into(),
            Self::Disk => "disk".into(),
            Self::Cores => "cores".into(),
            Self::Devices => "devices".into(),
            Self::Port(port) => format!("network: port {port} is taken"),
            Self::MaxAllocs => "max allocation exceeded".into(),
            Self::Volume => "missing compatible host volumes".into(),
            Self::Quota => "quota".into(),
            Self::IdTaken => "allocation id is taken".into(),
            Self::VersionGone => "job version is gone".into(),
        }
    }
}
