//! Allocations in the API: with their job, their resources by task, and events as text.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_go_json::GoJson;
use orch_model::Nanos;
use orch_model::allocation::{ClientStatus, DesiredStatus, TaskRunState};
use orch_model::job::{DnsConfig, Job, NetworkResource, Resources, TaskLifecycleConfig};

use crate::json::Time;

/// An allocation in full.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(omit_empty)]
pub struct Allocation {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The job's namespace.
    pub namespace: String,
    /// ID of the evaluation that placed it.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// `<job>.<group>[<index>]`.
    pub name: String,
    /// ID of its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The name of the node.
    pub node_name: String,
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The version of the job that it runs.
    pub job: Option<Arc<Job>>,
    /// The group that it runs.
    pub task_group: String,
    /// Resources that it holds on its node.
    pub allocated_resources: Option<AllocatedResources>,
    /// The sum of the next two. All three are an older form of `AllocatedResources`.
    pub resources: Option<Resources>,
    /// Disk and network of the group.
    pub shared_resources: Option<Resources>,
    /// CPU and memory, by name of the task.
    pub task_resources: BTreeMap<String, Resources>,
    /// Scheduling metrics: evaluated nodes, scores, reasons.
    pub metrics: Option<AllocMetric>,
    /// Status that the servers want: `run` or `stop`.
    #[json(keep_empty)]
    pub desired_status: DesiredStatus,
    /// Reason for the desired status.
    pub desired_description: String,
    /// The same in plain words.
    #[json(omit_empty)]
    pub stop_text: String,
    /// Requested transitions.
    pub desired_transition: DesiredTransition,
    /// Status on its node.
    #[json(keep_empty)]
    pub client_status: ClientStatus,
    /// Description of the status.
    pub client_description: String,
    /// By name of the task.
    pub task_states: BTreeMap<String, TaskState>,
    /// The allocation that it replaces.
    pub previous_allocation: String,
    /// The allocation that replaced it.
    pub next_allocation: String,
    /// Allocations that it preempted.
    pub preempted_allocations: Vec<String>,
    /// The allocation that preempted it.
    pub preempted_by_allocation: String,
    /// The deployment that it is part of.
    #[json(rename = "DeploymentID")]
    pub deployment_id: String,
    /// Health and canary status within its deployment.
    pub deployment_status: Option<AllocDeploymentStatus>,
    /// Earlier allocations that this one replaces by rescheduling.
    pub reschedule_tracker: Option<RescheduleTracker>,
    /// The address it has on its network.
    pub network_status: Option<AllocNetworkStatus>,
    /// ID of a delayed evaluation that will reschedule it.
    #[json(rename = "FollowupEvalID")]
    pub followup_eval_id: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Index of the last change by the servers, as opposed to the client.
    pub alloc_modify_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
}

/// A port that an allocation holds.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(omit_empty)]
pub struct AllocatedPortMapping {
    /// The port's label.
    pub label: String,
    /// Port on the host.
    pub value: u64,
    /// Port inside the allocation's network.
    pub to: u64,
    /// The address of the host.
    #[json(rename = "HostIP")]
    pub host_ip: String,
    /// Whether other allocations may use the same port.
    pub ignore_collision: bool,
}

/// An allocation in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocListStub {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// ID of the evaluation that placed it.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// `<job>.<group>[<index>]`.
    pub name: String,
    /// The job's namespace.
    pub namespace: String,
    /// ID of its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The name of the node.
    pub node_name: String,
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The job's type.
    pub job_type: String,
    /// The version of the job that it runs.
    pub job_version: u64,
    /// The group that it runs.
    pub task_group: String,
    /// Resources that it holds on its node, if requested.
    #[json(omit_empty)]
    pub allocated_resources: Option<AllocatedResources>,
    /// Status that the servers want: `run` or `stop`.
    pub desired_status: DesiredStatus,
    /// Reason for the desired status.
    pub desired_description: String,
    /// The same in plain words.
    #[json(omit_empty)]
    pub stop_text: String,
    /// Status on its node.
    pub client_status: ClientStatus,
    /// Description of the status.
    pub client_description: String,
    /// When its client ends it because of `max_run_duration`. Absent without that, and before it has started.
    #[json(omit_empty)]
    pub max_run_deadline: Option<Time>,
    /// Requested transitions.
    pub desired_transition: DesiredTransition,
    /// By name of the task.
    pub task_states: BTreeMap<String, TaskState>,
    /// Health and canary status within its deployment.
    pub deployment_status: Option<AllocDeploymentStatus>,
    /// ID of a delayed evaluation that will reschedule it.
    #[json(rename = "FollowupEvalID")]
    pub followup_eval_id: String,
    /// The allocation that replaced it.
    pub next_allocation: String,
    /// Earlier allocations that this one replaces by rescheduling.
    pub reschedule_tracker: Option<RescheduleTracker>,
    /// Allocations that it preempted.
    pub preempted_allocations: Vec<String>,
    /// The allocation that preempted it.
    pub preempted_by_allocation: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
}

