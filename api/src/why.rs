//! Why jobs and allocations are in their present state.

use std::fmt;

use orch_go_json::GoJson;
use orch_model::allocation::ClientStatus;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::allocation::AllocMetric;
use crate::json::Time;
pub use crate::reason_code::ReasonCode;

/// Why a job is in its present state.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobReasons {
    /// The most important reason of all groups.
    pub summary: Reason,
    /// The groups, in the order of the job.
    pub groups: Vec<GroupReasons>,
    /// The state in one word.
    pub health: Option<JobHealth>,
    /// The problem of a task or service that `summary` is about; `null` if it is about something else.
    pub cause: Option<Cause>,
    /// When and how the running deployment fails, once one of its allocations is unhealthy; else `null`.
    pub failing_deployment: Option<Reason>,
    /// The summary in a few words, such as `Out of memory`; empty unless the job is waiting, degraded or failing.
    #[json(omit_empty)]
    pub title: String,
    /// Set for a day after a failed deployment has reverted the job, unless a new version follows.
    #[json(omit_empty)]
    pub revert: Option<Reason>,
    /// When a periodic job is launched next.
    #[json(omit_empty)]
    pub next_launch: Option<Time>,
}

impl JobReasons {
    /// Whether a batch job has done all its work. A job that `max_run_duration` or a user has ended has not.
    pub const fn has_succeeded(&self) -> bool {
        matches!(self.health, Some(JobHealth::Complete | JobHealth::ScaledToZero))
    }
}

/// The state of a job or group in one word. A job has the greatest of those of its groups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum JobHealth {
    /// It was stopped.
    Stopped,
    /// No allocation should run.
    ScaledToZero,
    /// Its work is done.
    Complete,
    /// All allocations run and are ready, or the job waits for a launch or a dispatch.
    Healthy,
    /// Its first allocations are starting.
    Starting,
    /// A new version is replacing the old one.
    Deploying,
    /// No allocation is ready, because there is no room, or because a task waits for data.
    Waiting,
    /// Some allocations are ready, and others fail, wait or are out of reach.
    Degraded,
    /// No allocation is ready, and some fail.
    Failing,
}

impl JobHealth {
    /// Whether something that is expected is not so.
    pub fn is_problem(self) -> bool {
        self >= Self::Waiting
    }

    /// All states, the worst last.
    pub const ALL: [Self; 9] = [
        Self::Stopped,
        Self::ScaledToZero,
        Self::Complete,
        Self::Healthy,
        Self::Starting,
        Self::Deploying,
        Self::Waiting,
        Self::Degraded,
        Self::Failing,
    ];
}

impl fmt::Display for JobHealth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "stopped",
            Self::ScaledToZero => "scaled to 0",
            Self::Complete => "complete",
            Self::Healthy => "healthy",
            Self::Starting => "starting",
            Self::Deploying => "deploying",
            Self::Waiting => "waiting",
            Self::Degraded => "degraded",
            Self::Failing => "failing",
        })
    }
}

/// Why a task does not run, or a service is not ready, as its node has reported it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Cause {
    /// What it is about.
    pub code: ReasonCode,
    /// One line, such as `Task "web": OOM killed at 32 MiB, 3 times`.
    pub text: String,
    /// A command that shows more.
    pub command: String,
    /// ID of the newest allocation with this problem.
    pub allocation: String,
    /// Name of the task; empty for a service of the group.
    pub task: String,
    /// Whether the task has ended by itself, so that its log may say why.
    pub has_exited: bool,
    /// The problem in a few words.
    #[json(omit_empty)]
    pub title: String,
    /// Path of a variable in the job's namespace that the task waits for.
    #[json(omit_empty)]
    pub missing_variable: String,
    /// The limit in MiB at which the task was killed for lack of memory; 0 once the job has a higher one.
    #[json(rename = "MemoryLimitMB", omit_empty)]
    pub memory_limit_mb: u32,
}

