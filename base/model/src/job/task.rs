//! Tasks.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use serde_json::Value;

use super::{
    Affinity, Constraint, Consul, Dependency, LifecycleKind, Resources, RestartPolicy, ScalingPolicy, Service,
    TaskArtifact, Template, VolumeMount,
};
use crate::time::Nanos;

/// A task: a program that a driver runs.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Task {
    /// Name of the task, unique in the group.
    pub name: String,
    /// Driver that runs the task.
    pub driver: String,
    /// User that the task runs as; default: depends on the driver.
    pub user: String,
    /// Configuration of the driver. Its schema depends on the driver.
    pub config: BTreeMap<String, Value>,
    /// Environment variables. Values may contain variables such as `${NOMAD_PORT_http}`.
    pub env: BTreeMap<String, String>,
    /// Services of the task.
    pub services: Vec<Service>,
    /// Access to Vault.
    pub vault: Option<Vault>,
    /// Secrets that are read before the task starts.
    pub secrets: Vec<Secret>,
    /// Consul settings.
    pub consul: Option<Consul>,
    /// Files that are rendered from templates.
    pub templates: Vec<Template>,
    /// Requirements for the node.
    pub constraints: Vec<Constraint>,
    /// Preferences for the node.
    pub affinities: Vec<Affinity>,
    /// Resources that the task requests.
    pub resources: Option<Resources>,
    /// How the task is restarted when it fails; default: as the group.
    pub restart_policy: Option<RestartPolicy>,
    /// Where to write the payload of a dispatch.
    pub dispatch_payload: Option<DispatchPayloadConfig>,
    /// Runs the task before or after the main tasks. Absent from main tasks.
    pub lifecycle: Option<TaskLifecycleConfig>,
    /// Metadata of the task.
    pub meta: BTreeMap<String, String>,
    /// Time between the kill signal and the forced kill.
    #[json(default = Nanos::from_secs(5))]
    pub kill_timeout: Nanos,
    /// Rotation of the task's logs.
    pub log_config: Option<LogConfig>,
    /// Files that are downloaded before the task starts.
    pub artifacts: Vec<TaskArtifact>,
    /// Whether the other tasks of the group stop when this one ends.
    pub leader: bool,
    /// Delay between deregistering the services and stopping the task.
    pub shutdown_delay: Nanos,
    /// Mounted volumes.
    pub volume_mounts: Vec<VolumeMount>,
    /// Bounds for automatic scaling of the resources.
    pub scaling_policies: Vec<ScalingPolicy>,
    /// Signal that asks the task to stop; default: depends on the driver.
    pub kill_signal: String,
    /// Role in the Consul service mesh.
    pub kind: String,
    /// Registers the task as a CSI plugin.
    #[json(rename = "CSIPluginConfig")]
    pub csi_plugin_config: Option<TaskCsiPluginConfig>,
    /// Default workload identity.
    pub identity: Option<WorkloadIdentity>,
    /// Additional workload identities.
    pub identities: Vec<WorkloadIdentity>,
    /// Predefined commands that users can run in the task.
    pub actions: Vec<Action>,
    /// Times at which the task runs.
    pub schedule: Option<TaskSchedule>,
    /// Other tasks of the group that the task waits for.
    #[json(omit_empty)]
    pub depends_on: Vec<Dependency>,
}

/// Rotation of the logs of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct LogConfig {
    /// Number of files per stream (`stdout` and `stderr`).
    #[json(default = 10)]
    pub max_files: i64,
    /// Size of a file in MiB.
    #[json(rename = "MaxFileSizeMB", default = 10)]
    pub max_file_size_mb: i64,
    /// Whether to discard the output.
    pub disabled: bool,
}

/// Where to write the payload of a dispatch.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DispatchPayloadConfig {
    /// Path of the file, relative to `local/`.
    pub file: String,
}

/// When a task runs, relative to the main tasks of the group.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskLifecycleConfig {
    /// `prestart`, `poststart` or `poststop`.
    pub hook: String,
    /// Whether the task keeps running beside the main tasks.
    pub sidecar: bool,
}

