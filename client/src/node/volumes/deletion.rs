//! The one way by which the data of a volume or a sticky disk leaves the node: past the checks, and into the trash.
//!
//! The checks compare directories by device and inode, so that another name for a directory does not hide it.

use std::io;
use std::path::Path;

use orch_api::volume::{DeletedVolumeData, HostVolumeRequest};
use orch_failure::ErrorChain;
use orch_host::mounts;
use orch_host::tree::FileId;
use orch_model::{AllocId, Allocation, HostVolume, HostVolumeId};
use orch_node_api::local::Disposal;
use orch_volumes::plugins::{LOOP, MKDIR, Plugins, VolumeOrder};
use tracing::{info, warn};
use uuid::Uuid;

use super::trash::{Origin, Trashed};
use super::{HostVolumeError, HostVolumes, plugin_order};
use crate::state::StoredVolume;

// All of these block.
impl HostVolumes {
    /// Deletes a volume that no task uses. Unknown volumes count as deleted.
    pub(crate) fn delete(
        &self,
        id: HostVolumeId,
        definition: Option<HostVolumeRequest>,
        disposal: Disposal,
    ) -> Result<DeletedVolumeData, HostVolumeError> {
        let turn = self.changing.lock();
        let known = self.dynamic.lock().get(&id).cloned();
        if let Some(volume) = known {
            let volume = StoredVolume { definition: definition.or(volume.definition), ..volume };
            let has_trash = plugin_order(id, &volume).is_some_and(|order| order.is_built_in());
            if disposal == Disposal::Trash && has_trash && self.trash.is_short_of_room(&self.measure_disk) {
                return Err(HostVolumeError::Conflict(format!(
                    "the node's disk is almost full, so its trash would not keep volume {}: `volume delete -now` erases it",
                    volume.name
                )));
            }
            let dispose = |disposal| self.dispose(id, &volume, Origin::Deleted, disposal);
            // Erasing a tree can take minutes, in which no other volume could change. So it is only renamed here.
            let is_tree = plugin_order(id, &volume).is_some_and(|order| order.plugin == MKDIR);
            let stays = if disposal == Disposal::Erase && is_tree && !self.trash.is_taken(id) {
                // A full disk has no room for the entry's record.
                !dispose(Disposal::Trash).or_else(|_| dispose(Disposal::Erase))?
            } else {
                !dispose(disposal)?
            };
            info!(volume_id = %id, volume = volume.name, path = %volume.path.display(), "host volume deleted");
            self.forget(id);
            if stays {
                return Ok(DeletedVolumeData { kept_path: volume.path.to_string_lossy().into(), trashed: None });
            }
        }
        drop(turn);
        if disposal == Disposal::Erase {
            self.trash
                .erase_all(|entry| entry.id == id || entry.record.origin == Origin::Moved(id), "deleted with -now");
        }
        // Also for a repeated request, whose first answer was lost.
        let trashed = self.trash.select(|entry| entry.id == id).pop();
        Ok(DeletedVolumeData { trashed: trashed.map(|entry| self.trash_entry(&entry)), kept_path: String::new() })
    }

    /// Moves the data of a volume into the trash, or erases it. Returns false if the directory is not the agent's to remove.
    pub(super) fn dispose(
        &self,
        id: HostVolumeId,
        volume: &StoredVolume,
        origin: Origin,
        disposal: Disposal,
    ) -> Result<bool, HostVolumeError> {
        let Some(order) = plugin_order(id, volume) else { return Ok(false) };
        let plugins = self.plugins_of(&order, volume);
        if (order.is_built_in() && !plugins.is_at_home(&order, &volume.path)) || self.has_twin(id, volume) {
            return Ok(false);
        }
        self.require_sole_owner(id, volume)?;
        if disposal == Disposal::Trash && order.is_built_in() && self.trash.is_enabled() {
            self.move_to_trash(id, volume, &order, origin)?;
        }
        plugins.delete(&order, &volume.path)?;
        Ok(true)
    }

    /// The plugins as they were when they made a volume: `host_volumes_dir` may have changed since.
    fn plugins_of(&self, order: &VolumeOrder, volume: &StoredVolume) -> Plugins {
        match self.plugins.at_place_of(order, &volume.path) {
            Some(former) if order.is_built_in() => former,
            Some(_) | None => self.plugins.clone(),
        }
    }