/// Requested transitions of an allocation; `null` if not requested.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DesiredTransition {
    /// Stop it and run a replacement elsewhere.
    pub migrate: Option<bool>,
    /// Replace it if it failed.
    pub reschedule: Option<bool>,
    /// Replace it regardless of its reschedule policy.
    pub force_reschedule: Option<bool>,
    /// Skip its shutdown delay.
    pub no_shutdown_delay: Option<bool>,
    /// Do not replace it.
    pub migrate_disable_placement: Option<bool>,
}

/// Health and canary status of an allocation within its deployment.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocDeploymentStatus {
    /// Whether it is healthy; `null` while unknown.
    pub healthy: Option<bool>,
    /// Time of this status.
    pub timestamp: Time,
    /// Whether it is a canary.
    pub canary: bool,
    /// Index of the last change.
    pub modify_index: u64,
}

/// The address of an allocation on its own network.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocNetworkStatus {
    /// The interface.
    pub interface_name: String,
    /// The IPv4 address.
    pub address: String,
    /// The IPv6 address.
    #[json(rename = "AddressIPv6")]
    pub address_ipv6: String,
    /// The job's own settings for name servers.
    #[json(rename = "DNS")]
    pub dns: Option<DnsConfig>,
}

/// History of rescheduling.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RescheduleTracker {
    /// The attempts, oldest first.
    pub events: Vec<RescheduleEvent>,
    /// `ok` if it was replaced, `pending` if it will be; otherwise empty.
    pub last_reschedule: String,
}

/// One rescheduling.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RescheduleEvent {
    /// Time of the replacement, in nanoseconds since the epoch.
    pub reschedule_time: i64,
    /// ID of the replaced allocation.
    #[json(rename = "PrevAllocID")]
    pub prev_alloc_id: String,
    /// ID of its node.
    #[json(rename = "PrevNodeID")]
    pub prev_node_id: String,
    /// Delay before the replacement.
    pub delay: Nanos,
}

/// Resources that an allocation holds.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocatedResources {
    /// By name of the task.
    pub tasks: BTreeMap<String, AllocatedTaskResources>,
    /// Lifecycle hooks by task.
    pub task_lifecycles: BTreeMap<String, Option<TaskLifecycleConfig>>,
    /// Resources that its tasks share.
    pub shared: AllocatedSharedResources,
}

/// Resources of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocatedTaskResources {
    /// Processor.
    pub cpu: AllocatedCpuResources,
    /// Memory.
    pub memory: AllocatedMemoryResources,
    /// Always empty: ports belong to the group.
    pub networks: Vec<NetworkResource>,
    /// Devices.
    pub devices: Vec<AllocatedDeviceResource>,
}

/// CPU of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocatedCpuResources {
    /// MHz.
    pub cpu_shares: i64,
    /// IDs of reserved cores.
    pub reserved_cores: Vec<u16>,
}

/// Memory of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocatedMemoryResources {
    /// Reserved MiB.
    #[json(rename = "MemoryMB")]
    pub memory_mb: i64,
    /// Limit in MiB if the node has memory to spare; 0 for the reserved amount.
    #[json(rename = "MemoryMaxMB")]
    pub memory_max_mb: i64,
}

/// Devices of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocatedDeviceResource {
    /// Vendor.
    pub vendor: String,
    /// Type.
    pub r#type: String,
    /// Model.
    pub name: String,
    /// IDs of the devices.
    #[json(rename = "DeviceIDs")]
    pub device_ids: Vec<String>,
}

/// Resources that the tasks of an allocation share.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocatedSharedResources {
    /// The group's networks with the assigned addresses and ports.
    pub networks: Vec<NetworkResource>,
    /// Disk in MiB.
    #[json(rename = "DiskMB")]
    pub disk_mb: u64,
    /// The ports.
    pub ports: Vec<AllocatedPortMapping>,
}

/// Metrics of placing an allocation, or of the failure to place it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocMetric {
    /// Number of evaluated nodes.
    pub nodes_evaluated: u64,
    /// Nodes filtered by constraints.
    pub nodes_filtered: u64,
    /// Nodes in the job's pool.
    pub nodes_in_pool: u64,
    /// The job's pool.
    pub node_pool: String,
    /// Ready nodes per datacenter.
    pub nodes_available: BTreeMap<String, u64>,
    /// Filtered nodes by class.
    pub class_filtered: BTreeMap<String, u64>,
    /// Filtered nodes by constraint.
    pub constraint_filtered: BTreeMap<String, u64>,
    /// Nodes without enough free resources.
    pub nodes_exhausted: u64,
    /// Nodes without enough free resources, by class.
    pub class_exhausted: BTreeMap<String, u64>,
    /// Nodes without enough free resources, by the exhausted resource.
    pub dimension_exhausted: BTreeMap<String, u64>,
    /// By task, what it asks for of the exhausted resources.
    pub resources_exhausted: BTreeMap<String, Resources>,
    /// Quotas that ran out.
    pub quota_exhausted: Vec<String>,
    /// Older form of `score_meta_data`; always empty.
    pub scores: BTreeMap<String, f64>,
    /// The best nodes.
    pub score_meta_data: Vec<NodeScoreMeta>,
    /// Duration of the placement.
    pub allocation_time: Nanos,
    /// Number of further instances that failed for the same reasons.
    pub coalesced_failures: u64,
}

