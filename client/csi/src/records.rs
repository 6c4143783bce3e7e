//! The node's own record of what it has mounted, or is about to. It has no secrets, and all that is needed to unmount.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};

use orch_host::files::{self, Durability, Mode};
use orch_model::csi::calls::CsiFailure;
use orch_model::csi::{VolumeKey, VolumeUse};
use orch_model::{AllocId, StateIndex};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tracing::error;

/// A volume that may be mounted on this node.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct MountRecord {
    pub(crate) key: VolumeKey,
    pub(crate) plugin_id: String,
    pub(crate) external_id: String,
    /// The epoch of the attachment.
    pub(crate) epoch: StateIndex,
    /// Below the plugin's directory; `None` if the plugin does not stage.
    pub(crate) staging: Option<PathBuf>,
    pub(crate) targets: Vec<Target>,
    /// When its last target was removed, or this agent started.
    #[serde(skip, default = "Instant::now")]
    pub(crate) idle_since: Instant,
}

/// The mount of a volume for one allocation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) alloc: AllocId,
    pub(crate) usage: VolumeUse,
    /// Whether the plugin has said that the target is mounted.
    pub(crate) is_complete: bool,
}

impl Target {
    /// The target's path below the plugin's directory.
    pub(crate) fn path(&self, volume: &VolumeKey) -> PathBuf {
        ["per-alloc", &self.alloc.to_string(), &volume.id, &mode_name(self.usage)].iter().collect()
    }
}

/// The staging path below the plugin's directory.
pub(crate) fn staging_path(volume: &VolumeKey, usage: VolumeUse) -> PathBuf {
    let of_all_users = VolumeUse { writes: !usage.capability.access.is_read_only(), ..usage };
    ["staging", volume.namespace.as_str(), &volume.id, &mode_name(of_all_users)].iter().collect()
}

/// The directory name of a capability, such as `rw-file-system-single-node-writer`.
fn mode_name(VolumeUse { capability, writes }: VolumeUse) -> String {
    format!("{}-{}-{}", if writes { "rw" } else { "ro" }, capability.attachment.as_str(), capability.access.as_str())
}

/// All records, in one file.
#[derive(Debug)]
pub(crate) struct Records {
    file: PathBuf,
    all: Mutex<BTreeMap<VolumeKey, MountRecord>>,
    writing: tokio::sync::Mutex<()>,
}

impl Records {
    /// Blocks.
    pub(crate) fn open(dir: &Path) -> Self {
        let file = dir.join("mounts.json");
        let stored: Vec<MountRecord> = match std::fs::read(&file).and_then(|text| Ok(serde_json::from_slice(&text)?)) {
            Ok(stored) => stored,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                error!(path = %file.display(), %error, "cannot read the mounts of CSI volumes: unmount those below it by hand");
                Vec::new()
            }
        };
        let all = stored.into_iter().map(|record| (record.key.clone(), record)).collect();
        Self { file, all: Mutex::new(all), writing: tokio::sync::Mutex::default() }
    }

    pub(crate) fn get(&self, volume: &VolumeKey) -> Option<MountRecord> {
        self.all.lock().get(volume).cloned()
    }

    pub(crate) fn all(&self) -> Vec<MountRecord> {
        self.all.lock().values().cloned().collect()
    }

    /// Returns once the record is on the disk.
    pub(crate) async fn put(&self, record: &MountRecord) -> Result<(), CsiFailure> {
        self.note(record);
        self.save().await
    }

    /// Changes a record in a way that a later agent can reconstruct. The change is saved with the next write.
    pub(crate) fn note(&self, record: &MountRecord) {
        self.all.lock().insert(record.key.clone(), record.clone());
    }

    /// A full disk must not keep a volume on this node, and undoing a record twice is harmless.
    pub(crate) async fn remove(&self, volume: &VolumeKey) {
        self.all.lock().remove(volume);
        if let Err(error) = self.save().await {
            error!(%volume, %error, "cannot record that a CSI volume is unmounted");
        }
    }

    async fn save(&self) -> Result<(), CsiFailure> {
        let _turn = self.writing.lock().await;
        let file = self.file.clone();
        let records = self.all();
        let write = move || {
            // A node that only mounts shares has no plugin that has created the directory.
            file.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            files::replace(&file, &serde_json::to_vec(&records)?, Mode::OwnerOnly, Durability::Synced)
        };
        let written = tokio::task::spawn_blocking(write).await.map_err(io::Error::other).flatten();
        written.map_err(|error| CsiFailure::refused(format!("cannot write {}: {error}", self.file.display())))
    }
}
