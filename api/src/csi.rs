//! CSI volumes, their plugins and snapshots.

use std::collections::BTreeMap;

use orch_go_json::GoJson;
use orch_model::csi::{ControllerFeature, NodeFeature, NodeService, PluginReport};
use orch_model::job::CsiMountOptions;
use serde_json::Value;

use crate::allocation::AllocListStub;
use crate::json::Time;
use crate::volume::HostVolumeCapability;

/// Stands for the mount flags of a volume in responses. In a request, it keeps the stored flags.
pub const REDACTED: &str = "[REDACTED]";

/// A volume of a CSI plugin.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiVolume {
    /// The ID by which jobs ask for it.
    #[json(rename = "ID")]
    pub id: String,
    /// The name under which the plugin creates it.
    pub name: String,
    /// Its ID in the storage system.
    #[json(rename = "ExternalID")]
    pub external_id: String,
    pub namespace: String,
    pub requested_topologies: Option<CsiTopologyRequest>,
    /// The places from which it can be used; empty for all.
    #[json(never_null)]
    pub topologies: Vec<Option<CsiTopology>>,
    /// The mode in which it is used; empty while it is unused.
    pub access_mode: String,
    /// Empty while it is unused.
    pub attachment_mode: String,
    pub mount_options: Option<CsiMountOptions>,
    /// For the plugin. Responses never have them.
    pub secrets: BTreeMap<String, String>,
    /// For the plugin, when it creates the volume.
    #[json(never_null)]
    pub parameters: BTreeMap<String, String>,
    /// For the plugin, in later calls.
    #[json(never_null)]
    pub context: BTreeMap<String, String>,
    /// Size in bytes; 0 if unknown.
    pub capacity: u64,
    /// In bytes. A larger value expands the volume.
    pub requested_capacity_min: u64,
    /// In bytes; 0 for no limit.
    pub requested_capacity_max: u64,
    pub requested_capabilities: Vec<HostVolumeCapability>,
    /// External ID of the volume to copy.
    #[json(rename = "CloneID")]
    pub clone_id: String,
    /// External ID of the snapshot to begin with.
    #[json(rename = "SnapshotID")]
    pub snapshot_id: String,
    /// The IDs of its readers, as keys.
    #[json(never_null)]
    pub read_allocs: BTreeMap<String, Value>,
    /// The IDs of its writers, as keys.
    #[json(never_null)]
    pub write_allocs: BTreeMap<String, Value>,
    /// Its readers and writers.
    #[json(never_null)]
    pub allocations: Vec<AllocListStub>,
    /// Only in orch.
    #[json(omit_empty)]
    pub attachments: Vec<CsiAttachment>,
    /// Whether its plugin is healthy, so that allocations can get it.
    pub schedulable: bool,
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    /// The name that the plugin gives itself.
    pub provider: String,
    pub provider_version: String,
    /// Whether the plugin has a controller.
    pub controller_required: bool,
    pub controllers_healthy: u64,
    pub controllers_expected: u64,
    pub nodes_healthy: u64,
    pub nodes_expected: u64,
    /// Always `null`.
    pub resource_exhausted: Time,
    pub create_index: u64,
    pub modify_index: u64,
    /// In nanoseconds since 1970.
    pub create_time: i64,
    /// In nanoseconds since 1970.
    pub modify_time: i64,
}

/// A volume on a node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiAttachment {
    #[json(rename = "NodeID")]
    pub node_id: String,
    /// Empty if the node was removed.
    pub node_name: String,
    /// `attaching`, `attached`, `releasing` or `detaching`.
    pub state: String,
    /// When it came into this state.
    pub since: Time,
    /// What it waits for; empty once it is attached.
    pub wait: String,
    /// A command that ends the wait, or shows its cause; may be empty.
    pub command: String,
}

/// A CSI volume in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiVolumeStub {
    #[json(rename = "ID")]
    pub id: String,
    pub namespace: String,
    pub name: String,
    /// Its ID in the storage system.
    #[json(rename = "ExternalID")]
    pub external_id: String,
    /// The places from which it can be used; empty for all.
    #[json(never_null)]
    pub topologies: Vec<Option<CsiTopology>>,
    /// The mode in which it is used; empty while it is unused.
    pub access_mode: String,
    /// Empty while it is unused.
    pub attachment_mode: String,
    pub current_readers: u64,
    pub current_writers: u64,
    /// Whether its plugin is healthy, so that allocations can get it.
    pub schedulable: bool,
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    pub provider: String,
    /// Whether the plugin has a controller.
    pub controller_required: bool,
    pub controllers_healthy: u64,
    pub controllers_expected: u64,
    pub nodes_healthy: u64,
    pub nodes_expected: u64,
    /// Always `null`.
    pub resource_exhausted: Time,
    pub create_index: u64,
    pub modify_index: u64,
    /// In nanoseconds since 1970.
    pub create_time: i64,
    /// In nanoseconds since 1970.
    pub modify_time: i64,
}

