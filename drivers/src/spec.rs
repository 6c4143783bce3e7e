//! The input of a task's start.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use orch_model::driver::Permission;
use orch_model::job::DnsConfig;
use orch_model::{AllocId, MebiBytes, Mhz};
use serde::{Deserialize, Serialize};

/// One run of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId {
    pub alloc_id: AllocId,
    pub task: String,
    /// Counts the starts of the task from 0, so that late results of an earlier run are not mistaken for this run's.
    pub run: u32,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.alloc_id, self.task, self.run)
    }
}

/// Everything that a driver needs to start a task. Interpolation is done.
#[derive(Debug, Clone, Default)]
pub struct TaskSpec {
    pub id: TaskId,
    /// The job's namespace, for labels.
    pub namespace: String,
    /// The job's id, for labels.
    pub job_id: String,
    /// The job's name, for labels.
    pub job_name: String,
    /// The group's name, for labels.
    pub group: String,
    /// The driver's own `config` block of the job.
    pub config: BTreeMap<String, serde_json::Value>,
    /// The permissions with which servers have admitted the task. They hold unless the node's configuration denies them.
    pub admitted: BTreeSet<Permission>,
    /// The whole environment.
    pub env: BTreeMap<String, String>,
    /// The user to run as; `None` is the driver's default.
    pub user: Option<String>,
    /// User IDs that the node denies to this task. The agent has checked `user` against them as the host resolves it; a
    /// driver that resolves it otherwise must check again.
    pub denied_uids: Vec<u32>,
    pub limits: TaskLimits,
    pub dirs: TaskDirs,
    pub logs: LogSpec,
    /// Volumes. The task's own directories are not among them.
    pub mounts: Vec<TaskMount>,
    /// Device files of the host that the task may use. Drivers without file system isolation ignore them.
    pub devices: Vec<TaskDevice>,
    /// The ports of the task's group.
    pub ports: Vec<TaskPort>,
    /// The network of the task; `None` is the host's.
    pub network: Option<TaskNetwork>,
    /// Replaces the host's name servers.
    pub dns: Option<DnsConfig>,
    /// How the task wants to be stopped, for an engine that stops it without the agent.
    pub stop: StopSpec,
    /// Takes messages about slow preparations.
    pub progress: Progress,
}

/// A volume: a file or directory of the host at a path of the task's own file system.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskMount {
    /// The path on the host: absolute and existing.
    pub host_path: PathBuf,
    /// The absolute path inside the task. Drivers without [`Capabilities::mounts`](crate::Capabilities::mounts) cannot
    /// provide it.
    pub task_path: PathBuf,
    pub read_only: bool,
    pub propagation: Propagation,
    /// Whether an empty directory first gets what the task's image has at `task_path`. Only for containers.
    pub copies_image: bool,
    /// The part of the volume to mount; empty for all. Only for containers.
    #[serde(default)]
    pub sub_path: PathBuf,
}

/// A device file of the host that a task may use.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TaskDevice {
    /// The path on the host, without symbolic links.
    pub host_path: PathBuf,
    /// The path inside the task, below `/dev`.
    pub task_path: PathBuf,
}

/// Whether mounts that are made below a volume later appear on the other side.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Propagation {
    /// In neither direction.
    #[default]
    Private,
    /// The task sees later mounts of the host.
    HostToTask,
    /// In both directions.
    Bidirectional,
}

/// A port of a task's group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskPort {
    /// The port's label in the job.
    pub label: String,
    /// The host address to listen at: the one that it is allocated on, or `0.0.0.0`.
    pub host_ip: IpAddr,
    /// The port on the host.
    pub host: u16,
    /// The port inside the task's own network namespace; the same as `host` unless the job sets `to`.
    pub inside: u16,
    #[serde(default)]
    pub forwarding: Forwarding,
}

/// What a driver that forwards a port itself passes on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forwarding {
    pub protocol: orch_model::job::PortProtocol,
    /// Whether the port is also open at every IPv6 address.
    pub is_on_ipv6: bool,
}

