//! Dynamic host volumes: directories that clients create or register on request, and the claims of allocations on them.
//!
//! Host volumes from an agent's configuration are part of the node's description, as
//! [`NodeVolume`](crate::node::NodeVolume).

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::hash::Fnv;
use crate::ids::{AllocId, HostVolumeId, JobKey, Namespace, NodeId, StateIndex, VolumeClaimId};
use crate::job::{Constraint, TaskGroup, VolumeRequest};
use crate::seed::Seed;
use crate::time::Timestamp;

mod mobility;

pub use mobility::{Mobility, MoveFailure, MovePhase, VolumeMove};

/// A dynamic host volume: a directory on one node that jobs request by name.
///
/// The name is unique on the node. `state` follows the node.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct HostVolume {
    pub id: HostVolumeId,
    /// Name by which jobs request it.
    pub name: String,
    /// Namespace of the jobs that can use it.
    pub namespace: Namespace,
    /// Plugin that creates and removes the directory.
    pub plugin_id: String,
    /// Node pool from which its node was chosen.
    pub node_pool: String,
    pub node_id: NodeId,
    /// Requirements for the choice of the node.
    #[serde(default)]
    pub constraints: Vec<Constraint>,
    /// Supported access and attachment modes. A request must match one of them exactly.
    pub capabilities: Vec<VolumeCapability>,
    /// Requested minimum size in bytes; 0 for any.
    #[serde(default)]
    pub capacity_min: u64,
    /// Requested maximum size in bytes; 0 for any.
    #[serde(default)]
    pub capacity_max: u64,
    /// Size in bytes, as reported by the client; 0 if the size is not limited.
    #[serde(default)]
    pub capacity: u64,
    /// Parameters of the plugin.
    #[serde(default)]
    pub parameters: BTreeMap<String, String>,
    /// Directory on the node.
    pub host_path: String,
    pub state: VolumeState,
    /// Whether its deletion was requested from the node.
    #[serde(default)]
    pub deleting: bool,
    #[serde(default, skip_serializing_if = "Mobility::is_default")]
    pub mobility: Mobility,
    #[serde(default)]
    pub create_index: StateIndex,
    #[serde(default)]
    pub modify_index: StateIndex,
    #[serde(default)]
    pub create_time: Timestamp,
    #[serde(default)]
    pub modify_time: Timestamp,
}

impl HostVolume {
    /// The built-in plugin that creates a directory below the client's `host_volumes_dir`.
    pub const MKDIR: &'static str = "mkdir";

    /// The built-in plugin that gives a volume a file system of its own, with a fixed size.
    pub const LOOP: &'static str = "loop";

    /// Maximum length of a name in bytes.
    pub const MAX_NAME: usize = 128;

    /// Whether its plugin lets it move. A program could give another node the same storage, which a move would then delete.
    pub fn can_move(&self) -> bool {
        matches!(self.plugin_id.as_str(), Self::MKDIR | Self::LOOP)
    }

    /// Whether the volume satisfies a request. Does not check whether other allocations use it exclusively.
    pub fn allows(&self, ask: &VolumeAsk) -> bool {
        self.state == VolumeState::Ready
            && !self.mobility.is_closed()
            && self.namespace == ask.namespace
            && ask.claimed.is_none_or(|claimed| claimed == self.id)
            && self.capabilities.contains(&ask.capability)
            && ask.read_only == ask.capability.access.is_read_only()
    }
}

/// State of a dynamic host volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeState {
    /// The node has not reported the volume yet.
    Pending,
    /// The volume can be used.
    Ready,
    /// The node is down, or no longer reports the volume.
    Unavailable,
}

impl VolumeState {
    /// All states.
    pub const ALL: [Self; 3] = [Self::Pending, Self::Ready, Self::Unavailable];

    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending => "pending",
            Self::Ready => "ready",
            Self::Unavailable => "unavailable",
        }
    }
}

impl fmt::Display for VolumeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A supported combination of access and attachment mode.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct VolumeCapability {
    pub access: AccessMode,
    pub attachment: AttachmentMode,
}

/// How many allocations may use a host volume at the same time, and whether they may write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AccessMode {
    /// Any number of readers.
    SingleNodeReaderOnly,
    /// Any number of readers and writers.
    #[default]
    SingleNodeWriter,
    /// One writer.
    SingleNodeSingleWriter,
    /// Any number of writers.
    SingleNodeMultiWriter,
}