/// A place in the terms of a plugin, such as `zone` = `a`.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiTopology {
    pub segments: BTreeMap<String, String>,
}

/// Where a new volume is to be.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiTopologyRequest {
    /// It must be accessible from one of these.
    pub required: Vec<CsiTopology>,
    /// In the order of preference.
    pub preferred: Vec<CsiTopology>,
}

/// Creates or registers volumes.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiVolumeWriteRequest {
    pub volumes: Vec<CsiVolume>,
}

/// The volumes that were written.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiVolumeWriteResponse {
    pub volumes: Vec<CsiVolume>,
    pub warnings: String,
    pub index: u64,
    pub known_leader: bool,
    pub last_contact: i64,
    /// Always empty.
    pub next_token: String,
}

/// A volume as its storage system describes it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiExternalVolume {
    /// Its ID in the storage system.
    #[json(rename = "ExternalID")]
    pub external_id: String,
    pub capacity_bytes: u64,
    pub volume_context: BTreeMap<String, String>,
    #[json(rename = "CloneID")]
    pub clone_id: String,
    #[json(rename = "SnapshotID")]
    pub snapshot_id: String,
    /// The nodes that it is attached to, as the storage system names them.
    #[json(rename = "PublishedExternalNodeIDs")]
    pub published_external_node_ids: Vec<String>,
    pub is_abnormal: bool,
    /// Explanation of `is_abnormal`.
    pub status: String,
}

/// A page of the volumes in a storage system.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiExternalVolumeList {
    pub volumes: Vec<CsiExternalVolume>,
    pub index: u64,
    pub known_leader: bool,
    pub last_contact: i64,
    /// First entry of the next page; empty on the last.
    pub next_token: String,
}

/// A snapshot of a volume. Only its storage system keeps a record of it.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiSnapshot {
    /// Its ID in the storage system.
    #[json(rename = "ID")]
    pub id: String,
    #[json(rename = "ExternalSourceVolumeID")]
    pub external_source_volume_id: String,
    pub size_bytes: u64,
    /// In seconds since 1970.
    pub create_time: i64,
    /// Whether volumes can be created from it.
    pub is_ready: bool,
    /// In a request: the volume.
    #[json(rename = "SourceVolumeID")]
    pub source_volume_id: String,
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    /// In a request: the name under which the plugin creates it.
    pub name: String,
    /// In a request: added to those of the volume.
    pub secrets: BTreeMap<String, String>,
    /// In a request: for the plugin.
    pub parameters: BTreeMap<String, String>,
}

/// Snapshots to create, or a page of existing ones.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiSnapshots {
    pub snapshots: Vec<CsiSnapshot>,
    pub index: u64,
    pub known_leader: bool,
    pub last_contact: i64,
    /// First entry of the next page; empty on the last.
    pub next_token: String,
}

/// A CSI plugin, with all its tasks.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiPlugin {
    #[json(rename = "ID")]
    pub id: String,
    /// The name that it gives itself.
    pub provider: String,
    pub version: String,
    /// By node ID.
    #[json(never_null)]
    pub controllers: BTreeMap<String, CsiInfo>,
    /// By node ID.
    #[json(never_null)]
    pub nodes: BTreeMap<String, CsiInfo>,
    pub allocations: Vec<AllocListStub>,
    /// By namespace and ID.
    #[json(never_null)]
    pub controller_jobs: BTreeMap<String, BTreeMap<String, CsiPluginJob>>,
    /// By namespace and ID.
    #[json(never_null)]
    pub node_jobs: BTreeMap<String, BTreeMap<String, CsiPluginJob>>,
    /// Whether the plugin has a controller.
    pub controller_required: bool,
    pub controllers_healthy: u64,
    pub controllers_expected: u64,
    pub nodes_healthy: u64,
    pub nodes_expected: u64,
    pub create_index: u64,
    pub modify_index: u64,
    /// In nanoseconds since 1970.
    pub create_time: i64,
    /// In nanoseconds since 1970.
    pub modify_time: i64,
}

