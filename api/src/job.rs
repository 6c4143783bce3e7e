//! Requests and responses about jobs. The job itself is a type of the model.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_go_json::GoJson;
use orch_model::diff::JobDiff;
use orch_model::evaluation::DesiredUpdates as ModelUpdates;
use orch_model::job::{Job, JobStatus, Multiregion};

use crate::allocation::{AllocListStub, AllocMetric};
use crate::evaluation::Evaluation;
use crate::json::Time;

/// A job in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobListStub {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// ID of the periodic or parameterized job that created it, or "".
    #[json(rename = "ParentID")]
    pub parent_id: String,
    /// Its name.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Datacenters in which it may run.
    pub datacenters: Vec<String>,
    /// Node pool in which it may run.
    pub node_pool: String,
    /// Configuration for several regions.
    pub multiregion: Option<Multiregion>,
    /// `service`, `batch`, `system` or `sysbatch`.
    pub r#type: String,
    /// Priority, from 1 to 100.
    pub priority: i64,
    /// Whether it is a periodic job.
    pub periodic: bool,
    /// Whether it is a parameterized job.
    pub parameterized_job: bool,
    /// Whether it was stopped.
    pub stop: bool,
    /// Status.
    pub status: JobStatus,
    /// Reason for the status.
    pub status_description: String,
    /// Allocations by status.
    pub job_summary: Option<JobSummary>,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Index of the last change of its specification.
    pub job_modify_index: u64,
    /// Time of its submission, in nanoseconds since the epoch.
    pub submit_time: i64,
    /// Metadata, if requested.
    #[json(omit_empty)]
    pub meta: BTreeMap<String, String>,
}

/// Number of allocations by status.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobSummary {
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Its namespace.
    pub namespace: String,
    /// By name of the group.
    pub summary: BTreeMap<String, TaskGroupSummary>,
    /// Its children. Earlier releases have none for a job that is neither periodic nor parameterized.
    pub children: Option<JobChildrenSummary>,
    /// Index of the job's creation.
    pub create_index: u64,
    /// Index of the last change of these numbers.
    pub modify_index: u64,
}

/// Number of a job's children by status.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobChildrenSummary {
    /// Waiting.
    pub pending: u64,
    /// Running.
    pub running: u64,
    /// Ended.
    pub dead: u64,
}

/// Number of a group's allocations by status.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskGroupSummary {
    /// Waiting for placement.
    pub queued: u64,
    /// Completed successfully.
    pub complete: u64,
    /// Failed.
    pub failed: u64,
    /// Running.
    pub running: u64,
    /// Placed, not yet running.
    pub starting: u64,
    /// Lost, because their node is down.
    pub lost: u64,
    /// Unknown, because their node is disconnected.
    pub unknown: u64,
}

/// The submitted source of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobSubmission {
    /// The text.
    pub source: String,
    /// `hcl2`, `hcl1` or `json`.
    pub format: String,
    /// Variables from `-var` flags.
    pub variable_flags: BTreeMap<String, String>,
    /// Content of variable files.
    pub variables: String,
    /// The job's namespace.
    pub namespace: String,
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The version that was created from it.
    pub version: u64,
    /// The index of that version.
    pub job_modify_index: u64,
}

/// Request to register a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobRegisterRequest {
    /// The job.
    pub job: Option<Arc<Job>>,
    /// The source of the job.
    pub submission: Option<JobSubmission>,
    /// Whether to check `JobModifyIndex`.
    pub enforce_index: bool,
    /// Expected index of the job; 0 if it must not exist.
    pub job_modify_index: u64,
    /// Without effect.
    pub policy_override: bool,
    /// Whether existing groups keep their count.
    pub preserve_counts: bool,
    /// Whether existing tasks keep their resources.
    pub preserve_resources: bool,
    /// Priority of the evaluation, from 1 to 100; 0 for the job's.
    pub eval_priority: i64,
}

/// Result of registering or evaluating a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobRegisterResponse {
    /// The evaluation that was created, or "".
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// Index of that evaluation.
    pub eval_create_index: u64,
    /// The index of the job's specification.
    pub job_modify_index: u64,
    /// Warnings about the job.
    pub warnings: String,
    /// The index of the write.
    pub index: u64,
    /// Always 0.
    pub last_contact: i64,
    /// Always false.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// Result of stopping or purging a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobDeregisterResponse {
    /// The evaluation that was created, or "".
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// Index of that evaluation.
    pub eval_create_index: u64,
    /// The index of the job's specification.
    pub job_modify_index: u64,
    /// Always empty.
    #[json(rename = "VolumeEvalID")]
    pub volume_eval_id: String,
    /// Always 0.
    pub volume_eval_index: u64,
    /// The index of the write.
    pub index: u64,
    /// Always 0.
    pub last_contact: i64,
    /// Always false.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// Request to parse an HCL job specification.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobParseRequest {
    /// The text.
    #[json(rename = "JobHCL")]
    pub job_hcl: String,
    /// Variables in the format of a variable file.
    pub variables: String,
    /// Values as `-var` takes them. They override `variables`.
    #[json(omit_empty)]
    pub variable_flags: BTreeMap<String, String>,
    /// Whether to fill in defaults.
    pub canonicalize: bool,
}

