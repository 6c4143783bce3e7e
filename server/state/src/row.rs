//! Rows of tables that are more than one record: jobs with their status and counts, services with their allocations.

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdSet;
use orch_model::allocation::ClientStatus;
use orch_model::ids::{AclTokenId, PlanId};
use orch_model::job::{JobStatus, JobType};
use orch_model::plan::PlanResult;
use orch_model::progress::JobProgress;
use orch_model::queue::NodeFailures;
use orch_model::scaling::ScalingEvents;
use orch_model::serving::ServingVersions;
use orch_model::sizing::Recommendation;
use orch_model::{AllocId, DeploymentId, Job, StateIndex, Timestamp};
use serde::{Deserialize, Serialize};

/// The allocations with instances of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServiceRow {
    pub(crate) allocs: OrdSet<AllocId>,
    /// Index of the last change to one of the instances.
    pub(crate) index: StateIndex,
}

/// A recommendation. An automatic one stays after its dismissal, so that the leader does not make it again.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RecommendationRow {
    pub recommendation: Recommendation,
    pub is_dismissed: bool,
}

/// A job with its status and counts.
#[derive(Debug, Clone, PartialEq)]
pub struct JobRow {
    /// The current version as it was written, shared with the version history and with allocations.
    ///
    /// `status` and `modify_index` in it are outdated: this row has the current ones.
    pub job: Arc<Job>,
    /// Always equal to [`JobRow::derived_status`].
    pub status: JobStatus,
    /// Index of the last change to the job, its status included.
    pub modify_index: StateIndex,
    /// Index of the last change to the desired state of the job: plans, new versions, stopped allocations, deployments.
    /// A plan that was made for another index is stale.
    pub placed_index: StateIndex,
    /// The last committed plan with its result, to recognise a plan that is delivered twice.
    pub last_plan: Option<(PlanId, Arc<PlanResult>)>,
    /// Number of allocations that are not terminal.
    pub live_allocs: u32,
    /// Number of evaluations that are not terminal.
    pub live_evals: u32,
    /// Whether an evaluation of the job has ever completed.
    pub evaluated: bool,
    /// Index of the last change to one of its allocations.
    pub allocs_index: StateIndex,
    /// Index of the last change to one of its evaluations.
    pub evals_index: StateIndex,
    /// Counts of allocations by group.
    pub summary: Arc<BTreeMap<String, GroupSummary>>,
    pub summary_index: StateIndex,
    pub active_deployment: Option<DeploymentId>,
    /// Whether the active deployment lacks room.
    pub lacks_room: bool,
    /// Index of the last change to one of its deployments.
    pub deployments_index: StateIndex,
    /// Scaling events by group.
    pub scaling: Arc<ScalingEvents>,
    pub scaling_index: StateIndex,
    /// Time of the last launch of a periodic job.
    pub last_launch: Timestamp,
    pub progress: Arc<JobProgress>,
    pub serving: Arc<ServingVersions>,
    /// Whether a restore has written the current version. It is deployed without canaries, and never reverted.
    pub is_restored: bool,
    /// Whether a user holds its children, so that no more of them start.
    pub is_held: bool,
    /// Whether it is batch work that had ended and was submitted again, and has got no allocation since.
    pub is_requeued: bool,
    /// Whether it was stopped because it had not started within its `max_wait`.
    pub has_expired: bool,
    /// How its batch allocations, or those of its children, have fared on nodes since its current version.
    pub node_failures: Option<Arc<NodeFailures>>,
}

impl JobRow {
    /// The current version with its present status, as clients see it.
    pub fn to_job(&self) -> Job {
        Job { status: self.status, modify_index: self.modify_index, ..(*self.job).clone() }
    }

    /// Whether the job's health follows its last ended launch.
    pub fn follows_launches(&self) -> bool {
        self.job.is_periodic() && !self.job.is_parameterized() && !self.job.stop
    }

    pub fn has_had_allocs(&self) -> bool {
        !self.allocs_index.is_zero()
    }

    /// Whether its present run has had an allocation.
    pub fn has_started(&self) -> bool {
        self.has_had_allocs() && !self.is_requeued
    }

    /// Whether it is batch work that waits for its start.
    pub fn awaits_start(&self) -> bool {
        self.status == JobStatus::Pending && self.job.is_batch() && !self.job.stop && !self.has_started()
    }

    /// Whether it counts against the `max_running` of its parent: from its start until its last task has ended.
    pub fn is_running_child(&self) -> bool {
        if self.job.parent_id.is_empty() || !self.has_started() {
            return false;
        }
        let has_tasks = |counts: &GroupSummary| counts.starting > 0 || counts.running > 0 || counts.unknown > 0;
        self.status != JobStatus::Dead || self.summary.values().any(has_tasks)
    }

    /// The status that follows from the counts.
    pub fn derived_status(&self) -> JobStatus {
        // These stay, whether or not something of them runs now.
        let is_standing = (self.job.kind() == Some(JobType::System) || self.job.is_template()) && !self.job.stop;
        let has_work = self.live_evals > 0 || self.lacks_room || self.progress.is_waiting();
        let is_between_steps = has_work
            && !self.progress.gates.is_empty()
            && self.summary.values().any(|counts| counts.complete > 0 || counts.failed > 0);
        let is_deployed = self.active_deployment.is_some() && !self.lacks_room;
        if is_standing || is_between_steps || self.live_allocs > 0 || is_deployed {
            JobStatus::Running
        } else if has_work {
            JobStatus::Pending
        } else if self.job.stop || self.evaluated {
            JobStatus::Dead
        } else {
            JobStatus::Pending
        }
    }
}

/// Number of allocations of a group by status.
///
/// `complete`, `failed` and `lost` never fall: they also count allocations that were garbage collected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupSummary {
    /// Not placed yet, according to the last evaluation.
    pub queued: u32,
    pub complete: u32,
    pub failed: u32,
    pub running: u32,
    /// Placed but not running yet, or waiting for a restart.
    pub starting: u32,
    /// Lost with their node.
    pub lost: u32,
    /// On disconnected nodes.
    pub unknown: u32,
}

impl GroupSummary {
    /// The counter of a status.
    pub(crate) fn of(&mut self, status: ClientStatus) -> &mut u32 {
        match status {
            ClientStatus::Pending => &mut self.starting,
            ClientStatus::Running => &mut self.running,
            ClientStatus::Complete => &mut self.complete,
            ClientStatus::Failed => &mut self.failed,
            ClientStatus::Lost => &mut self.lost,
            ClientStatus::Unknown => &mut self.unknown,
        }
    }
}

/// The source text of a version of a job as the user submitted it, and who that was.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Submission {
    pub source: String,
    /// `hcl2` or `json`.
    pub format: String,
    /// Variables from `-var` flags.
    pub variable_flags: BTreeMap<String, String>,
    /// Contents of variable files.
    pub variables: String,
    /// Needs [`RULES_WITH_SUBMITTERS`](crate::RULES_WITH_SUBMITTERS).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub submitter: Option<Submitter>,
}

impl Submission {
    /// Whether the submission was stored only to name its submitter.
    pub fn lacks_source(&self) -> bool {
        self.submitter.is_some() && self.source.is_empty() && self.format.is_empty()
    }
}

/// The token or task that has made a version of a job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Submitter {
    /// The name that the token had then, or a description of the task.
    pub name: String,
    pub accessor: Option<AclTokenId>,
}