/// A job that runs a plugin.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiPluginJob {
    #[json(rename = "ID")]
    pub id: String,
    pub namespace: String,
    /// Number of its allocations that should run.
    pub expected: u64,
}

/// A CSI plugin in a list.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiPluginStub {
    #[json(rename = "ID")]
    pub id: String,
    pub provider: String,
    /// Whether the plugin has a controller.
    pub controller_required: bool,
    pub controllers_healthy: u64,
    pub controllers_expected: u64,
    pub nodes_healthy: u64,
    pub nodes_expected: u64,
    pub create_index: u64,
    pub modify_index: u64,
}

/// The task of a plugin on one node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiInfo {
    #[json(rename = "PluginID")]
    pub plugin_id: String,
    #[json(rename = "AllocID")]
    pub alloc_id: String,
    pub healthy: bool,
    pub health_description: String,
    pub update_time: Time,
    pub provider: String,
    pub provider_version: String,
    pub requires_controller_plugin: bool,
    pub requires_topologies: bool,
    #[json(omit_empty)]
    pub controller_info: Option<CsiControllerInfo>,
    #[json(omit_empty)]
    pub node_info: Option<CsiNodeInfo>,
}

/// What a plugin says about its node.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiNodeInfo {
    /// The node's ID in the storage system.
    #[json(rename = "ID")]
    pub id: String,
    /// 0 for no limit.
    pub max_volumes: u64,
    pub accessible_topology: Option<CsiTopology>,
    pub requires_node_stage_volume: bool,
    pub supports_stats: bool,
    pub supports_expand: bool,
    pub supports_condition: bool,
}

/// What a controller can do.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CsiControllerInfo {
    pub supports_create_delete: bool,
    pub supports_attach_detach: bool,
    pub supports_list_volumes: bool,
    pub supports_get_capacity: bool,
    pub supports_create_delete_snapshot: bool,
    pub supports_list_snapshots: bool,
    pub supports_clone: bool,
    pub supports_read_only_attach: bool,
    pub supports_expand: bool,
    pub supports_list_volumes_attached_nodes: bool,
    pub supports_condition: bool,
    pub supports_get: bool,
}

impl CsiInfo {
    fn of(report: &PluginReport) -> Self {
        Self {
            plugin_id: report.id.clone(),
            alloc_id: report.alloc_id.to_string(),
            healthy: report.healthy,
            health_description: report.health_description.clone(),
            update_time: Time(report.update_time),
            provider: report.provider.clone(),
            provider_version: report.version.clone(),
            requires_controller_plugin: report.has_controller,
            requires_topologies: report.has_topology,
            controller_info: None,
            node_info: None,
        }
    }

    /// The task as a controller.
    pub fn of_controller(report: &PluginReport) -> Self {
        let has = |feature| report.controller.contains(&feature);
        let info = CsiControllerInfo {
            supports_create_delete: has(ControllerFeature::CreateDelete),
            supports_attach_detach: has(ControllerFeature::AttachDetach),
            supports_list_volumes: has(ControllerFeature::ListVolumes),
            supports_get_capacity: has(ControllerFeature::GetCapacity),
            supports_create_delete_snapshot: has(ControllerFeature::Snapshots),
            supports_list_snapshots: has(ControllerFeature::ListSnapshots),
            supports_clone: has(ControllerFeature::Clone),
            supports_read_only_attach: has(ControllerFeature::ReadOnlyAttach),
            supports_expand: has(ControllerFeature::Expand),
            supports_list_volumes_attached_nodes: has(ControllerFeature::ListAttachedNodes),
            supports_condition: has(ControllerFeature::Condition),
            supports_get: has(ControllerFeature::Get),
        };
        Self { controller_info: Some(info), ..Self::of(report) }
    }

    /// The task as a node plugin.
    pub fn of_node(report: &PluginReport) -> Self {
        let NodeService { id, max_volumes, topology, features } = &report.node;
        let info = CsiNodeInfo {
            id: id.clone(),
            max_volumes: *max_volumes,
            accessible_topology: (!topology.is_empty()).then(|| CsiTopology { segments: topology.clone() }),
            requires_node_stage_volume: features.contains(&NodeFeature::Stage),
            supports_stats: features.contains(&NodeFeature::Stats),
            supports_expand: features.contains(&NodeFeature::Expand),
            supports_condition: features.contains(&NodeFeature::Condition),
        };
        Self { node_info: Some(info), ..Self::of(report) }
    }
}