/// Why a group is in its present state.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct GroupReasons {
    /// Name of the group.
    pub name: String,
    /// The state in one word.
    pub health: Option<JobHealth>,
    /// Number of allocations that should run.
    pub desired: u64,
    /// Number of running allocations.
    pub running: u64,
    /// Number of allocations that have no node.
    pub unplaced: u64,
    /// The allocations that should run, canaries included, by version and status. The newest version comes first.
    pub counts: Vec<VersionCount>,
    /// All reasons, the most important one first.
    pub reasons: Vec<Reason>,
    /// The reason among them that keeps allocations on a draining node; `null` if nothing does.
    pub holds_drain: Option<Reason>,
    /// If allocations have no node: the nodes that cannot run them, by reason.
    pub excluded: Vec<ExcludedNodes>,
    /// If allocations have no node: single changes that would help, the most effective one first.
    pub near_misses: Vec<NearMiss>,
    /// The latest placement of the group, with the scores of the best nodes; `null` if it is no longer known.
    pub placement: Option<AllocMetric>,
    /// Whether an instance has served and then ended with success, so that nothing restarts it.
    #[json(omit_empty)]
    pub has_quit: bool,
    /// Only in jobs with `depends_on`: `waiting`, `pending`, `started`, `healthy`, `completed`, `failed`, `skipped`, or
    /// `unneeded` if it was meant for a failure that has not happened.
    #[json(omit_empty)]
    pub stage: String,
    /// The groups and jobs that it depends on. At most its share of 5,000 for the job, and then the unmet ones first.
    #[json(omit_empty)]
    pub depends_on: Vec<DependencyState>,
}

/// A dependency of a group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DependencyState {
    /// ID of another job; empty for the same job.
    pub job: String,
    /// Name of a group; empty for the whole job.
    pub group: String,
    /// The state that the target must reach.
    pub condition: String,
    /// Whether it holds, or has held for the current version.
    pub is_met: bool,
}

/// The allocations of a group that have the same version and status.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct VersionCount {
    /// Version of the job.
    pub job_version: u64,
    /// Status on their nodes.
    pub client_status: ClientStatus,
    /// Number of allocations.
    pub count: u64,
}

/// Why an allocation is in its present state, and on its node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocReasons {
    /// The most important reason.
    pub summary: Reason,
    /// All reasons, the most important one first.
    pub reasons: Vec<Reason>,
    /// Whether it serves now; `null` if the server does not say.
    pub readiness: Option<AllocReadiness>,
    /// The problem of one of its tasks or services, also after its end; `null` if there is none.
    pub cause: Option<Cause>,
    /// The nodes that could not run it when it was placed, by reason.
    pub excluded: Vec<ExcludedNodes>,
    /// Its placement, with the scores of the best nodes. Its own node comes first.
    pub placement: Option<AllocMetric>,
}

/// Whether an allocation serves, as its node has reported it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AllocReadiness {
    /// Its tasks run, and its checks pass.
    Ready,
    /// It has not been ready since its last start, or has ended.
    Unready,
    /// It was ready, and a check has since failed as often as it may.
    Unhealthy,
}

/// A reason, as a sentence without a full stop.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Reason {
    /// What it is about.
    pub code: ReasonCode,
    /// The sentence.
    pub text: String,
    /// When this changes at the latest; `null` if no time is set.
    pub until: Time,
    /// A command that shows more, or that ends this state; empty if there is none.
    pub command: String,
    /// What that command does, if it ends this state.
    #[json(omit_empty)]
    pub remedy: Option<Remedy>,
}

/// A request that ends a state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Remedy {
    RetryJob,
    PromoteDeployment,
    StopAllocation,
    /// One of a newer version.
    #[serde(other)]
    Unknown,
}

/// Nodes that cannot run an allocation for the same reason.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ExcludedNodes {
    /// The reason.
    pub reason: String,
    /// Number of nodes.
    pub nodes: u64,
    /// At most 20 of them, for a group that lacks nodes now, and a caller that may read nodes.
    pub examples: Vec<NamedNode>,
}

/// A node in an explanation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NamedNode {
    /// ID of the node.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
}

/// A change that would let another allocation run on some nodes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NearMiss {
    /// The change, such as `with 120 MiB less memory`.
    pub change: String,
    /// Number of nodes.
    pub nodes: u64,
}