/// An error at a place in the text of a job or of its variables.
#[derive(Debug, Clone, PartialEq, Eq, GoJson)]
pub struct JobTextError {
    /// Whether it is in the variables.
    pub is_in_variables: bool,
    /// Line, from 1.
    pub line: u64,
    /// Column in characters, from 1.
    pub column: u64,
    /// Number of characters.
    pub length: u64,
    /// The error, with any advice.
    pub text: String,
}

/// Request to plan a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobPlanRequest {
    /// The job.
    pub job: Option<Arc<Job>>,
    /// Whether to include the differences from the stored job.
    pub diff: bool,
    /// Without effect.
    pub policy_override: bool,
}

/// Changes that registering a job would make.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobPlanResponse {
    /// Planned changes.
    pub annotations: Option<PlanAnnotations>,
    /// Placement failures by group.
    #[json(rename = "FailedTGAllocs")]
    pub failed_tg_allocs: BTreeMap<String, AllocMetric>,
    /// The index of the stored job's specification; 0 if there is none.
    pub job_modify_index: u64,
    /// Evaluations that would be created.
    pub created_evals: Vec<Evaluation>,
    /// Differences from the stored job, if requested.
    pub diff: Option<JobDiff>,
    /// Next launch of a periodic job.
    pub next_periodic_launch: Time,
    /// Warnings about the job.
    pub warnings: String,
    /// Index of the state that the plan is based on.
    pub index: u64,
    /// By group, the dependencies that it would wait for, such as `group "migrate" to complete`.
    #[json(omit_empty)]
    pub waits_for: BTreeMap<String, Vec<String>>,
}

/// Planned changes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PlanAnnotations {
    /// By name of the group.
    #[json(rename = "DesiredTGUpdates")]
    pub desired_tg_updates: BTreeMap<String, DesiredUpdates>,
    /// Allocations that would be preempted.
    pub preempted_allocs: Vec<AllocListStub>,
}

/// Planned changes of a group, as numbers of allocations.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DesiredUpdates {
    /// Unchanged.
    pub ignore: u64,
    /// Newly placed.
    pub place: u64,
    /// Moved to another node.
    pub migrate: u64,
    /// Stopped.
    pub stop: u64,
    /// Updated in place.
    pub in_place_update: u64,
    /// Replaced by the new version.
    pub destructive_update: u64,
    /// Canaries.
    pub canary: u64,
    /// Preempted.
    pub preemptions: u64,
    /// On disconnected nodes.
    pub disconnect: u64,
    /// On reconnected nodes.
    pub reconnect: u64,
    /// Rescheduled now.
    pub reschedule_now: u64,
    /// Rescheduled later.
    pub reschedule_later: u64,
}

/// Request to validate a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobValidateRequest {
    /// The job.
    pub job: Option<Arc<Job>>,
}

/// Result of validating a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobValidateResponse {
    /// Whether the drivers' configurations were validated.
    pub driver_config_validated: bool,
    /// Validation errors.
    pub validation_errors: Vec<String>,
    /// All errors as one text; empty if there are none.
    pub error: String,
    /// Warnings.
    pub warnings: String,
}

/// Request to dispatch a parameterized job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobDispatchRequest {
    /// The job; may be empty.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Payload in base64, at most 16 KiB.
    pub payload: Option<String>,
    /// Metadata of the new job, with the keys that the parameterized job allows.
    pub meta: BTreeMap<String, String>,
    /// Text to include in the ID of the new job.
    pub id_prefix_template: String,
    /// Priority of the new job; 0 for that of the parameterized job.
    pub priority: i64,
}

/// Response to a dispatch.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobDispatchResponse {
    /// ID of the new job.
    #[json(rename = "DispatchedJobID")]
    pub dispatched_job_id: String,
    /// The new evaluation; empty if the idempotency token was that of an earlier dispatch.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// Index at which the evaluation was created.
    pub eval_create_index: u64,
    /// Index at which the new job was created.
    pub job_create_index: u64,
    /// Index of the write.
    pub index: u64,
}