/// A network that the tasks of an allocation share, separate from the host's network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskNetwork {
    /// The file of the network namespace.
    pub namespace: PathBuf,
    /// The allocation's address; `None` if the network leads nowhere.
    pub address: Option<IpAddr>,
    /// The address of the host in the same network.
    pub gateway: Option<IpAddr>,
    /// The hostname that the tasks see.
    pub hostname: Option<String>,
    /// The name by which peers in the mesh reach the allocation.
    pub full_name: Option<String>,
    /// The names of the group's tasks that are valid as host names. They stand for the allocation's address.
    pub task_names: Vec<String>,
}

impl TaskNetwork {
    /// The names of its line in `/etc/hosts`. `hostname -f` prints the first, which a host name with a dot already is.
    pub fn own_names(&self, hostname: &str) -> String {
        match &self.full_name {
            Some(full_name) if hostname.contains('.') && self.hostname.is_some() => format!("{hostname} {full_name}"),
            Some(full_name) => format!("{full_name} {hostname}"),
            None => hostname.to_owned(),
        }
    }

    /// The address that the tasks' own host name stands for.
    pub fn own_address(&self) -> IpAddr {
        self.address.unwrap_or(IpAddr::from([127, 0, 0, 1]))
    }
}

/// Passes messages about slow preparations of a task to the agent, for example an image download.
#[derive(Clone, Default)]
pub struct Progress(Option<std::sync::Arc<dyn Fn(String) + Send + Sync>>);

impl Progress {
    /// `listener` gets each message, which becomes a `Driver` event of the task. It must not block.
    pub fn new(listener: impl Fn(String) + Send + Sync + 'static) -> Self {
        Self(Some(std::sync::Arc::new(listener)))
    }

    /// Sends a short sentence.
    pub fn report(&self, text: impl Into<String>) {
        if let Some(listener) = &self.0 {
            listener(text.into());
        }
    }
}

impl fmt::Debug for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() { "Progress(connected)" } else { "Progress(discarded)" })
    }
}

/// The resource limits of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskLimits {
    /// CPU share.
    pub cpu: Mhz,
    /// The CPU of the whole node, to which the share relates.
    pub node_cpu: Mhz,
    /// Reserved memory. It is also the limit unless `memory_max` is set.
    pub memory: MebiBytes,
    /// The memory limit of a task that may use more than its reservation.
    pub memory_max: Option<MebiBytes>,
    /// The cores that are reserved for the task, which then runs on no other; empty if there are none.
    #[serde(default)]
    pub cpuset_cores: Vec<u16>,
}

impl TaskLimits {
    /// The default `oom_score_adj`: when the node's memory runs out, tasks above their reservation die first.
    pub fn oom_score(&self) -> i32 {
        if self.memory_max.is_none_or(|highest| highest <= self.memory) {
            return 0;
        }
        orch_host::oom::score_above(self.memory.0.saturating_mul(1 << 20), orch_host::oom::machine_memory())
    }
}

/// The directories of a task on the host.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskDirs {
    /// The task's own directory.
    pub task: PathBuf,
    /// `local` in it, for the task's files.
    pub local: PathBuf,
    /// `secrets` in it, which only the task's user can read.
    pub secrets: PathBuf,
    /// `alloc`, shared by all tasks of the allocation.
    pub shared: PathBuf,
}

/// Destination and rotation of a task's output.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogSpec {
    /// The directory of the log files `<task>.<stdout|stderr>.<N>`.
    pub dir: PathBuf,
    /// Files kept per stream; at least 1.
    pub max_files: u32,
    /// Size of a file in bytes at which it is rotated; at least 1 MiB.
    pub max_file_bytes: u64,
    /// Discards the output.
    pub disabled: bool,
}

/// The `kill_signal` and `kill_timeout` of a task.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopSpec {
    /// `None` is the driver's default.
    pub signal: Option<String>,
    pub timeout: Option<std::time::Duration>,
}
