//! Host volumes, and requests and responses about them.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::job::Constraint;
use orch_model::volume::{VolumeCapability, VolumeClaim};

use crate::allocation::AllocListStub;
use crate::volume_trash::TrashEntry;
use crate::why::Reason;

/// A host volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolume {
    /// Its namespace.
    pub namespace: String,
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The name by which jobs ask for it.
    pub name: String,
    /// Plugin that creates the directory.
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    /// The pool of its node.
    pub node_pool: String,
    /// Its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// Constraints on its node.
    #[json(omit_empty)]
    pub constraints: Vec<Constraint>,
    /// Requested minimum size, in bytes.
    pub requested_capacity_min_bytes: u64,
    /// Requested maximum size, in bytes.
    pub requested_capacity_max_bytes: u64,
    /// Size in bytes; 0 if it is not limited.
    pub capacity_bytes: u64,
    /// Supported access and attachment modes.
    pub requested_capabilities: Vec<HostVolumeCapability>,
    /// Parameters for the plugin.
    #[json(omit_empty)]
    pub parameters: BTreeMap<String, String>,
    /// The directory on the node.
    pub host_path: String,
    /// `pending`, `ready` or `unavailable`.
    pub state: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
    /// The allocations that use it.
    #[json(omit_empty)]
    pub allocations: Vec<AllocListStub>,
    /// Whether a drain of its node moves it to another.
    #[json(omit_empty)]
    pub migrate: bool,
    /// Its move to another node, while that is in progress.
    #[json(omit_empty)]
    pub moving: Option<HostVolumeMove>,
    /// Why its last move did not take place.
    #[json(omit_empty)]
    pub move_failure: String,
    /// Why tasks cannot use it now, what its move waits for, and where nodes keep old copies. Only when it is read alone.
    #[json(omit_empty)]
    pub notices: Vec<Reason>,
}

/// A move in progress.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeMove {
    /// The node that it goes to.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// `copying` while its users run, `switching` from their stop on.
    pub phase: String,
    /// When the phase began, in nanoseconds since the epoch.
    pub since: i64,
}

/// Request to move a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeMoveRequest {
    /// The node that it goes to; empty for any where its users fit.
    #[json(rename = "NodeID")]
    pub node_id: String,
}

/// A move that has begun.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeMoveResponse {
    /// The node that it goes to.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// The name of that node.
    pub node_name: String,
    /// Names of the volume, and of those that move with it because an allocation uses them together.
    pub volumes: Vec<String>,
    /// Index of the write.
    pub index: u64,
}

/// A host volume in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeStub {
    /// Its namespace.
    pub namespace: String,
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The name by which jobs ask for it.
    pub name: String,
    /// Plugin that creates the directory.
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    /// The pool of its node.
    pub node_pool: String,
    /// Its node.
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// Its size, in bytes.
    pub capacity_bytes: u64,
    /// `pending`, `ready` or `unavailable`.
    pub state: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Time of its creation, in nanoseconds since the epoch.
    pub create_time: i64,
    /// Index of its last change.
    pub modify_index: u64,
    /// Time of its last change, in nanoseconds since the epoch.
    pub modify_time: i64,
}

/// An access and attachment mode of a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeCapability {
    /// `file-system` or `block-device`.
    pub attachment_mode: String,
    /// Such as `single-node-writer`.
    pub access_mode: String,
}

/// A claim that binds an instance of a group to its sticky volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct TaskGroupHostVolumeClaim {
    /// Its id.
    #[json(rename = "ID")]
    pub id: String,
    /// The job's namespace.
    pub namespace: String,
    /// The job.
    #[json(rename = "JobID")]
    pub job_id: String,
    /// The group.
    pub task_group_name: String,
    /// ID of the allocation that uses it, or used it last.
    #[json(rename = "AllocID")]
    pub alloc_id: String,
    /// The volume.
    #[json(rename = "VolumeID")]
    pub volume_id: String,
    /// The volume's name.
    pub volume_name: String,
    /// Index of its creation.
    pub create_index: u64,
    /// Index of the last change of its allocation.
    pub modify_index: u64,
}

/// Request to create or register a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeWriteRequest {
    /// The volume.
    pub volume: Option<HostVolume>,
    /// Without effect: there are no policies to override.
    pub policy_override: bool,
}

/// Result of creating or registering a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeWriteResponse {
    /// The volume.
    pub volume: Option<HostVolume>,
    /// Warnings.
    pub warnings: String,
    /// Index of the write.
    pub index: u64,
}

/// Result of deleting a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeDeleteResponse {
    /// Index of the write.
    pub index: u64,
    /// What has become of its data. Absent if its node has not answered.
    #[json(omit_empty)]
    pub data: Option<DeletedVolumeData>,
}

/// What a node has done with the data of a deleted volume. With no field set, the data is erased.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct DeletedVolumeData {
    /// Its entry in the node's trash.
    #[json(omit_empty)]
    pub trashed: Option<TrashEntry>,
    /// The directory, if it stays in place, as that of a registered volume does.
    #[json(omit_empty)]
    pub kept_path: String,
}

/// What an export does about the tasks that use the volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum InUse {
    /// The export is refused.
    #[default]
    Refuse,
    /// The tasks are frozen until the archive is complete. The archive then has the files as a crash would leave them.
    Pause,
    /// The tasks keep running, so the files in the archive may not belong together.
    Live,
}

impl InUse {
    /// The value of the parameter `in_use`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Refuse => "refuse",
            Self::Pause => "pause",
            Self::Live => "live",
        }
    }
}

