//! Messages between servers and nodes about CSI volumes. All calls are idempotent.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Attachment, CsiVolume, Topology, VolumeKey, VolumeSecrets};
use crate::ids::StateIndex;

/// A server's request to a plugin on a node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct CsiRequest {
    pub plugin_id: String,
    pub secrets: VolumeSecrets,
    pub call: CsiCall,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CsiCall {
    /// For a controller, about one volume.
    Volume {
        volume: Box<CsiVolume>,
        action: VolumeAction,
        /// Whether a node may have the volume. Only set for an expansion, which some plugins cannot do then.
        #[serde(default)]
        is_published: bool,
    },
    ListVolumes(Page),
    ListSnapshots(Page),
    DeleteSnapshot {
        id: String,
    },
    /// For a node: unmount the volume, and never mount it again under this epoch.
    Release {
        volume: VolumeKey,
        epoch: StateIndex,
    },
    /// For a node: let the file system fill the volume, if it is mounted there.
    Grow(Box<CsiVolume>),
    /// For a node: list the volumes of all plugins that it may have mounted.
    ListMounts,
}

/// What a controller does with a volume.
///
/// `seen` is the index of the state in which the leader has decided. It lets the node refuse a deposed leader.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeAction {
    Create,
    Validate,
    Expand,
    Delete,
    Snapshot { name: String, parameters: BTreeMap<String, String> },
    Attach { attachment: Box<Attachment>, seen: StateIndex },
    Detach { attachment: Box<Attachment>, seen: StateIndex },
}

/// A part of a list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Page {
    /// 0 for all.
    pub size: i32,
    /// The plugin's token for the first entry; empty for the start.
    pub token: String,
    /// The only snapshot that is wanted; may be empty. Older nodes list all.
    #[serde(default)]
    pub snapshot_id: String,
}

/// The answer of a plugin. A call fills only the fields that it is about.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CsiReply {
    pub volumes: Vec<ExternalVolume>,
    pub snapshots: Vec<ExternalSnapshot>,
    pub next_token: String,
    /// The context of an attached volume; `None` from a controller that attaches nothing.
    pub publish_context: Option<BTreeMap<String, String>>,
    /// Size in bytes of an expanded volume.
    pub capacity: u64,
    /// Whether nodes have to grow the file system of an expanded volume.
    pub needs_growing: bool,
    /// The volumes on a node, with the epochs of their attachments.
    pub mounts: Vec<(VolumeKey, StateIndex)>,
}

/// A volume as its storage system describes it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalVolume {
    pub id: String,
    pub capacity: u64,
    pub context: BTreeMap<String, String>,
    pub topologies: Vec<Topology>,
    pub snapshot_id: String,
    pub clone_id: String,
    /// External IDs of the nodes that it is attached to.
    pub nodes: Vec<String>,
    pub is_abnormal: bool,
    pub condition: String,
}

/// A snapshot as its storage system describes it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExternalSnapshot {
    pub id: String,
    /// External ID of its volume.
    pub source: String,
    pub size: u64,
    /// In seconds since 1970.
    pub created: i64,
    pub is_ready: bool,
}

/// A failed call.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct CsiFailure {
    pub message: String,
    /// Whether the plugin has refused the call. Otherwise this call, or an earlier attempt, may still take effect.
    pub is_final: bool,
}

impl CsiFailure {
    pub fn refused(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_final: true }
    }

    pub fn undecided(message: impl Into<String>) -> Self {
        Self { message: message.into(), is_final: false }
    }
}

/// The servers' answer to a node whose allocation needs a volume.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountAnswer {
    Mount(Box<MountOrder>),
    /// Not yet, for this reason.
    Wait(String),
    /// Never, for this reason.
    Refused(String),
}

/// Everything that a node needs to mount a volume, with the mount options of the job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MountOrder {
    pub volume: CsiVolume,
    pub attachment: Attachment,
    pub secrets: VolumeSecrets,
}
