//! Recommendations for the CPU and memory of tasks, and the usage behind them.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::Nanos;
pub use orch_model::sizing::{Recommendation, Resource};
use serde_json::Value;

/// A new recommendation. It replaces the one for the same task and resource.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RecommendationRequest {
    /// Namespace of the job; default: that of the request.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// With `EnforceVersion`: the version that the job must have.
    pub job_version: u64,
    /// Name of the group.
    pub group: String,
    /// Name of the task.
    pub task: String,
    /// `CPU` or `MemoryMB`; required.
    pub resource: Option<Resource>,
    /// The recommended MHz or MiB.
    pub value: u32,
    /// Notes for the reader.
    pub meta: BTreeMap<String, Value>,
    /// The usage on which it is based.
    pub stats: BTreeMap<String, f64>,
    /// Whether any new version of the job removes it.
    pub enforce_version: bool,
}

/// Recommendations to apply and to dismiss.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RecommendationApplyRequest {
    /// IDs to apply. Each job gets one new version.
    pub apply: Vec<String>,
    /// IDs to dismiss.
    pub dismiss: Vec<String>,
}

/// The result for each job whose recommendations were to be applied.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RecommendationApplyResponse {
    /// The jobs that were registered.
    pub updated_jobs: Vec<ResizedJob>,
    /// The jobs that were refused. Their recommendations stay.
    pub errors: Vec<ResizeFailure>,
}

/// A job that follows recommendations now.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ResizedJob {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Index of its new version.
    pub job_modify_index: u64,
    /// ID of the evaluation; empty for a periodic or parameterized job.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// Index of the evaluation.
    pub eval_create_index: u64,
    /// Warnings of the registration.
    pub warnings: String,
    /// IDs of the applied recommendations.
    pub recommendations: Vec<String>,
}

/// A job to which recommendations could not be applied.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ResizeFailure {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// IDs of the recommendations.
    pub recommendations: Vec<String>,
    /// The reason.
    pub error: String,
}

/// Reservation and past usage of one resource of a task, in MHz or MiB.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskSize {
    /// Name of the group.
    pub group: String,
    /// Name of the task.
    pub task: String,
    /// `CPU` or `MemoryMB`.
    pub resource: Resource,
    /// The reservation of each instance.
    pub reserved: u32,
    /// `min`, `mean`, `p99` and `max` of an instance's usage, and the `peak` of memory with page cache; `null` before
    /// the first measurement.
    pub stats: BTreeMap<String, f64>,
    /// How long the task was measured, in nanoseconds.
    pub observed: Nanos,
    /// Set if the task was killed at its memory limit, or uses a tenth of its reservation.
    pub hint: String,
    /// What the task's policy concludes, or why it waits; empty without a policy.
    pub decision: String,
    /// The open recommendation.
    pub recommendation: Option<Recommendation>,
}
