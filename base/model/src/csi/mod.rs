//! Volumes that plugins provide through the Container Storage Interface (CSI).
//!
//! Only volumes, their [`Attachment`]s and their [`Ownership`] are records. A claim is an allocation that asks for a volume
//! and has not ended, and a plugin is what nodes report, so neither can leak.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::ids::{Namespace, Secret, StateIndex};
use crate::job::CsiMountOptions;
use crate::keyring::{Sealed, SealedRecord};
use crate::time::Timestamp;

mod attachment;
pub mod calls;
mod external;
mod plugin;
mod share;
mod usage;

pub use crate::node::csi_plugins::{ControllerFeature, NodeFeature, NodeService, PluginReport, PluginRole, Topology};
pub use attachment::{Attachment, AttachmentState};
pub use external::{ExternalKey, ExternalKind, Ownership};
pub use plugin::FENCES_ADVICE;
pub use share::{BUILT_IN_PREFIX, Protocol, Share};
pub use usage::{CsiAccess, CsiAsk, CsiCapability, VolumeUse};

/// Maximum length in bytes of the ID of a volume or a plugin.
pub const MAX_ID: usize = 128;

/// Checks the ID of a volume or a plugin, which becomes the name of a directory on nodes.
pub fn check_id(id: &str) -> Result<(), &'static str> {
    if id.len() > MAX_ID {
        Err("is longer than 128 bytes")
    } else if matches!(id, "" | "." | "..") || id.contains(|letter: char| letter == '/' || letter.is_control()) {
        Err("must be usable as the name of a directory")
    } else {
        Ok(())
    }
}

/// Whether a node's topology has all segments of the required topology.
pub fn is_within(place: &Topology, topology: &Topology) -> bool {
    topology.iter().all(|(name, value)| place.get(name) == Some(value))
}

/// Identifies a CSI volume.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct VolumeKey {
    pub namespace: Namespace,
    pub id: String,
}

impl VolumeKey {
    pub fn new(namespace: &Namespace, id: &str) -> Self {
        Self { namespace: namespace.clone(), id: id.to_owned() }
    }

    /// The record that the volume's secrets are encrypted for.
    pub fn sealed_record(&self) -> SealedRecord {
        SealedRecord::CsiVolume { namespace: self.namespace.clone(), id: self.id.clone() }
    }
}

impl fmt::Display for VolumeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.id, self.namespace)
    }
}

/// A volume in a storage system.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct CsiVolume {
    pub key: VolumeKey,
    /// The name under which the plugin creates it.
    pub name: String,
    pub plugin_id: String,
    /// Namespace of the plugin's jobs. No other namespace may run a plugin with that ID, which would get the secrets.
    pub plugin_namespace: Namespace,
    /// Its ID in the storage system.
    pub external_id: String,
    /// Whether the plugin's controller attaches it to a node before the node mounts it.
    pub needs_attaching: bool,
    pub capabilities: Vec<CsiCapability>,
    /// The requested size.
    pub range: CapacityRange,
    /// Size in bytes, as the plugin reported it; 0 if unknown.
    pub capacity: u64,
    pub parameters: BTreeMap<String, String>,
    /// Opaque values that the plugin needs in later calls.
    pub context: BTreeMap<String, String>,
    /// A node must match one of these to use the volume. Empty for any node.
    pub topologies: Vec<Topology>,
    pub required_topologies: Vec<Topology>,
    pub preferred_topologies: Vec<Topology>,
    /// External ID of the snapshot that it was created from; may be empty.
    pub snapshot_id: String,
    /// External ID of the volume that it is a copy of; may be empty.
    pub clone_id: String,
    pub fs_type: String,
    /// Whether `secrets` contains mount flags.
    pub has_mount_flags: bool,
    /// Its [`VolumeSecrets`] as JSON, if the volume has secrets.
    pub secrets: Option<Sealed>,
    /// Whether the plugin may have been asked to delete it.
    pub deleting: bool,
    /// Whether this volume counts as identical to every volume with its plugin and external ID. Earlier rules let a
    /// context tell them apart.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_known_by_external_id: bool,
    /// Whether the plugin has expanded it, and has left its file system to the nodes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_growing: bool,
    pub create_index: StateIndex,
    /// Index of the last change to the volume, its users or its attachments.
    pub modify_index: StateIndex,
    pub create_time: Timestamp,
    pub modify_time: Timestamp,
}