/// Scores of a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeScoreMeta {
    /// The node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// By scorer.
    pub scores: BTreeMap<String, f64>,
    /// Normalised score: the mean of all scorers.
    pub norm_score: f64,
}

/// State of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskState {
    /// `pending`, `running` or `dead`.
    pub state: TaskRunState,
    /// Whether it failed.
    pub failed: bool,
    /// Number of restarts.
    pub restarts: u64,
    /// Time of the last restart.
    pub last_restart: Time,
    /// Time of the last start.
    pub started_at: Time,
    /// Time at which it ended for good.
    pub finished_at: Time,
    /// Recent events, oldest first.
    pub events: Vec<TaskEvent>,
    /// `scheduled_pause` if its schedule pauses it, `force_pause` or `force_run` if a user has overridden that.
    pub paused: String,
    /// Present while it holds off restarts and updates.
    #[json(omit_empty)]
    pub hold: Option<TaskHold>,
}

/// A task's request not to be restarted or updated for now.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskHold {
    /// Why, for operators.
    pub reason: String,
    /// The latest end.
    pub until: Time,
}

/// Request to hold off restarts and updates.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocHoldRequest {
    /// The task; empty for all running ones. Ignored on the socket of a task.
    pub task: String,
    /// Why: one line of at most 256 bytes.
    pub reason: String,
    /// Time until the hold ends by itself, such as `2h`; at most `24h`.
    pub duration: String,
}

/// An event of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskEvent {
    /// Type of the event, such as `Started` or `Terminated`.
    pub r#type: String,
    /// Time in nanoseconds since the epoch.
    pub time: i64,
    /// Message of the event.
    pub message: String,
    /// The event as a sentence.
    pub display_message: String,
    /// Details by name.
    #[json(never_null)]
    pub details: BTreeMap<String, String>,
    /// Whether the event means that the task failed.
    pub fails_task: bool,
    /// Reason for restarting the task, or for not doing so.
    pub restart_reason: String,
    /// Error while preparing the task.
    pub setup_error: String,
    /// Error of the driver.
    pub driver_error: String,
    /// The exit code.
    pub exit_code: i64,
    /// The signal that ended it.
    pub signal: i64,
    /// Time between the kill signal and SIGKILL.
    pub kill_timeout: Nanos,
    /// Error while killing the task.
    pub kill_error: String,
    /// Why it was killed.
    pub kill_reason: String,
    /// Delay before the restart, in nanoseconds.
    pub start_delay: i64,
    /// Error while downloading artifacts.
    pub download_error: String,
    /// Validation error.
    pub validation_error: String,
    /// Disk limit in bytes.
    pub disk_limit: i64,
    /// The task of the group that failed.
    pub failed_sibling: String,
    /// Error while fetching secrets.
    pub vault_error: String,
    /// Reason for the signal.
    pub task_signal_reason: String,
    /// Signal that was sent.
    pub task_signal: String,
    /// Message of the driver.
    pub driver_message: String,
    /// Source of the event.
    pub generic_source: String,
}

/// Result of stopping an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocStopResponse {
    /// The evaluation that was created.
    #[json(rename = "EvalID")]
    pub eval_id: String,
    /// The index of the write.
    pub index: u64,
}

/// Request to restart tasks of an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocRestartRequest {
    /// Name of the task; empty for all running tasks.
    pub task_name: String,
    /// Whether to also restart tasks that have ended.
    pub all_tasks: bool,
}

/// Request to override the schedule of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocPauseRequest {
    /// Name of the task.
    pub task: String,
    /// `pause`, `run`, or `scheduled` to follow the schedule again.
    pub schedule_state: String,
}

/// How the schedule of a task applies.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocPauseResponse {
    /// `scheduled_pause` if its schedule pauses it, `force_pause` or `force_run` if a user has overridden that; empty
    /// while its schedule lets it run.
    pub schedule_state: String,
}

/// Request to send a signal to tasks of an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocSignalRequest {
    /// Name of the task; empty for all running tasks.
    pub task: String,
    /// The signal's name, such as `SIGHUP`.
    pub signal: String,
}

/// Result of an action on a client. Nothing was written, so the index is 0.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ActionResponse {
    /// Always 0.
    pub index: u64,
}