    /// Fails if something else needs the volume's directory where it is: another volume, or a mount in it.
    pub(crate) fn require_sole_owner(&self, id: HostVolumeId, volume: &StoredVolume) -> Result<(), HostVolumeError> {
        let order = plugin_order(id, volume).filter(VolumeOrder::is_built_in);
        let home =
            order.as_ref().map_or_else(|| volume.path.clone(), |order| self.plugins_of(order, volume).home(order));
        let name = &volume.name;
        let dynamic = self.dynamic.lock().clone();
        let dynamic = dynamic.iter().filter(|(other, _)| **other != id).map(|(_, other)| (&other.name, &other.path));
        let mut others = self.configured.iter().map(|(name, other)| (name, &other.path)).chain(dynamic);
        if let Some((other, _)) = others.find(|(_, path)| mounts::contains(&home, path)) {
            return Err(HostVolumeError::Conflict(format!(
                "the files of volume {name} also belong to volume {other} of its node: remove that one first"
            )));
        }
        // A program may mount what it likes, and `loop` mounts the home.
        let Some(order) = order else { return Ok(()) };
        let own_mount = home.canonicalize().ok().filter(|_| order.plugin == LOOP);
        let inside = mounts::below(&home).unwrap_or_default();
        match inside.iter().find(|mount| Some(*mount) != own_mount.as_ref()) {
            Some(mount) => Err(HostVolumeError::Conflict(format!(
                "a file system is mounted in volume {name}, at {}: unmount it first",
                mount.display()
            ))),
            None => Ok(()),
        }
    }

    /// Whether a program has given another volume the same directory. The last of them deletes it.
    fn has_twin(&self, id: HostVolumeId, volume: &StoredVolume) -> bool {
        let Some(directory) = FileId::at(&volume.path) else { return false };
        let others = self.dynamic.lock().clone();
        others.iter().any(|(other, twin)| *other != id && twin.made && FileId::at(&twin.path) == Some(directory))
    }

    fn move_to_trash(
        &self,
        id: HostVolumeId,
        volume: &StoredVolume,
        order: &VolumeOrder,
        origin: Origin,
    ) -> Result<(), HostVolumeError> {
        let plugins = self.plugins_of(order, volume);
        let storage = plugins.storage(order);
        if std::fs::symlink_metadata(&storage).is_err_and(|error| error.kind() == io::ErrorKind::NotFound) {
            return Ok(());
        }
        plugins.close(order)?;
        // A volume that has moved keeps its ID on the other node.
        let entry_id = if origin == Origin::Deleted { id } else { HostVolumeId::from_uuid(Uuid::new_v4()) };
        let kept = StoredVolume { order: Some(order.clone()), ..volume.clone() };
        self.trash.put(entry_id, &storage, kept, origin).map(drop).map_err(|error| {
            if let Err(error) = plugins.restore(order, &volume.path) {
                warn!(volume_id = %id, error = %ErrorChain(&error), "cannot mount a host volume again");
            }
            HostVolumeError::Conflict(format!(
                "cannot move volume {} into the trash ({error}): `volume delete -now` erases it",
                volume.name
            ))
        })
    }

    pub(crate) fn has_trash(&self) -> bool {
        self.trash.is_enabled()
    }

    /// Renames the directory with the data of an allocation into the trash. Without `alloc`, its namespace is unknown.
    pub(crate) fn trash_sticky_disk(&self, id: AllocId, alloc: Option<&Allocation>, dir: &Path) -> io::Result<()> {
        let name = alloc.map_or_else(|| format!("allocation-{}", id.short()), sticky_disk_name);
        let namespace = alloc.map(|alloc| alloc.job.namespace.to_string()).unwrap_or_default();
        let volume = StoredVolume { name, namespace, made: true, ..StoredVolume::default() };
        // Not the allocation's ID: a restored backup can run that again, while a volume from its first disk has the ID.
        self.trash.put(HostVolumeId::from_uuid(Uuid::new_v4()), dir, volume, Origin::StickyDisk).map(drop)
    }

    /// Whether the trash has a sticky disk with the name that this allocation's would get.
    pub(crate) fn has_trashed_disk(&self, alloc: &Allocation) -> bool {
        let name = sticky_disk_name(alloc);
        let is_match = |entry: &Trashed| {
            let volume = &entry.record.volume;
            entry.record.origin == Origin::StickyDisk
                && volume.name == name
                && volume.namespace == alloc.job.namespace.as_str()
        };
        !self.trash.select(is_match).is_empty()
    }

    /// The copies that moves have left, with the ID of their volume.
    pub(super) fn old_copies(&self) -> Vec<(HostVolumeId, Trashed)> {
        let with_volume = |entry: Trashed| match entry.record.origin {
            Origin::Moved(volume) => Some((volume, entry)),
            Origin::Deleted | Origin::StickyDisk => None,
        };
        let moved = self.trash.select(|entry| matches!(entry.record.origin, Origin::Moved(_)));
        moved.into_iter().filter_map(with_volume).collect()
    }
}

/// `JOB-GROUP-INDEX`, as a valid name of a volume.
fn sticky_disk_name(alloc: &Allocation) -> String {
    let plain = |letter: char| if letter.is_ascii_alphanumeric() || letter == '_' { letter } else { '-' };
    let index = format!("-{}", alloc.index);
    let group = format!("{}-{}", alloc.job.id.as_str(), alloc.group_name());
    group.chars().map(plain).take(HostVolume::MAX_NAME - index.len()).chain(index.chars()).collect()
}