/// How a volume appears in a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum AttachmentMode {
    /// As a directory.
    #[default]
    FileSystem,
    /// As a device.
    BlockDevice,
}

/// A text is not a known mode.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not one of {known}")]
pub struct UnknownMode {
    text: String,
    known: &'static str,
}

impl AccessMode {
    /// All modes.
    pub const ALL: [Self; 4] =
        [Self::SingleNodeReaderOnly, Self::SingleNodeWriter, Self::SingleNodeSingleWriter, Self::SingleNodeMultiWriter];

    /// The name in jobs and in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::SingleNodeReaderOnly => "single-node-reader-only",
            Self::SingleNodeWriter => "single-node-writer",
            Self::SingleNodeSingleWriter => "single-node-single-writer",
            Self::SingleNodeMultiWriter => "single-node-multi-writer",
        }
    }

    /// Whether no allocation may write.
    pub const fn is_read_only(self) -> bool {
        match self {
            Self::SingleNodeReaderOnly => true,
            Self::SingleNodeWriter | Self::SingleNodeSingleWriter | Self::SingleNodeMultiWriter => false,
        }
    }
}

impl FromStr for AccessMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        let known = "single-node-reader-only, single-node-writer, single-node-single-writer, single-node-multi-writer";
        let found = Self::ALL.into_iter().find(|mode| mode.as_str() == text);
        found.ok_or_else(|| UnknownMode { text: text.to_owned(), known })
    }
}

impl AttachmentMode {
    /// All modes.
    pub const ALL: [Self; 2] = [Self::FileSystem, Self::BlockDevice];

    /// The name in jobs and in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::FileSystem => "file-system",
            Self::BlockDevice => "block-device",
        }
    }
}

impl FromStr for AttachmentMode {
    type Err = UnknownMode;

    fn from_str(text: &str) -> Result<Self, UnknownMode> {
        let found = Self::ALL.into_iter().find(|mode| mode.as_str() == text);
        found.ok_or_else(|| UnknownMode { text: text.to_owned(), known: "file-system, block-device" })
    }
}

/// A request of an allocation for a host volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct VolumeAsk {
    /// Namespace of the job.
    pub namespace: Namespace,
    /// Name of the volume on the node.
    pub source: String,
    /// Whether the allocation only reads.
    pub read_only: bool,
    /// Requested modes, for dynamic volumes.
    pub capability: VolumeCapability,
    /// Whether replacements of the allocation must use the same volume.
    pub sticky: bool,
    /// The claimed volume, if the instance has a claim. No other volume is accepted.
    pub claimed: Option<HostVolumeId>,
}

impl VolumeAsk {
    /// Whether its claim, if it has one, is on the volume in the configuration of `node`.
    pub fn accepts_configured(&self, node: NodeId) -> bool {
        self.claimed.is_none_or(|claimed| claimed == HostVolumeId::of_configured(node, &self.source))
    }

    /// Whether the allocation needs exclusive write access.
    pub fn is_single_writer(&self) -> bool {
        self.capability.access == AccessMode::SingleNodeSingleWriter && !self.read_only
    }

    fn of(request: &VolumeRequest, namespace: &Namespace, index: u32) -> Option<Self> {
        if request.r#type != "host" {
            return None;
        }
        // Admission rejects unknown modes.
        let access = request.access_mode.parse().unwrap_or_else(|_| VolumeRequest::default_access(request.read_only));
        let attachment = request.attachment_mode.parse().unwrap_or_default();
        Some(Self {
            namespace: namespace.clone(),
            source: request.source_for(index),
            read_only: request.read_only,
            capability: VolumeCapability { access, attachment },
            sticky: request.sticky,
            claimed: None,
        })
    }
}

impl VolumeRequest {
    /// The default access mode of a host volume.
    pub const fn default_access(read_only: bool) -> AccessMode {
        if read_only { AccessMode::SingleNodeReaderOnly } else { AccessMode::SingleNodeWriter }
    }

    /// The volume of instance `index`: with `per_alloc` `<source>[<index>]`, else `source`.
    pub fn source_for(&self, index: u32) -> String {
        if self.per_alloc { format!("{}[{index}]", self.source) } else { self.source.clone() }
    }
}

impl TaskGroup {
    /// The host volumes that instance `index` requests, ordered by name. `claimed` is never set, because claims are in
    /// the state.
    pub fn host_volumes<'a>(&'a self, namespace: &'a Namespace, index: u32) -> impl Iterator<Item = VolumeAsk> + 'a {
        self.volumes.values().filter_map(move |request| VolumeAsk::of(request, namespace, index))
    }

