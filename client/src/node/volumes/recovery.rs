//! Volumes that return: from the trash, or into the state of servers that have forgotten them.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use orch_api::volume::{HostVolume, HostVolumeCapability, HostVolumeInfo, HostVolumeReport, HostVolumeRequest};
use orch_api::volume_trash::{NodeTrashQuery, TrashEntry, TrashListing};
use orch_host::tree;
use orch_model::volume::{AccessMode, VolumeCapability};
use orch_model::{HostVolumeId, StateIndex};
use orch_volumes::archive;
use orch_volumes::plugins::{Created, MKDIR, VolumeOrder};
use tracing::{info, warn};
use uuid::Uuid;

use super::trash::{Origin, Trashed, sync_directory};
use super::{HostVolumeError, HostVolumes, order_for, plugin_order, volume_info};
use crate::state::StoredVolume;

impl HostVolumes {
    /// All that servers need to list a volume again. Blocks.
    pub(crate) fn report(&self, id: HostVolumeId) -> Result<HostVolumeReport, HostVolumeError> {
        // A deletion under way ends first.
        let _turn = self.changing.lock();
        let volume = self.get(id)?;
        Ok(HostVolumeReport { volume: self.definition(id, &volume), move_id: volume.move_id.0 })
    }

    /// Finds the volumes that were moved into a new `host_volumes_dir` while the agent was stopped.
    pub(super) fn follow_moved_directory(&self) {
        let known = self.dynamic.lock().clone();
        for (id, volume) in known {
            let Some(order) = plugin_order(id, &volume).filter(VolumeOrder::is_built_in) else { continue };
            let Some(former) = self.plugins.at_place_of(&order, &volume.path) else { continue };
            // While both are there, the one that tasks have used stays in force.
            if former.storage(&order).exists() || !self.plugins.storage(&order).exists() {
                continue;
            }
            let moved = StoredVolume { path: self.plugins.path(&order), ..volume };
            // Recorded first, so that the old directory cannot return once a task has written to the new one.
            if let Err(error) = self.state.put_volume(id, &moved) {
                warn!(volume_id = %id, error, "cannot record the new path of a host volume");
                continue;
            }
            info!(volume_id = %id, path = %moved.path.display(), "host volume found in the new directory of volumes");
            self.dynamic.lock().insert(id, moved);
        }
    }

    pub(crate) fn list_trash(&self, query: &NodeTrashQuery) -> TrashListing {
        self.listing(&self.trash.select(|entry| is_asked_for(query, entry)))
    }

    /// Blocks.
    pub(crate) fn empty_trash(&self, query: &NodeTrashQuery) -> TrashListing {
        self.listing(&self.trash.erase_all(|entry| is_asked_for(query, entry), "emptied"))
    }

    /// Makes the entry of the trash with the request's ID a volume. Idempotent. Blocks.
    pub(crate) fn restore_from_trash(&self, request: &HostVolumeRequest) -> Result<HostVolumeInfo, HostVolumeError> {
        let id: HostVolumeId = request.id.parse().map_err(|_| HostVolumeError::InvalidId(request.id.clone()))?;
        let _turn = self.changing.lock();
        self.check_name(id, &request.name)?;
        let present = self.get(id).ok();
        let Some(entry) = self.trash.take(id) else {
            let gone = || HostVolumeError::Conflict(format!("the trash no longer has the entry {}", id.short()));
            return present.as_ref().map(volume_info).ok_or_else(gone);
        };
        let restored = match present {
            Some(present) => Err(HostVolumeError::Conflict(format!("volume {} has the entry's ID", present.name))),
            None => self.bring_back(&entry, request),
        };
        if restored.is_err() && entry.data().exists() {
            self.trash.put_back(entry);
        } else {
            self.trash.erase(&entry, "restored");
        }
        restored
    }

    fn bring_back(&self, entry: &Trashed, request: &HostVolumeRequest) -> Result<HostVolumeInfo, HostVolumeError> {
        let id = entry.id;
        let before = &entry.record.volume;
        // The former path, for programs that know it.
        let former = before.order.clone().filter(|_| entry.record.origin == Origin::Deleted);
        let is_free = |order: &VolumeOrder| !self.plugins.storage(order).exists() && !self.plugins.home(order).exists();
        let dir_name = former.filter(is_free).map_or_else(|| Uuid::new_v4().to_string(), |order| order.dir_name);
        let plugin = before.order.as_ref().map_or(MKDIR, |order| &order.plugin).to_owned();
        let order = VolumeOrder { plugin, ..order_for(request, dir_name) };
        let volume = StoredVolume {
            name: request.name.clone(),
            namespace: request.namespace.clone(),
            path: self.plugins.path(&order),
            order: Some(order.clone()),
            move_id: StateIndex::default(),
            definition: Some(request.clone()),
            ..before.clone()
        };
        // After a crash the data then has a record in either place.
        self.record(id, &volume)?;
        let storage = self.plugins.storage(&order);
        self.take_out(entry, &order, &storage).inspect_err(|_| self.forget(id))?;
        let opened = self.plugins.restore(&order, &volume.path);
        let Created { bytes, .. } = opened.inspect_err(|_| {
            if self.plugins.close(&order).is_ok() && fs::rename(&storage, entry.data()).is_ok() {
                self.forget(id);
            }
        })?;
        let volume = StoredVolume { bytes, ..volume };
        self.record(id, &volume)?;
        info!(volume_id = %id, volume = volume.name, path = %volume.path.display(), "host volume restored from the trash");
        Ok(volume_info(&volume))
    }

