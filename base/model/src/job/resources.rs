//! Resources that a task requests from its node.

use orch_go_json::GoJson;

use super::{Affinity, Constraint, NetworkResource};

/// Resources that a task requests.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Resources {
    /// CPU in MHz; default: 100, or 0 if `Cores` is set.
    #[json(rename = "CPU")]
    pub cpu: i64,
    /// Number of CPU cores that are reserved for the task.
    pub cores: i64,
    /// Memory in MiB.
    #[json(rename = "MemoryMB", default = 300)]
    pub memory_mb: i64,
    /// Memory limit in MiB if the node has memory to spare; 0 for `MemoryMB`, -1 for no limit.
    #[json(rename = "MemoryMaxMB")]
    pub memory_max_mb: i64,
    /// Has no effect. Use the `EphemeralDisk` of the group.
    #[json(rename = "DiskMB")]
    pub disk_mb: i64,
    /// Deprecated, has no effect.
    #[json(rename = "IOPS")]
    pub iops: i64,
    /// Deprecated. Use the `Networks` of the group.
    pub networks: Vec<NetworkResource>,
    /// Devices.
    pub devices: Vec<RequestedDevice>,
    /// NUMA affinity.
    #[json(rename = "NUMA")]
    pub numa: Option<Numa>,
    /// Size of the secrets directory in MiB, in addition to the memory.
    #[json(rename = "SecretsMB")]
    pub secrets_mb: i64,
}

/// A request for devices of one type.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct RequestedDevice {
    /// `type`, `vendor/type` or `vendor/type/model`.
    pub name: String,
    /// Number of devices.
    #[json(default = 1)]
    pub count: i64,
    /// Requirements for the devices.
    pub constraints: Vec<Constraint>,
    /// Preferences for the devices.
    pub affinities: Vec<Affinity>,
}

/// Whether the cores and devices of a task should belong to one NUMA node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct Numa {
    /// `none` (default), `prefer` or `require`.
    pub affinity: String,
    /// Names of requested devices that should belong to the same NUMA node.
    pub devices: Vec<String>,
}