/// Result of an import into a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeImportResponse {
    /// Number of files and symbolic links.
    pub files: u64,
    /// Their size in bytes.
    pub bytes: u64,
    /// One sentence for each kind of entry that needs attention.
    pub warnings: Vec<String>,
}

/// Request to a client to create or register a volume.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeRequest {
    /// The volume's id.
    #[json(rename = "ID")]
    pub id: String,
    /// Its name, unique on the node.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// Plugin that creates the directory.
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    /// Existing directory to register; empty to create one.
    pub host_path: String,
    /// Minimum size in bytes; 0 for any.
    pub capacity_min_bytes: u64,
    /// Maximum size in bytes; 0 for any.
    pub capacity_max_bytes: u64,
    /// Parameters for the plugin.
    pub parameters: BTreeMap<String, String>,
    /// Supported access and attachment modes. The client keeps these and the following fields for servers that forget them.
    pub capabilities: Vec<HostVolumeCapability>,
    /// Constraints on its node.
    pub constraints: Vec<Constraint>,
    /// Whether a drain of its node moves it to another.
    pub migrate: bool,
    /// Whether a new volume is withheld from jobs until an import has filled it.
    pub awaits_import: bool,
}

/// A volume as its client knows it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeReport {
    /// Its definition, with its directory and size.
    pub volume: HostVolume,
    /// ID of the move that has brought it to the client; 0 if it was created there.
    #[json(rename = "MoveID")]
    pub move_id: u64,
}

/// The volume that a client created or registered.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct HostVolumeInfo {
    /// The directory.
    pub path: String,
    /// Size in bytes; 0 if it is not limited.
    pub capacity_bytes: u64,
    /// Whether it is withheld from jobs until an import has filled it.
    pub awaits_import: bool,
}

impl HostVolume {
    /// A volume, with the allocations that use it.
    pub fn new(volume: &orch_model::HostVolume, allocations: Vec<AllocListStub>) -> Self {
        let orch_model::HostVolume {
            id,
            name,
            namespace,
            plugin_id,
            node_pool,
            node_id,
            constraints,
            capabilities,
            capacity_min,
            capacity_max,
            capacity,
            parameters,
            host_path,
            state,
            deleting: _,
            mobility,
            create_index,
            modify_index,
            create_time,
            modify_time,
        } = volume;
        Self {
            namespace: namespace.to_string(),
            id: id.to_string(),
            name: name.clone(),
            plugin_id: plugin_id.clone(),
            node_pool: node_pool.clone(),
            node_id: node_id.to_string(),
            constraints: constraints.clone(),
            requested_capacity_min_bytes: *capacity_min,
            requested_capacity_max_bytes: *capacity_max,
            capacity_bytes: *capacity,
            requested_capabilities: capabilities.iter().map(HostVolumeCapability::new).collect(),
            parameters: parameters.clone(),
            host_path: host_path.clone(),
            state: state.as_str().into(),
            create_index: create_index.0,
            create_time: create_time.0,
            modify_index: modify_index.0,
            modify_time: modify_time.0,
            allocations,
            migrate: mobility.migrate,
            moving: mobility.moving.map(|moving| HostVolumeMove {
                node_id: moving.target.to_string(),
                phase: moving.phase.as_str().into(),
                since: moving.since.0,
            }),
            move_failure: mobility.failure.as_ref().map(|failure| failure.message.clone()).unwrap_or_default(),
            notices: Vec::new(),
        }
    }
}

impl HostVolumeCapability {
    /// Converts a capability.
    pub fn new(capability: &VolumeCapability) -> Self {
        Self { attachment_mode: capability.attachment.as_str().into(), access_mode: capability.access.as_str().into() }
    }
}

impl HostVolumeRequest {
    /// The request for a volume as it is stored.
    pub fn new(volume: &orch_model::HostVolume) -> Self {
        Self {
            id: volume.id.to_string(),
            name: volume.name.clone(),
            namespace: volume.namespace.to_string(),
            plugin_id: volume.plugin_id.clone(),
            host_path: volume.host_path.clone(),
            capacity_min_bytes: volume.capacity_min,
            capacity_max_bytes: volume.capacity_max,
            parameters: volume.parameters.clone(),
            capabilities: volume.capabilities.iter().map(HostVolumeCapability::new).collect(),
            constraints: volume.constraints.clone(),
            migrate: volume.mobility.migrate,
            awaits_import: false,
        }
    }
}

impl HostVolumeStub {
    /// The row of a volume.
    pub fn new(volume: &orch_model::HostVolume) -> Self {
        Self {
            namespace: volume.namespace.to_string(),
            id: volume.id.to_string(),
            name: volume.name.clone(),
            plugin_id: volume.plugin_id.clone(),
            node_pool: volume.node_pool.clone(),
            node_id: volume.node_id.to_string(),
            capacity_bytes: volume.capacity,
            state: volume.state.as_str().into(),
            create_index: volume.create_index.0,
            create_time: volume.create_time.0,
            modify_index: volume.modify_index.0,
            modify_time: volume.modify_time.0,
        }
    }
}

impl TaskGroupHostVolumeClaim {
    /// Converts a claim.
    pub fn new(claim: &VolumeClaim) -> Self {
        let VolumeClaim {
            id,
            job,
            group,
            index: _,
            alloc_id,
            volume_id,
            volume_name,
            configured_on: _,
            create_index,
            modify_index,
        } = claim;
        Self {
            id: id.to_string(),
            namespace: job.namespace.to_string(),
            job_id: job.job_id.to_string(),
            task_group_name: group.clone(),
            alloc_id: alloc_id.to_string(),
            volume_id: volume_id.to_string(),
            volume_name: volume_name.clone(),
            create_index: create_index.0,
            modify_index: modify_index.0,
        }
    }
}
