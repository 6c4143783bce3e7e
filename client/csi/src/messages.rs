//! The messages of CSI, and their conversions from and to the model.

use std::collections::BTreeSet;

use orch_model::csi::calls::{ExternalSnapshot, ExternalVolume};
use orch_model::csi::{ControllerFeature, CsiAccess, CsiCapability, CsiVolume, NodeFeature, VolumeSecrets};
use orch_model::volume::AttachmentMode;

pub(crate) use self::generated::*;

#[allow(unreachable_pub, clippy::all, reason = "generated")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/csi.v1.rs"));
}

/// The numbers of a plugin's own capabilities.
pub(crate) const HAS_CONTROLLER: i32 = 1;
pub(crate) const HAS_TOPOLOGY: i32 = 2;

/// In the order of their numbers, from 1.
pub(crate) const CONTROLLER_FEATURES: [ControllerFeature; 12] = {
    use ControllerFeature::*;
    [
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
    ]
};

/// In the order of their numbers, from 1.
pub(crate) const NODE_FEATURES: [NodeFeature; 4] =
    [NodeFeature::Stage, NodeFeature::Stats, NodeFeature::Expand, NodeFeature::Condition];

impl Capabilities {
    pub(crate) fn has(&self, number: i32) -> bool {
        self.capabilities.iter().any(|capability| capability.kind.as_ref().is_some_and(|kind| kind.number == number))
    }

    /// Whether a plugin says that it expands only volumes that no node has.
    pub(crate) fn expands_only_offline(&self) -> bool {
        const ONLINE: i32 = 1;
        const OFFLINE: i32 = 2;
        let kinds: Vec<_> =
            self.capabilities.iter().filter_map(|capability| Some(capability.expansion.as_ref()?.number)).collect();
        kinds.contains(&OFFLINE) && !kinds.contains(&ONLINE)
    }

    /// The features in `known` that the plugin has. They are numbered from 1.
    pub(crate) fn among<T: Ord + Copy>(&self, known: &[T]) -> BTreeSet<T> {
        known.iter().zip(1..).filter(|(_, number)| self.has(*number)).map(|(feature, _)| *feature).collect()
    }
}

impl VolumeCapability {
    pub(crate) fn of(capability: CsiCapability, volume: &CsiVolume, secrets: &VolumeSecrets) -> Self {
        let mode = match capability.access {
            CsiAccess::SingleNodeWriter => 1,
            CsiAccess::SingleNodeReaderOnly => 2,
            CsiAccess::MultiNodeReaderOnly => 3,
            CsiAccess::MultiNodeSingleWriter => 4,
            CsiAccess::MultiNodeMultiWriter => 5,
        };
        let is_block = capability.attachment == AttachmentMode::BlockDevice;
        let mount = volume_capability::Mount {
            fs_type: volume.fs_type.clone(),
            mount_flags: secrets.mount_flags.reveal().clone(),
        };
        Self {
            block: is_block.then_some(Empty {}),
            mount: (!is_block).then_some(mount),
            access_mode: Some(volume_capability::AccessMode { mode }),
        }
    }

    pub(crate) fn all_of(volume: &CsiVolume, secrets: &VolumeSecrets) -> Vec<Self> {
        volume.capabilities.iter().map(|capability| Self::of(*capability, volume, secrets)).collect()
    }
}

impl CapacityRange {
    /// `None` for a volume of any size.
    pub(crate) fn of(volume: &CsiVolume) -> Option<Self> {
        let [required_bytes, limit_bytes] =
            [volume.range.min, volume.range.max].map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX));
        (required_bytes > 0 || limit_bytes > 0).then_some(Self { required_bytes, limit_bytes })
    }
}

/// A size or a limit, where a negative number means unknown.
pub(crate) fn amount(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

impl From<Volume> for ExternalVolume {
    fn from(volume: Volume) -> Self {
        let source = volume.content_source.unwrap_or_default();
        Self {
            id: volume.volume_id,
            capacity: amount(volume.capacity_bytes),
            context: volume.volume_context,
            topologies: volume.accessible_topology.into_iter().map(|place| place.segments).collect(),
            snapshot_id: source.snapshot.unwrap_or_default().id,
            clone_id: source.volume.unwrap_or_default().id,
            ..Self::default()
        }
    }
}

impl From<SnapshotEntry> for ExternalSnapshot {
    fn from(entry: SnapshotEntry) -> Self {
        let snapshot = entry.snapshot.unwrap_or_default();
        Self {
            id: snapshot.snapshot_id,
            source: snapshot.source_volume_id,
            size: amount(snapshot.size_bytes),
            created: snapshot.creation_time.unwrap_or_default().seconds,
            is_ready: snapshot.ready_to_use,
        }
    }
}
