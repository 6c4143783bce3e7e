//! Resource usage of allocations and machines.

use std::collections::BTreeMap;

use orch_go_json::GoJson;

/// Resource usage of an allocation.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct AllocResourceUsage {
    /// All of its tasks together.
    pub resource_usage: ResourceUsage,
    /// By name of the task.
    pub tasks: BTreeMap<String, TaskResourceUsage>,
    /// Time of the measurement, in nanoseconds since the epoch.
    pub timestamp: i64,
}

/// Resource usage of a task.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskResourceUsage {
    /// All of its processes together.
    pub resource_usage: ResourceUsage,
    /// Time of the measurement, in nanoseconds since the epoch.
    pub timestamp: i64,
    /// By process ID, if the driver supports it.
    pub pids: BTreeMap<String, ResourceUsage>,
}

/// Memory and processor use.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct ResourceUsage {
    /// Memory.
    pub memory_stats: MemoryStats,
    /// Processor.
    pub cpu_stats: CpuStats,
    /// Disks and network.
    pub io_stats: IoStats,
    /// Always empty, because devices are not measured. Clients of Nomad expect the field.
    #[json(never_null)]
    pub device_stats: Vec<serde_json::Value>,
}

/// I/O since the start, in bytes; 0 if the host does not measure it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct IoStats {
    /// Read from disks.
    pub read_bytes: u64,
    /// Written to disks.
    pub write_bytes: u64,
    /// Received on the task's own network.
    pub network_received_bytes: u64,
    /// Sent on the task's own network.
    pub network_sent_bytes: u64,
}

/// Memory use in bytes; `measured` lists the valid fields.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct MemoryStats {
    /// Resident.
    #[json(rename = "RSS")]
    pub rss: u64,
    /// Page cache.
    pub cache: u64,
    /// Swapped out.
    pub swap: u64,
    /// Mapped files.
    pub mapped_file: u64,
    /// Memory that counts towards the limit.
    pub usage: u64,
    /// Maximum so far.
    pub max_usage: u64,
    /// Kernel memory.
    pub kernel_usage: u64,
    /// Maximum kernel memory so far.
    pub kernel_max_usage: u64,
    /// Number of OOM kills.
    #[json(rename = "OOMKills")]
    pub oom_kills: u64,
    /// The fields that were measured, such as `RSS`.
    pub measured: Vec<String>,
}

/// Processor use; `measured` lists the valid fields.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CpuStats {
    /// Percent of a core in the kernel.
    pub system_mode: f64,
    /// Percent of a core in user mode.
    pub user_mode: f64,
    /// MHz.
    pub total_ticks: f64,
    /// Number of throttled periods.
    pub throttled_periods: u64,
    /// Throttled time, in nanoseconds.
    pub throttled_time: u64,
    /// Percent of a core.
    pub percent: f64,
    /// The fields that were measured, such as `Percent`.
    pub measured: Vec<String>,
}

/// Resource usage of a machine.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostStats {
    /// Memory.
    pub memory: HostMemoryStats,
    /// By core.
    #[json(rename = "CPU")]
    pub cpu: Vec<HostCpuStats>,
    /// By mounted disk.
    pub disk_stats: Vec<HostDiskStats>,
    /// The disk that holds the allocation directories.
    pub alloc_dir_stats: HostDiskStats,
    /// Always empty, because devices are not measured. Clients of Nomad expect the field.
    pub device_stats: Vec<serde_json::Value>,
    /// Seconds since the machine started.
    pub uptime: u64,
    /// Time of the measurement, in nanoseconds since the epoch.
    pub timestamp: i64,
    /// MHz in use.
    #[json(rename = "CPUTicksConsumed")]
    pub cpu_ticks_consumed: f64,
}

/// Memory of a machine in bytes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostMemoryStats {
    /// Total memory.
    pub total: u64,
    /// Available without swapping.
    pub available: u64,
    /// In use.
    pub used: u64,
    /// Unused.
    pub free: u64,
}

/// Use of one core in percent.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostCpuStats {
    /// The core's name.
    #[json(rename = "CPU")]
    pub cpu: String,
    /// In user mode.
    pub user: f64,
    /// In the kernel.
    pub system: f64,
    /// Idle.
    pub idle: f64,
    /// Not idle.
    pub total_percent: f64,
    /// MHz.
    pub total_ticks: f64,
}

/// A mounted disk, in bytes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostDiskStats {
    /// The device.
    pub device: String,
    /// Where it is mounted.
    pub mountpoint: String,
    /// Size of the file system.
    pub size: u64,
    /// In use.
    pub used: u64,
    /// Available to unprivileged users.
    pub available: u64,
    /// Percent in use.
    pub used_percent: f64,
    /// Percent of inodes in use.
    pub inodes_used_percent: f64,
}

/// Metadata of a node, by source.
#[derive(Debug, Clone, PartialEq, GoJson)]
#[json(never_null)]
pub struct NodeMetadata {
    /// All metadata.
    pub meta: BTreeMap<String, String>,
    /// Metadata that was set at run time.
    pub dynamic: BTreeMap<String, Option<String>>,
    /// Metadata from the configuration.
    pub r#static: BTreeMap<String, String>,
}

/// Request to change the dynamic metadata of a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeMetadataRequest {
    /// ID of the node; empty for that of the query, or of the agent.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The keys to set; `null` removes a key, also one of the configuration. Other keys stay.
    pub meta: BTreeMap<String, Option<String>>,
}