    /// Whether the host volumes of the group depend on the instance.
    pub fn has_own_volumes(&self) -> bool {
        self.volumes.values().any(|volume| volume.r#type == "host" && (volume.per_alloc || volume.sticky))
    }
}

impl HostVolumeId {
    /// Stands for a volume of a node's configuration, which has no ID.
    pub fn of_configured(node: NodeId, name: &str) -> Self {
        let mut hash = Fnv::new();
        hash.text(name);
        Self::from_uuid(Seed::of(node.as_uuid(), hash.value()).uuid())
    }
}

/// The claim of a group instance on a volume. Replacements of its allocation must use the same volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeClaim {
    pub id: VolumeClaimId,
    pub job: JobKey,
    pub group: String,
    /// Index of the instance.
    pub index: u32,
    /// The allocation that uses the volume, or used it last.
    pub alloc_id: AllocId,
    /// For a volume of an agent's configuration, it is [derived](HostVolumeId::of_configured).
    pub volume_id: HostVolumeId,
    pub volume_name: String,
    /// The node, if the volume is in its configuration. Since rules 11.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured_on: Option<NodeId>,
    /// Index of the creation.
    #[serde(default)]
    pub create_index: StateIndex,
    /// Index at which it last passed to another allocation.
    #[serde(default)]
    pub modify_index: StateIndex,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(read_only: bool, access_mode: &str) -> VolumeRequest {
        VolumeRequest {
            r#type: "host".into(),
            source: "data".into(),
            read_only,
            access_mode: access_mode.into(),
            ..VolumeRequest::default()
        }
    }

    #[test]
    fn with_per_alloc_each_instance_requests_its_own_volume() {
        let mut group = TaskGroup::default();
        group.volumes.insert("own".into(), VolumeRequest { per_alloc: true, ..request(false, "") });
        group.volumes.insert("shared".into(), request(true, ""));
        group.volumes.insert("remote".into(), VolumeRequest { r#type: "csi".into(), ..request(true, "") });
        let names: Vec<_> =
            group.host_volumes(&Namespace::default(), 7).map(|ask| (ask.source, ask.capability.access)).collect();
        let expected = [
            ("data[7]".to_owned(), AccessMode::SingleNodeWriter),
            ("data".to_owned(), AccessMode::SingleNodeReaderOnly),
        ];
        assert_eq!(names, expected);
    }

    #[test]
    fn a_volume_allows_only_requests_that_match_a_capability() {
        let volume = |access| HostVolume {
            capabilities: vec![VolumeCapability { access, attachment: AttachmentMode::FileSystem }],
            ..crate::testing::host_volume(1, "data")
        };
        let default = Namespace::from(Namespace::DEFAULT);
        let asks =
            |read_only, mode: AccessMode| VolumeAsk::of(&request(read_only, mode.as_str()), &default, 0).unwrap();
        for offered in AccessMode::ALL {
            for asked in AccessMode::ALL {
                for read_only in [false, true] {
                    let fits = offered == asked && read_only == (asked == AccessMode::SingleNodeReaderOnly);
                    let allows = volume(offered).allows(&asks(read_only, asked));
                    assert_eq!(allows, fits, "{offered:?} for {asked:?}, read only {read_only}");
                }
            }
        }
        let ask = asks(false, AccessMode::SingleNodeWriter);
        let ready = volume(AccessMode::SingleNodeWriter);
        assert!(!ready.allows(&VolumeAsk { namespace: "other".into(), ..ask.clone() }));
        assert!(ready.allows(&VolumeAsk { claimed: Some(ready.id), ..ask.clone() }));
        assert!(!ready.allows(&VolumeAsk { claimed: Some(HostVolumeId::default()), ..ask.clone() }));
        for state in [VolumeState::Pending, VolumeState::Unavailable] {
            assert!(!HostVolume { state, ..ready.clone() }.allows(&ask), "{state}");
        }
        assert!("single-node".parse::<AccessMode>().is_err());
    }

    #[test]
    fn a_volume_of_another_attachment_mode_is_not_used() {
        let volume = crate::testing::host_volume(1, "data");
        let allows = |mode: &str| {
            let request = VolumeRequest { attachment_mode: mode.into(), ..request(false, "single-node-writer") };
            volume.allows(&VolumeAsk::of(&request, &volume.namespace, 0).unwrap())
        };
        assert_eq!(["file-system", "block-device"].map(allows), [true, false]);
    }
}
