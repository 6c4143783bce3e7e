//! Deployments, with requests and responses.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::deployment::{DeploymentStatus, GroupRollout};
use orch_model::{Deployment as ModelDeployment, Nanos};

use crate::fleet::StageProgress;
use crate::json::Time;

/// A rollout of a version of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Deployment {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The job's namespace.
    pub namespace: String,
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The version of the job.
    pub job_version: u64,
    /// Index of that version.
    pub job_modify_index: u64,
    /// The same, for compatibility.
    pub job_spec_modify_index: u64,
    /// Index of the job's creation.
    pub job_create_index: u64,
    /// Always false.
    pub is_multiregion: bool,
    /// Progress by group.
    pub task_groups: BTreeMap<String, DeploymentState>,
    /// Status.
    pub status: DeploymentStatus,
    /// Explanation of the status.
    pub status_description: String,
    /// The version to which its failure has reverted the job.
    #[json(omit_empty)]
    pub reverted_to: Option<u64>,
    /// The priority of its evaluations.
    pub eval_priority: u64,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
}

/// Progress of a group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeploymentState {
    /// Whether a failure reverts the job to its last stable version.
    pub auto_revert: bool,
    /// Whether healthy canaries are promoted without an operator.
    pub auto_promote: bool,
    /// Maximum time between two healthy allocations.
    pub progress_deadline: Nanos,
    /// Deadline for the next healthy allocation.
    pub require_progress_by: Time,
    /// Whether its canaries were promoted.
    pub promoted: bool,
    /// IDs of placed canaries.
    pub placed_canaries: Vec<String>,
    /// Wanted number of canaries.
    pub desired_canaries: u64,
    /// Wanted number of allocations.
    pub desired_total: u64,
    /// Number of placed allocations.
    pub placed_allocs: u64,
    /// Number of healthy allocations.
    pub healthy_allocs: u64,
    /// Number of unhealthy allocations.
    pub unhealthy_allocs: u64,
    /// Present if the canaries are judged by their traffic.
    #[json(omit_empty)]
    pub analysis: Option<AnalysisState>,
    /// Whether its `depends_on` keeps it from starting.
    #[json(omit_empty)]
    pub waits_for_dependencies: bool,
    /// The present state of its instances, if they stay on their nodes. Only where one deployment of the job's current
    /// version is read.
    #[json(omit_empty)]
    pub stages: Vec<StageProgress>,
}

/// Progress of a canary analysis.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AnalysisState {
    /// The canaries' share of the requests in each step, in percent.
    pub steps: Vec<u64>,
    /// Index of the present step, from 0.
    pub step: u64,
    /// Start of that step; zero until all canaries are healthy.
    pub step_started: Time,
    /// The figures with which the canaries have failed, if they have.
    pub failure: String,
}

/// Request to pause or resume a deployment.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeploymentPauseRequest {
    /// The deployment; as in the path.
    #[json(rename = "DeploymentID")]
    pub deployment_id: String,
    /// `true` to pause, `false` to resume.
    pub pause: bool,
}

/// Request to promote canaries.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeploymentPromoteRequest {
    /// The deployment; as in the path.
    #[json(rename = "DeploymentID")]
    pub deployment_id: String,
    /// Whether to promote all groups.
    pub all: bool,
    /// Groups to promote.
    pub groups: Vec<String>,
}

/// Request to set the health of allocations.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeploymentAllocHealthRequest {
    /// The deployment; as in the path.
    #[json(rename = "DeploymentID")]
    pub deployment_id: String,
    /// IDs of healthy allocations.
    #[json(rename = "HealthyAllocationIDs")]
    pub healthy_allocation_ids: Vec<String>,
    /// IDs of unhealthy allocations.
    #[json(rename = "UnhealthyAllocationIDs")]
    pub unhealthy_allocation_ids: Vec<String>,
}

/// Result of a change of a deployment.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeploymentUpdateResponse {
    /// The evaluation that was created, or "".
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// Index of that evaluation.
    pub eval_create_index: u64,
    /// The index of the deployment.
    pub deployment_modify_index: u64,
    /// The version to which the job was reverted, if any.
    pub reverted_job_version: Option<u64>,
    /// The index of the write.
    pub index: u64,
}

impl Deployment {
    pub fn of(deployment: &ModelDeployment) -> Self {
        let ModelDeployment {
            id,
            job,
            job_spec_index,
            lacks_room: _,
            priority,
            status,
            reason: _,
            groups,
            create_index,
            modify_index,
            create_time,
            modify_time,
        } = deployment;
        Self {
            id: id.to_string(),
            namespace: job.job.namespace.to_string(),
            job_id: job.job.job_id.to_string(),
            job_version: job.version,
            job_modify_index: job_spec_index.0,
            job_spec_modify_index: job_spec_index.0,
            job_create_index: job.created.0,
            is_multiregion: false,
            task_groups: groups.iter().map(|(name, group)| (name.clone(), DeploymentState::of(group))).collect(),
            status: *status,
            status_description: deployment.description(),
            reverted_to: deployment.reason.reverted_to(),
            eval_priority: u64::from(*priority),
            create_index: create_index.0,
            modify_index: modify_index.0,
            create_time: create_time.0,
            modify_time: modify_time.0,
        }
    }
}

impl DeploymentState {
    pub fn of(rollout: &GroupRollout) -> Self {
        let GroupRollout {
            auto_revert,
            auto_promote,
            promoted,
            progress_deadline,
            require_progress_by,
            desired_canaries,
            desired_total,
            placed,
            healthy,
            unhealthy,
            placed_canaries,
            analysis,
            gate,
            from_zero: _,
        } = rollout;
        Self {
            waits_for_dependencies: !gate.is_open(),
            stages: Vec::new(),
            auto_revert: *auto_revert,
            auto_promote: *auto_promote,
            progress_deadline: *progress_deadline,
            require_progress_by: Time(*require_progress_by),
            promoted: *promoted,
            placed_canaries: placed_canaries.iter().map(ToString::to_string).collect(),
            desired_canaries: u64::from(*desired_canaries),
            desired_total: u64::from(*desired_total),
            placed_allocs: u64::from(*placed),
            healthy_allocs: u64::from(*healthy),
            unhealthy_allocs: u64::from(*unhealthy),
            analysis: analysis.as_ref().map(|analysis| AnalysisState {
                steps: analysis.shares.iter().copied().map(u64::from).collect(),
                step: u64::try_from(analysis.step).unwrap_or(u64::MAX),
                step_started: Time(analysis.since),
                failure: analysis.failure.clone(),
            }),
        }
    }
}
