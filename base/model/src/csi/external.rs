//! Volumes and snapshots in a storage system, and the namespaces that they belong to.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{CsiVolume, Topology};
use crate::ids::Namespace;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ExternalKind {
    Volume,
    Snapshot,
    /// A volume that was deleted. Its ID is free again, but its snapshots and clones keep its owner.
    DeletedVolume,
}

/// Identifies a volume or a snapshot in a storage system, under whichever IDs it is registered.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ExternalKey {
    pub plugin_id: String,
    pub kind: ExternalKind,
    pub id: String,
}

impl ExternalKey {
    pub fn volume(plugin_id: &str, id: &str) -> Self {
        Self { plugin_id: plugin_id.to_owned(), kind: ExternalKind::Volume, id: id.to_owned() }
    }

    pub fn snapshot(plugin_id: &str, id: &str) -> Self {
        Self { kind: ExternalKind::Snapshot, ..Self::volume(plugin_id, id) }
    }

    /// The snapshot or the volume that data is copied from, if either is named.
    pub fn source(plugin_id: &str, snapshot_id: &str, volume_id: &str) -> Option<Self> {
        match (snapshot_id, volume_id) {
            ("", "") => None,
            ("", volume) => Some(Self::volume(plugin_id, volume)),
            (snapshot, _) => Some(Self::snapshot(plugin_id, snapshot)),
        }
    }

    /// The same ID as another kind of data.
    pub fn with_kind(&self, kind: ExternalKind) -> Self {
        Self { kind, ..self.clone() }
    }
}

impl fmt::Display for ExternalKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.kind {
            ExternalKind::DeletedVolume => write!(f, "deleted volume {:?}", self.id),
            ExternalKind::Volume => write!(f, "external volume {:?}", self.id),
            ExternalKind::Snapshot => write!(f, "snapshot {:?}", self.id),
        }
    }
}

/// The namespace that had an external volume or a snapshot first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub key: ExternalKey,
    pub namespace: Namespace,
    /// Where the data lies; empty if every node reaches it.
    pub topologies: Vec<Topology>,
}

impl CsiVolume {
    pub fn external_key(&self) -> ExternalKey {
        ExternalKey::volume(&self.plugin_id, &self.external_id)
    }

    /// The ownership of the external volume, if this volume's namespace had it first.
    pub fn ownership(&self) -> Ownership {
        let namespace = self.key.namespace.clone();
        Ownership { key: self.external_key(), namespace, topologies: self.topologies.clone() }
    }

    /// The snapshot or the volume that this volume was filled from.
    pub fn source(&self) -> Option<ExternalKey> {
        ExternalKey::source(&self.plugin_id, &self.snapshot_id, &self.clone_id)
    }
}
