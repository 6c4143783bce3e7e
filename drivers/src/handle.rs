//! Results of driver calls: handles, exit statuses and resource usage.

use orch_model::Timestamp;
use serde::{Deserialize, Serialize};

use crate::spec::TaskId;

/// The record from which a driver finds a task again after a restart of the agent, which stores it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskHandle {
    pub id: TaskId,
    /// The name of the driver.
    pub driver: String,
    pub started_at: Timestamp,
    /// Data of the driver, opaque to the agent.
    pub state: Vec<u8>,
    /// Limits and features that the host could not provide, one sentence each. The task runs without them.
    #[serde(default)]
    pub warnings: Vec<String>,
}

/// How a task ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ExitStatus {
    /// The exit code, or 128 plus the signal's number as shells have it. `None` if it is unknown.
    pub code: Option<i32>,
    /// The signal that ended it.
    pub signal: Option<i32>,
    /// Whether the kernel killed the task for lack of memory.
    pub oom_killed: bool,
    /// Whether it was the node that lacked the memory, while the task was below its own limit.
    #[serde(default)]
    pub is_node_oom: bool,
    /// Further details, in a sentence; often empty.
    pub message: String,
}

impl ExitStatus {
    /// The message of a task that exceeded its memory limit. Users of Nomad know this text.
    pub const OOM_KILLED: &str = "OOM Killed";

    /// The same end, caused by a node without free memory.
    #[must_use]
    pub fn of_node_oom(self) -> Self {
        let message = format!("{}: the node ran out of memory; the task was below its own limit", Self::OOM_KILLED);
        Self { oom_killed: true, is_node_oom: true, message, ..self }
    }

    /// Whether the task exited with code 0.
    pub fn success(&self) -> bool {
        self.code == Some(0) && self.signal.is_none() && !self.oom_killed
    }
}

/// The present resource usage of a task. Values that the host does not measure are 0.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskStats {
    /// CPU time since the start, in nanoseconds.
    pub cpu_nanos: u64,
    /// The part of it in user mode.
    pub cpu_user_nanos: u64,
    /// The part of it in kernel mode.
    pub cpu_system_nanos: u64,
    /// Periods in which the task was throttled because it had used up its CPU quota.
    pub throttled_periods: u64,
    /// Nanoseconds for which it was throttled.
    pub throttled_nanos: u64,
    /// Anonymous memory in bytes.
    pub memory_rss: u64,
    /// Page cache in bytes.
    pub memory_cache: u64,
    /// Mapped files in bytes; part of the page cache.
    pub memory_mapped_file: u64,
    /// Swap in bytes.
    pub memory_swap: u64,
    /// Bytes that count towards the memory limit.
    pub memory_usage: u64,
    /// The highest `memory_usage` so far.
    pub memory_max_usage: u64,
    /// Kernel memory in bytes.
    pub memory_kernel_usage: u64,
    /// The highest `memory_kernel_usage` so far.
    pub memory_kernel_max_usage: u64,
    /// Bytes read from block devices.
    pub io_read_bytes: u64,
    /// Bytes written to block devices.
    pub io_write_bytes: u64,
    /// Bytes received by the task's own network namespace.
    pub network_received_bytes: u64,
    /// Bytes sent from it.
    pub network_sent_bytes: u64,
    /// Processes of the task that the kernel killed for lack of memory.
    pub oom_kills: u64,
    /// Bytes of output that are not in the log, because the disk was full or did not respond.
    pub log_bytes_dropped: u64,
    /// Running processes.
    pub processes: u32,
    /// Set if the driver itself serves the task's HTTP requests.
    pub requests: Option<RequestStats>,
}

/// The HTTP requests of a task since its start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RequestStats {
    /// Requests that may run at once now.
    pub limit: u16,
    /// Requests that the task has failed to answer completely.
    pub failed: u64,
    /// Requests whose callers have left.
    pub abandoned: u64,
    /// Requests that have waited too long for their turn.
    pub rejected: u64,
}