impl CsiVolume {
    /// Whether a node with this topology can use the volume.
    pub fn is_reachable_from(&self, place: &Topology) -> bool {
        self.topologies.is_empty() || self.topologies.iter().any(|topology| is_within(place, topology))
    }

    /// Whether each of its topologies contradicts each of the required topologies.
    pub fn is_misplaced(&self) -> bool {
        let agree = |own: &Topology, required: &Topology| {
            own.iter().all(|(name, value)| required.get(name).is_none_or(|wanted| wanted == value))
        };
        let is_required = |own| self.required_topologies.iter().any(|required| agree(own, required));
        !self.topologies.is_empty() && !self.required_topologies.is_empty() && !self.topologies.iter().any(is_required)
    }

    /// Whether one of its capabilities permits the given capability.
    pub fn offers(&self, asked: CsiCapability) -> bool {
        self.capabilities.iter().any(|own| own.attachment == asked.attachment && own.access.covers(asked.access))
    }

    /// A copy for a node, which gets the secrets decrypted.
    #[must_use]
    pub fn without_secrets(&self) -> Self {
        Self { secrets: None, ..self.clone() }
    }

    /// Overrides the mount options with those of a job, key by key.
    pub fn override_options(&mut self, secrets: &mut VolumeSecrets, options: &CsiMountOptions) {
        if !options.fs_type.is_empty() {
            self.fs_type.clone_from(&options.fs_type);
        }
        if !options.mount_flags.is_empty() {
            secrets.mount_flags = Secret::new(options.mount_flags.clone());
        }
    }
}

/// Limits on the size of a volume in bytes; 0 for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CapacityRange {
    pub min: u64,
    pub max: u64,
}

/// The parts of a volume that are stored encrypted.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeSecrets {
    pub values: Secret<BTreeMap<String, String>>,
    /// They often contain a password.
    pub mount_flags: Secret<Vec<String>>,
}

impl VolumeSecrets {
    /// Adds values, replacing values with the same key.
    #[must_use]
    pub fn with(self, more: BTreeMap<String, String>) -> Self {
        Self { values: Secret::new(self.values.reveal().clone().into_iter().chain(more).collect()), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_cannot_leave_its_directory() {
        for id in ["", ".", "..", "a/b", "a\0", &"x".repeat(MAX_ID + 1)] {
            assert!(check_id(id).is_err(), "{id:?}");
        }
        for id in ["data[0]", "org.example.nfs", &"x".repeat(MAX_ID)] {
            assert_eq!(check_id(id), Ok(()));
        }
    }

    #[test]
    fn a_node_needs_all_segments_of_one_topology() {
        let place =
            |pairs: &[(&str, &str)]| pairs.iter().map(|(name, value)| ((*name).into(), (*value).into())).collect();
        let topologies = vec![place(&[("zone", "a"), ("rack", "1")]), place(&[("zone", "b")])];
        let volume = CsiVolume { topologies, ..CsiVolume::default() };
        assert!(volume.is_reachable_from(&place(&[("zone", "b"), ("rack", "7")])));
        assert!(!volume.is_reachable_from(&place(&[("zone", "a")])));
        assert!(CsiVolume::default().is_reachable_from(&place(&[])));

        let required = |pairs| CsiVolume { required_topologies: vec![place(pairs)], ..volume.clone() };
        assert!(!required(&[("zone", "a")]).is_misplaced() && !volume.is_misplaced());
        assert!(required(&[("zone", "a"), ("rack", "2")]).is_misplaced());
    }
}
