//! Requests and responses about the scaling of jobs and node pools.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::job::ScalingPolicy;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// A scaling policy in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ScalingPolicyListStub {
    /// ID of the policy.
    #[json(rename = "ID")]
    pub id: String,
    /// Whether it is active.
    pub enabled: bool,
    /// `horizontal` for a group.
    pub r#type: String,
    /// Namespace, job and group that it scales.
    pub target: BTreeMap<String, String>,
    /// Index of the job's creation.
    pub create_index: u64,
    /// Index of the last change to the job.
    pub modify_index: u64,
}

/// Scaling status of a job.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobScaleStatus {
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// Its namespace.
    pub namespace: String,
    /// Index of the job's creation.
    pub job_create_index: u64,
    /// Index of the last change of its specification.
    pub job_modify_index: u64,
    /// Whether it was stopped.
    pub job_stopped: bool,
    /// By name of the group.
    pub task_groups: BTreeMap<String, TaskGroupScaleStatus>,
}

/// Scaling status of a group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskGroupScaleStatus {
    /// The group's count.
    pub desired: u64,
    /// Number of allocations that should run.
    pub placed: u64,
    /// Number of running allocations.
    pub running: u64,
    /// Number of healthy allocations.
    pub healthy: u64,
    /// Number of unhealthy allocations.
    pub unhealthy: u64,
    /// Recent scaling events, newest first.
    pub events: Vec<ScalingEvent>,
}

/// A scaling event: a new count, or only a message.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ScalingEvent {
    /// Time in nanoseconds since the epoch.
    pub time: u64,
    /// The new count; `null` if the event is only a message.
    pub count: Option<i64>,
    /// The count before.
    pub previous_count: i64,
    /// Reason for the change, or the message.
    pub message: String,
    /// Whether the event reports an error.
    pub error: bool,
    /// Further data about the event.
    pub meta: BTreeMap<String, Value>,
    /// The evaluation that was created, if one was.
    #[json(rename = "EvalID")]
    pub eval_id: Option<String>,
    /// The index of the write.
    pub create_index: u64,
}

/// Request to scale a group, or only to record a scaling event.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ScalingRequest {
    /// The new count; `null` only records the event.
    pub count: Option<i64>,
    /// Target: `Group`, and optionally `Job` and `Namespace`, which must match the request.
    pub target: BTreeMap<String, String>,
    /// Reason for the change, or the message.
    pub message: String,
    /// Whether the event reports an error. Not allowed together with a count.
    pub error: bool,
    /// Further data to store with the event.
    pub meta: BTreeMap<String, Value>,
    /// Without effect.
    pub policy_override: bool,
    /// Whether to check `JobModifyIndex`.
    pub enforce_index: bool,
    /// Expected index of the job's specification.
    pub job_modify_index: u64,
}

impl ScalingPolicyListStub {
    pub fn of(policy: &ScalingPolicy) -> Self {
        Self {
            id: policy.id.clone(),
            enabled: policy.enabled,
            r#type: policy.r#type.clone(),
            target: policy.target.clone(),
            create_index: policy.create_index.0,
            modify_index: policy.modify_index.0,
        }
    }
}

/// What the autoscaler does with a node pool.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PoolScaling {
    /// The fewest nodes.
    pub min: u64,
    /// The most nodes.
    pub max: u64,
    /// Number of nodes, except nodes that are down or that the autoscaler drains.
    pub size: u64,
    /// What it does or waits for, as a sentence without a full stop.
    pub activity: String,
    /// Why the target has failed, or nodes are missing; empty if all is well.
    pub problem: String,
}

/// The request that the target of a node pool receives. The target may receive the same request again. Empty lists are
/// `[]`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PoolSizeRequest {
    /// Name of the pool.
    pub pool: String,
    /// Number of machines that the pool should have.
    pub size: u64,
    /// The nodes that must go on running.
    pub keep: Vec<PoolSizeRequestNode>,
    /// Drained nodes, whose machines are to be stopped.
    pub remove: Vec<PoolSizeRequestNode>,
    /// The cause of the request.
    pub reason: String,
}

/// A node in a request for a pool's size.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct PoolSizeRequestNode {
    /// ID of the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its name.
    pub name: String,
    /// Its IP address.
    pub address: String,
}
