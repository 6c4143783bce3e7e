//! CSI plugins, as their nodes report them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::AllocId;
use crate::time::Timestamp;

/// A location in the terms of a plugin, such as `zone` = `a`.
pub type Topology = BTreeMap<String, String>;

/// The services that a plugin's task provides.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PluginRole {
    /// Mounts volumes on its node.
    #[default]
    Node,
    /// Creates volumes, and attaches them to any node.
    Controller,
    Monolith,
}

impl PluginRole {
    pub const fn mounts(self) -> bool {
        matches!(self, Self::Node | Self::Monolith)
    }

    pub const fn controls(self) -> bool {
        matches!(self, Self::Controller | Self::Monolith)
    }
}

/// A running task of a plugin.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PluginReport {
    pub id: String,
    pub role: PluginRole,
    pub alloc_id: AllocId,
    pub healthy: bool,
    /// Explanation of `healthy`.
    pub health_description: String,
    /// Time of the last change.
    pub update_time: Timestamp,
    /// The name that the plugin gives itself.
    pub provider: String,
    pub version: String,
    /// Whether the plugin has a controller, in this task or another.
    pub has_controller: bool,
    /// Whether its volumes may be out of reach for some nodes.
    pub has_topology: bool,
    /// Empty unless this task is a controller.
    pub controller: BTreeSet<ControllerFeature>,
    /// The default unless this task mounts volumes.
    pub node: NodeService,
}

/// A plugin's description of the node that it runs on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeService {
    /// The node's ID in the storage system.
    pub id: String,
    /// 0 for no limit.
    pub max_volumes: u64,
    pub topology: Topology,
    pub features: BTreeSet<NodeFeature>,
}

/// An optional ability of a controller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ControllerFeature {
    CreateDelete,
    AttachDetach,
    ListVolumes,
    GetCapacity,
    Snapshots,
    ListSnapshots,
    Clone,
    ReadOnlyAttach,
    Expand,
    ListAttachedNodes,
    Condition,
    Get,
}

/// An optional ability of a node plugin.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeFeature {
    Stage,
    Stats,
    Expand,
    Condition,
}
