//! Task groups.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use serde_json::Value;
use uuid::Uuid;

use super::{
    Affinity, CanaryAnalysis, Constraint, Dependency, MigrateStrategy, NetworkResource, Reconcile, ReschedulePolicy,
    RestartPolicy, Service, Spread, Task, UpdateStrategy, VolumeRequest,
};
use crate::ids::{JobKey, StateIndex};
use crate::time::Nanos;

/// A group of tasks that run together on one node. Each instance of the group is an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskGroup {
    /// Name of the group, unique in the job.
    pub name: String,
    /// Number of instances.
    #[json(default = 1)]
    pub count: i64,
    /// How updates replace the allocations.
    pub update: Option<UpdateStrategy>,
    /// How allocations are moved off a draining node.
    pub migrate: Option<MigrateStrategy>,
    /// Requirements for the node.
    pub constraints: Vec<Constraint>,
    /// Bounds for automatic scaling of the count.
    pub scaling: Option<ScalingPolicy>,
    /// How failed tasks are restarted on their node.
    pub restart_policy: Option<RestartPolicy>,
    /// What happens to an allocation while its node is disconnected.
    pub disconnect: Option<DisconnectStrategy>,
    /// Tasks, at least one.
    pub tasks: Vec<Task>,
    /// Disk space that the tasks share.
    pub ephemeral_disk: Option<EphemeralDisk>,
    /// Metadata, available to all tasks of the group.
    pub meta: BTreeMap<String, String>,
    /// How failed allocations are replaced on other nodes.
    pub reschedule_policy: Option<ReschedulePolicy>,
    /// Preferences for the node.
    pub affinities: Vec<Affinity>,
    /// Distribution of the allocations over the values of node attributes.
    pub spreads: Vec<Spread>,
    /// Network of the group. At most one is allowed.
    pub networks: Vec<NetworkResource>,
    /// Consul settings.
    pub consul: Option<Consul>,
    /// Services of the group.
    pub services: Vec<Service>,
    /// Volumes that the tasks can mount, by name.
    pub volumes: BTreeMap<String, VolumeRequest>,
    /// Delay between deregistering the services and stopping the tasks.
    pub shutdown_delay: Option<Nanos>,
    /// Maximum run time of an allocation. Only for `batch` and `sysbatch` jobs.
    pub max_run_duration: Option<Nanos>,
    /// Has no effect. Use `Disconnect`.
    pub stop_after_client_disconnect: Option<Nanos>,
    /// Has no effect. Use `Disconnect`.
    pub max_client_disconnect: Option<Nanos>,
    /// Has no effect. Use `Disconnect`.
    pub prevent_reschedule_on_lost: bool,
    /// Groups and jobs that a new version of the group waits for.
    #[json(omit_empty)]
    pub depends_on: Vec<Dependency>,
}

/// What happens to an allocation while its node is disconnected.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DisconnectStrategy {
    /// How long the allocation has status `unknown` before it is `lost`. With 0 it is lost at once.
    pub lost_after: Nanos,
    /// Time after which the disconnected client stops the allocation.
    pub stop_on_client_after: Option<Nanos>,
    /// Whether to run a replacement in the meantime; default: true.
    pub replace: Option<bool>,
    /// Which allocation to keep when the node reconnects: `best_score` (default), `longest_running`,
    /// `keep_original` or `keep_replacement`.
    pub reconcile: String,
}

/// Disk space that the tasks of an allocation share.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct EphemeralDisk {
    /// Whether to place a replacement on the same node if possible, and to move the data to it.
    pub sticky: bool,
    /// Size in MiB.
    #[json(rename = "SizeMB", default = 300)]
    pub size_mb: i64,
    /// Whether to copy the data if the replacement is on another node.
    pub migrate: bool,
}

/// Bounds for automatic scaling, of the count of a group or of the resources of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ScalingPolicy {
    /// ID of the policy. Set by the servers.
    #[json(rename = "ID")]
    pub id: String,
    /// `horizontal` for a group, `vertical_cpu` or `vertical_mem` for a task.
    pub r#type: String,
    /// Namespace, job, group and task that the policy scales. Set by the servers.
    pub target: BTreeMap<String, String>,
    /// Settings for the autoscaler.
    pub policy: BTreeMap<String, Value>,
    /// Lower bound; default: the count of the group.
    pub min: Option<i64>,
    /// Upper bound. Required for groups.
    pub max: Option<i64>,
    /// Whether the policy is active.
    #[json(default = true)]
    pub enabled: bool,
    /// Whether a registration keeps the group's present count. Job files without `count` set it.
    #[json(omit_empty)]
    pub keep_count: bool,
    /// Index of its creation.
    pub create_index: StateIndex,
    /// Index of its last change.
    pub modify_index: StateIndex,
}

/// Consul cluster, partition and namespace of a group or task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Consul {
    /// Consul namespace.
    pub namespace: String,
    /// Name of the Consul cluster.
    pub cluster: String,
    /// Consul partition.
    pub partition: String,
}

impl ScalingPolicy {
    /// The ID of a group's policy, which is the same in every version of the job.
    pub fn id_of(job: &JobKey, group: &str) -> String {
        let name = format!("{}\n{}\n{group}", job.namespace, job.job_id);
        Uuid::new_v5(&Uuid::NAMESPACE_OID, name.as_bytes()).to_string()
    }

    /// The ID of this policy if it belongs to a task.
    pub fn id_in_task(&self, job: &JobKey, group: &str, task: &str) -> String {
        Self::id_of(job, &format!("{group}\n{task}\n{}", self.r#type))
    }

    /// Whether the policy has checks for an autoscaler to follow. Otherwise it only bounds the count.
    pub fn is_automatic(&self) -> bool {
        self.enabled && self.has_checks()
    }

    /// Whether the policy is automatic, or paused with `enabled = false`.
    pub fn has_checks(&self) -> bool {
        self.policy.contains_key("check")
    }
}

impl TaskGroup {
    /// Whether an autoscaler, built in or separate, sets its count.
    pub fn is_autoscaled(&self) -> bool {
        self.scaling.as_ref().is_some_and(ScalingPolicy::is_automatic)
    }

    /// Whether an autoscaler may take its count to 0, so that a new version may first run long after its submission.
    pub fn may_sleep(&self) -> bool {
        self.scaling.as_ref().is_some_and(|scaling| scaling.is_automatic() && scaling.min == Some(0))
    }

    pub fn canary_analysis(&self) -> Option<&CanaryAnalysis> {
        self.update.as_ref()?.analysis.as_ref()
    }

    pub fn task(&self, name: &str) -> Option<&Task> {
        self.tasks.iter().find(|task| task.name == name)
    }
}

impl DisconnectStrategy {
    /// The allocation to keep when the node reconnects; `None` if the value is unknown.
    pub fn reconcile(&self) -> Option<Reconcile> {
        Reconcile::parse(&self.reconcile)
    }
}