    /// Puts the data of an entry at `storage`, whole or not at all.
    fn take_out(&self, entry: &Trashed, order: &VolumeOrder, storage: &Path) -> Result<(), HostVolumeError> {
        let failed = |source| orch_volumes::Error::Io { action: "restore", path: storage.to_owned(), source };
        let parent = &self.plugins.volumes_dir;
        fs::create_dir_all(parent).map_err(failed)?;
        match fs::rename(entry.data(), storage) {
            // Allocations may be on another file system than volumes.
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                let draft = VolumeOrder { dir_name: format!("{}.part", order.dir_name), ..order.clone() };
                let draft_dir = self.plugins.home(&draft);
                self.copies.list_partial(&draft)?;
                self.make_room(entry.record.bytes, &order.namespace);
                tree::remove(&draft_dir).and_then(|()| fs::create_dir(&draft_dir)).map_err(failed)?;
                archive::copy(&entry.data(), &draft_dir)?;
                fs::rename(&draft_dir, storage).map_err(failed)?;
            }
            renamed => renamed.map_err(failed)?,
        }
        // The data has left the trash, so an error must not undo the record.
        let _synced_with_the_next_write = sync_directory(parent);
        Ok(())
    }

    fn listing(&self, entries: &[Trashed]) -> TrashListing {
        let entries = entries.iter().map(|entry| self.trash_entry(entry)).collect();
        let mut listing = TrashListing { entries, ..TrashListing::default() };
        listing.keep_newest();
        listing
    }

    pub(super) fn trash_entry(&self, entry: &Trashed) -> TrashEntry {
        let origin = match entry.record.origin {
            Origin::Deleted => TrashEntry::DELETED,
            Origin::Moved(_) => TrashEntry::MOVED,
            Origin::StickyDisk => TrashEntry::STICKY_DISK,
        };
        TrashEntry {
            volume: HostVolume { host_path: String::new(), ..self.definition(entry.id, &entry.record.volume) },
            origin: origin.into(),
            node_name: String::new(),
            bytes: entry.record.bytes,
            trash_time: entry.record.trashed_at.0,
            expire_time: self.trash.expiry(entry).0,
        }
    }

    fn definition(&self, id: HostVolumeId, volume: &StoredVolume) -> HostVolume {
        let mut request = volume.definition.clone().unwrap_or_else(|| {
            let order = plugin_order(id, volume).unwrap_or_default();
            HostVolumeRequest {
                plugin_id: order.plugin,
                capacity_min_bytes: order.min_bytes,
                capacity_max_bytes: order.max_bytes,
                parameters: order.parameters,
                ..HostVolumeRequest::default()
            }
        });
        // Older servers did not tell them, and a sticky disk has none. Each job still gets the mode that it asks for.
        if request.capabilities.is_empty() {
            let capability = |access| HostVolumeCapability::new(&VolumeCapability { access, ..Default::default() });
            request.capabilities = AccessMode::ALL.map(capability).into();
        }
        HostVolume {
            id: id.to_string(),
            name: volume.name.clone(),
            namespace: volume.namespace.clone(),
            plugin_id: request.plugin_id,
            node_id: self.plugins.node_id.clone(),
            node_pool: self.plugins.node_pool.clone(),
            constraints: request.constraints,
            requested_capacity_min_bytes: request.capacity_min_bytes,
            requested_capacity_max_bytes: request.capacity_max_bytes,
            capacity_bytes: volume.bytes,
            requested_capabilities: request.capabilities,
            parameters: request.parameters,
            host_path: volume.path.to_string_lossy().into(),
            migrate: request.migrate,
            ..HostVolume::default()
        }
    }
}

fn is_asked_for(query: &NodeTrashQuery, entry: &Trashed) -> bool {
    let StoredVolume { name, namespace, .. } = &entry.record.volume;
    // A complete ID means that entry alone, also if another has it as its name.
    let is_named = *name == query.volume && query.volume.parse::<HostVolumeId>().is_err();
    let is_in_scope =
        query.namespaces.iter().any(|asked| asked == namespace || asked == NodeTrashQuery::ALL_NAMESPACES);
    is_in_scope && (is_named || entry.id.to_string().starts_with(&query.volume))
}
