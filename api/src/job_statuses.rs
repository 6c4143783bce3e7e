//! Jobs with the state of their allocations and deployments, as lists show them.

use orch_go_json::GoJson;
use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::JobStatus;

use crate::why::JobHealth;

/// Request for the statuses of certain jobs.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStatusesRequest {
    /// The jobs; at least one. They are answered in one page.
    pub jobs: Vec<NamespacedJobId>,
    /// Whether to include dispatched and launched jobs.
    pub include_children: bool,
}

/// The name of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NamespacedJobId {
    /// ID of the job.
    #[json(rename = "ID")]
    pub id: String,
    /// Its namespace; `default` if it is empty.
    pub namespace: String,
}

/// A job with its allocations and its latest deployment. The fields from `Health` on need `counts=true`.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStatusRow {
    /// ID of the job.
    #[json(rename = "ID")]
    pub id: String,
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// `service`, `batch`, `system` or `sysbatch`.
    pub r#type: String,
    /// Node pool in which it may run.
    pub node_pool: String,
    /// Datacenters in which it may run.
    pub datacenters: Vec<String>,
    /// Priority, from 1 to 100.
    pub priority: i64,
    /// Its current version.
    pub version: u64,
    /// Time at which that version was submitted, in nanoseconds since the epoch.
    pub submit_time: i64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Its allocations, ended ones included; `null` with `counts=true`.
    pub allocs: Vec<JobStatusAlloc>,
    /// Sum of the counts of its groups.
    pub group_count_sum: i64,
    /// The status of each child; `null` unless it is periodic or parameterized.
    pub child_statuses: Option<Vec<JobStatus>>,
    /// ID of the periodic or parameterized job that created it, or "".
    #[json(rename = "ParentID")]
    pub parent_id: String,
    /// Its newest deployment.
    pub latest_deployment: Option<JobStatusDeployment>,
    /// Whether it was stopped.
    pub stop: bool,
    /// Status.
    pub status: JobStatus,
    /// Whether Nomad Pack has submitted it, as its metadata says.
    pub is_pack: bool,
    /// Its state in one word.
    #[json(omit_empty)]
    pub health: Option<JobHealth>,
    /// The most important reason for that state; empty if the job is healthy.
    #[json(omit_empty)]
    pub cause: Option<String>,
    /// The cause in a few words; empty unless the job is waiting, degraded or failing.
    #[json(omit_empty)]
    pub title: String,
    /// Number of allocations that should run.
    #[json(omit_empty)]
    pub wanted: Option<u64>,
    /// Its present allocations by status.
    #[json(omit_empty)]
    pub counts: Option<AllocCounts>,
    /// The image, module or command of each task, without repetitions.
    #[json(omit_empty)]
    pub images: Option<Vec<String>>,
    /// Restarts of its tasks in the last hour. Of allocations older than that, only the latest events are known.
    #[json(omit_empty)]
    pub restarts: Option<u64>,
}

/// An allocation in a [`JobStatusRow`].
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStatusAlloc {
    /// ID of the allocation.
    #[json(rename = "ID")]
    pub id: String,
    /// Name of its group.
    pub group: String,
    /// Status on its node.
    pub client_status: ClientStatus,
    /// ID of its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// Its part in a deployment.
    pub deployment_status: JobStatusAllocHealth,
    /// The version of the job that it runs.
    pub job_version: u64,
    /// ID of the delayed evaluation that will replace it, or "".
    #[json(rename = "FollowupEvalID")]
    pub followup_eval_id: String,
    /// Whether one of its tasks is paused.
    pub has_paused_task: bool,
}

/// The part of an allocation in its deployment.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStatusAllocHealth {
    /// Whether it is a canary that was not promoted yet.
    pub canary: bool,
    /// Whether it is healthy; `null` while that is unknown.
    pub healthy: Option<bool>,
}

/// A deployment in a [`JobStatusRow`].
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStatusDeployment {
    /// ID of the deployment.
    #[json(rename = "ID")]
    pub id: String,
    /// Whether it is running or paused.
    pub is_active: bool,
    /// The version of the job that it rolls out.
    pub job_version: u64,
    /// Status.
    pub status: DeploymentStatus,
    /// Reason for the status.
    pub status_description: String,
    /// Whether it is running, and all its canaries are promoted without a user.
    pub all_auto_promote: bool,
    /// Whether it is running, and has canaries that are not promoted yet.
    pub requires_promotion: bool,
}

/// Number of a job's allocations by status, without those that were stopped or replaced.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocCounts {
    /// Running, canaries included.
    pub running: u64,
    /// Starting, paused, or waiting for a restart.
    pub pending: u64,
    /// Failed.
    pub failed: u64,
    /// Lost with a node that is still down.
    pub lost: u64,
    /// On disconnected nodes.
    pub unknown: u64,
    /// Completed successfully.
    pub complete: u64,
    /// Without a node.
    pub unplaced: u64,
}