/// Access of a task to Vault.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Vault {
    /// Vault role.
    pub role: String,
    /// Vault namespace.
    pub namespace: String,
    /// Name of the Vault cluster.
    pub cluster: String,
    /// Whether to set the environment variable `VAULT_TOKEN`.
    #[json(default = true)]
    pub env: bool,
    /// Whether to keep the token out of the secrets directory.
    pub disable_file: bool,
    /// What to do when the token changes: `restart` (default), `signal` or `noop`.
    pub change_mode: String,
    /// Signal for change mode `signal`; default: `SIGHUP`.
    pub change_signal: String,
    /// Whether to let the token expire instead of renewing it.
    pub allow_token_expiration: bool,
}

/// A secret that is read before a task starts.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Secret {
    /// Name of the secret, for use as `${secret.<name>.<key>}`.
    pub name: String,
    /// `nomad`, `vault` or the name of a plugin.
    pub provider: String,
    /// Path of the secret.
    pub path: String,
    /// Settings of a built-in provider.
    pub config: BTreeMap<String, Value>,
    /// Environment variables of a plugin.
    pub env: BTreeMap<String, String>,
}

/// Registers a task as a CSI plugin.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskCsiPluginConfig {
    /// ID of the plugin.
    #[json(rename = "ID")]
    pub id: String,
    /// `node`, `controller` or `monolith`.
    pub r#type: String,
    /// Directory of the plugin's socket, inside the task.
    pub mount_dir: String,
    /// Directory in which volumes are staged, inside the task.
    pub stage_publish_base_dir: String,
    /// Time within which the plugin must become healthy.
    #[json(default = Nanos::from_secs(30))]
    pub health_timeout: Nanos,
    /// Whether a detach by the plugin's controller cuts off a node that still writes. Unset counts as `false`.
    #[json(omit_empty)]
    pub fences: Option<bool>,
}

/// A workload identity: a signed token with which a task or service authenticates itself.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct WorkloadIdentity {
    /// Name of the identity; default: `default`.
    pub name: String,
    /// Audiences of the token.
    pub audience: Vec<String>,
    /// What to do when the token is renewed: `noop` (default), `restart` or `signal`.
    pub change_mode: String,
    /// Signal for change mode `signal`.
    pub change_signal: String,
    /// Whether to set the environment variable `NOMAD_TOKEN` or `NOMAD_TOKEN_<name>`.
    pub env: bool,
    /// Whether to write the token to a file in the secrets directory.
    pub file: bool,
    /// Path of the file.
    pub filepath: String,
    /// Service that the identity belongs to. Set by the servers.
    pub service_name: String,
    /// Lifetime of the token; 0 for no expiry.
    #[json(rename = "TTL")]
    pub ttl: Nanos,
    /// Names of additional claims.
    pub extra_claims: Vec<String>,
}

/// A predefined command that users can run in a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Action {
    /// Name of the action, unique in the task.
    pub name: String,
    /// Command.
    pub command: String,
    /// Arguments of the command.
    pub args: Vec<String>,
}

/// Times at which a task runs.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskSchedule {
    /// Daily time window.
    pub cron: Option<TaskScheduleCron>,
}

/// A daily time window in which a task runs.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskScheduleCron {
    /// Start of the window, as a cron expression of 6 fields.
    pub start: String,
    /// End of the window: minute and hour.
    pub end: String,
    /// Time zone, as an IANA name; default: `Local`.
    pub timezone: String,
}

impl Task {
    /// Whether the task has no lifecycle hook.
    pub fn is_main(&self) -> bool {
        self.lifecycle.is_none()
    }

    /// When the task runs; `None` if its hook is unknown.
    pub fn lifecycle_kind(&self) -> Option<LifecycleKind> {
        let Some(lifecycle) = &self.lifecycle else { return Some(LifecycleKind::Main) };
        let sidecar = lifecycle.sidecar;
        match lifecycle.hook.as_str() {
            "prestart" => Some(LifecycleKind::Prestart { sidecar }),
            "poststart" => Some(LifecycleKind::Poststart { sidecar }),
            "poststop" => Some(LifecycleKind::Poststop),
            _ => None,
        }
    }
}

impl Vault {
    /// The identity with which the task logs in.
    pub fn identity_name(&self) -> String {
        let cluster = if self.cluster.is_empty() { "default" } else { &self.cluster };
        format!("vault_{cluster}")
    }
}