/// Request to tag a version of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TagVersionRequest {
    /// The version; the newest one by default.
    pub version: Option<u64>,
    /// Description of the tag.
    pub description: String,
}

/// A tag of a version of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobTagResponse {
    /// Name of the tag.
    pub name: String,
    /// Description of the tag.
    pub description: String,
    /// Time at which the version was tagged, in nanoseconds since the epoch.
    pub tagged_time: i64,
    /// Index of the write.
    pub index: u64,
    /// Always 0.
    pub last_contact: i64,
    /// Always false.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
}

/// Response to a launch of a periodic job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PeriodicForceResponse {
    /// The new evaluation.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// Index at which the evaluation was created.
    pub eval_create_index: u64,
    /// Index of the write.
    pub index: u64,
}

/// Request to evaluate a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobEvaluateRequest {
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Options.
    pub eval_options: EvalOptions,
}

/// Options of an evaluation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct EvalOptions {
    /// Whether to reschedule failed allocations regardless of their policy.
    pub force_reschedule: bool,
}

/// Request to revert a job to an earlier version.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobRevertRequest {
    /// The job; as in the path.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The version to revert to.
    pub job_version: u64,
    /// Expected current version; `null` for any.
    pub enforce_prior_version: Option<u64>,
}

/// Request to mark a version of a job as stable.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStabilityRequest {
    /// The job; as in the path.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The version.
    pub job_version: u64,
    /// Whether it is healthy.
    pub stable: bool,
}

/// Result of marking a version as stable.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobStabilityResponse {
    /// The index of the write.
    pub index: u64,
}

/// The versions of a job, newest first.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobVersionsResponse {
    /// The versions.
    pub versions: Vec<Arc<Job>>,
    /// Differences of each version from the previous one, if requested.
    pub diffs: Vec<JobDiff>,
    /// Index of the response.
    pub index: u64,
    /// Time since the server last heard from the leader, in nanoseconds.
    pub last_contact: i64,
    /// Whether there is a leader.
    pub known_leader: bool,
    /// Always empty.
    pub next_token: String,
    /// By version: who has run, scaled, reverted or stopped the job. Versions that were made without a token are missing.
    pub submitters: BTreeMap<String, JobSubmitter>,
}

/// The token or task that has made a version of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobSubmitter {
    /// The name that the token had then, or a description of the task.
    pub name: String,
    /// Accessor ID of the token; empty for a task.
    #[json(rename = "AccessorID")]
    pub accessor_id: String,
}

impl JobListStub {
    /// The list row of `job`, with its metadata if `with_meta` is set.
    pub fn of(job: &Job, summary: Option<JobSummary>, with_meta: bool) -> Self {
        Self {
            id: job.id.as_str().to_owned(),
            parent_id: job.parent_id.clone(),
            name: job.name.clone(),
            namespace: job.namespace.as_str().to_owned(),
            datacenters: job.datacenters.clone(),
            node_pool: job.node_pool.clone(),
            multiregion: job.multiregion.clone(),
            r#type: job.r#type.clone(),
            priority: job.priority,
            periodic: job.is_periodic(),
            parameterized_job: job.is_parameterized(),
            stop: job.stop,
            status: job.status,
            status_description: job.status_description.clone(),
            job_summary: summary,
            create_index: job.create_index.0,
            modify_index: job.modify_index.0,
            job_modify_index: job.job_modify_index.0,
            submit_time: job.submit_time.0,
            meta: if with_meta { job.meta.clone() } else { BTreeMap::new() },
        }
    }
}

impl DesiredUpdates {
    /// Converts the planned updates of a group.
    pub fn of(updates: &ModelUpdates) -> Self {
        let ModelUpdates { ignore, place, migrate, stop, in_place, destructive, canary, preemptions } = *updates;
        Self {
            ignore: ignore.into(),
            place: place.into(),
            migrate: migrate.into(),
            stop: stop.into(),
            in_place_update: in_place.into(),
            destructive_update: destructive.into(),
            canary: canary.into(),
            preemptions: preemptions.into(),
            ..Self::default()
        }
    }
}

impl PlanAnnotations {
    /// Converts the planned updates of all groups, and the allocations of other jobs that would be evicted.
    pub fn of(updates: &BTreeMap<String, ModelUpdates>, preempted_allocs: Vec<AllocListStub>) -> Self {
        Self {
            desired_tg_updates: updates
                .iter()
                .map(|(group, updates)| (group.clone(), DesiredUpdates::of(updates)))
                .collect(),
            preempted_allocs,
        }
    }
}
