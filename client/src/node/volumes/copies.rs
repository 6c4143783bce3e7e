//! The copies that moves of volumes make on this node.
//!
//! One that arrives is listed in a file before its directory exists, so that it is removed after a crash. One that has left
//! goes into the trash.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use orch_api::volume::{HostVolumeInfo, HostVolumeRequest};
use orch_failure::ErrorChain;
use orch_host::files::{self, Durability, Mode};
use orch_model::{HostVolumeId, StateIndex, Timestamp};
use orch_node_api::local::{CopyRound, Disposal};
use orch_volumes::archive::{self, Manifest};
use orch_volumes::plugins::{LOOP, MKDIR, Use, VolumeOrder};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::trash::Origin;
use super::{HostVolumeError, HostVolumes, order_for, plugin_order, volume_info};
use crate::state::StoredVolume;

#[derive(Debug, Clone, Serialize, Deserialize)]
struct SpareCopy {
    order: VolumeOrder,
    /// Set only by agents of 0.3.0, which listed the volumes that had left here.
    remove_at: Timestamp,
}

/// A copy that a move is filling. It does not outlive the agent, because its manifest does not.
#[derive(Debug)]
struct IncomingCopy {
    volume: StoredVolume,
    /// Locked for the whole of a round.
    manifest: Mutex<Manifest>,
    /// Ends the round in progress.
    interrupt: Mutex<CancellationToken>,
}

impl IncomingCopy {
    /// Waits for the end of the round in progress, whose sender may have gone without a word.
    fn take_over(&self) -> parking_lot::MutexGuard<'_, Manifest> {
        std::mem::take(&mut *self.interrupt.lock()).cancel();
        self.manifest.lock()
    }
}

#[derive(Debug)]
pub(super) struct Copies {
    file: PathBuf,
    spare: Mutex<Vec<SpareCopy>>,
    incoming: Mutex<BTreeMap<HostVolumeId, Arc<IncomingCopy>>>,
    /// Volumes of which a round was sent since the agent began to leave; `None` before that.
    outgoing: Mutex<Option<BTreeSet<HostVolumeId>>>,
}

impl Copies {
    /// If the file is damaged, the copies only take space.
    pub(super) fn open(file: PathBuf) -> Self {
        let spare = std::fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        Self { file, spare: Mutex::new(spare), incoming: Mutex::default(), outgoing: Mutex::default() }
    }

    pub(super) fn list_partial(&self, order: &VolumeOrder) -> Result<(), HostVolumeError> {
        self.replace(order, Some(SpareCopy { order: order.clone(), remove_at: Timestamp::NONE }))
    }

    fn replace(&self, order: &VolumeOrder, entry: Option<SpareCopy>) -> Result<(), HostVolumeError> {
        let mut spare = self.spare.lock();
        spare.retain(|copy| copy.order.dir_name != order.dir_name);
        spare.extend(entry);
        let write = || files::replace(&self.file, &serde_json::to_vec(&*spare)?, Mode::OwnerOnly, Durability::Synced);
        write().map_err(|error| HostVolumeError::NotRecorded(error.to_string()))
    }

    fn incoming(&self, id: HostVolumeId) -> Option<Arc<IncomingCopy>> {
        self.incoming.lock().get(&id).cloned()
    }
}

impl HostVolumes {
    /// Begins to note the volumes that move away.
    pub(crate) fn expect_departures(&self) {
        *self.copies.outgoing.lock() = Some(BTreeSet::new());
    }

    pub(crate) fn note_departure(&self, id: HostVolumeId) {
        if let Some(outgoing) = &mut *self.copies.outgoing.lock() {
            outgoing.insert(id);
        }
    }

    /// Whether a drain takes the volume along. The records of older agents do not say so, but a round of its move does.
    pub(crate) fn leaves_in_drain(&self, id: HostVolumeId) -> bool {
        let migrates = self
            .dynamic
            .lock()
            .get(&id)
            .and_then(|volume| volume.definition.as_ref())
            .is_some_and(|definition| definition.migrate);
        migrates || self.copies.outgoing.lock().as_ref().is_some_and(|outgoing| outgoing.contains(&id))
    }
}

// All of these block.
impl HostVolumes {
    /// Creates the copy of a move unless it exists, and returns its manifest.
    pub(crate) fn prepare_copy(
        &self,
        request: &HostVolumeRequest,
        move_id: StateIndex,
    ) -> Result<Vec<u8>, HostVolumeError> {
        let id: HostVolumeId = request.id.parse().map_err(|_| HostVolumeError::InvalidId(request.id.clone()))?;
        match self.copies.incoming(id) {
            Some(copy) if copy.volume.move_id == move_id => return Ok(copy.take_over().encode()),
            Some(copy) if copy.volume.move_id > move_id => {
                return Err(HostVolumeError::Conflict("the move has ended".into()));
            }
            Some(_) | None => self.discard_incoming(id, move_id)?,
        }
        let _turn = self.changing.lock();
        if let Some(present) = self.dynamic.lock().get(&id) {
            // The answer to the last round may have been lost.
            return if present.move_id == move_id {
                Ok(Vec::new())
            } else {
                Err(HostVolumeError::NameTaken(request.name.clone()))
            };
        }
        self.check_name(id, &request.name)?;
        if !matches!(request.plugin_id.as_str(), MKDIR | LOOP) {
            return Err(HostVolumeError::Conflict("only volumes of built-in plugins can move".into()));
        }
        // With a name of its own, it is not confused with an older copy, even if nodes share their directory of volumes.
        let order = order_for(request, format!("{id}.{move_id}"));
        self.copies.list_partial(&order)?;
        let volume = StoredVolume { move_id, definition: Some(request.clone()), ..self.made(order, Use::Idle, 0)? };
        let copy = IncomingCopy { volume, manifest: Mutex::default(), interrupt: Mutex::default() };
        self.copies.incoming.lock().insert(id, copy.into());
        Ok(Vec::new())
    }

    /// Cancelled when the round that is about to begin has to end.
    pub(crate) fn copy_interrupt(&self, id: HostVolumeId) -> CancellationToken {
        self.copies.incoming(id).map(|copy| copy.interrupt.lock().clone()).unwrap_or_default()
    }

    /// Applies a round. After the last, the volume is one of this node.
    pub(crate) fn update_copy(
        &self,
        id: HostVolumeId,
        changes: &mut dyn Read,
        round: CopyRound,
    ) -> Result<HostVolumeInfo, HostVolumeError> {
        let is_current = |copy: &Arc<IncomingCopy>| copy.volume.move_id == round.move_id;
        let arrived = || {
            let present =
                self.dynamic.lock().get(&id).filter(|volume| volume.move_id == round.move_id).map(volume_info);
            present.ok_or_else(|| orch_volumes::Error::Interrupted("the node no longer has the copy".into()).into())
        };
        let Some(copy) = self.copies.incoming(id).filter(is_current) else { return arrived() };
        let mut manifest = copy.manifest.lock();
        if self.copies.incoming(id).filter(is_current).is_none() {
            return arrived();
        }
        // A volume with a size has got its room already.
        let make_room = |bytes| self.make_room(if copy.volume.bytes == 0 { bytes } else { 0 }, &copy.volume.namespace);
        let done = archive::apply_changes(&copy.volume.path, &mut manifest, changes, &make_room)?;
        info!(volume_id = %id, files = done.files, bytes = done.bytes, is_last = round.is_last, "changes of a host volume copied");
        if round.is_last {
            let _turn = self.changing.lock();
            self.check_name(id, &copy.volume.name)?;
            self.record(id, &copy.volume)?;
            self.copies.incoming.lock().remove(&id);
            plugin_order(id, &copy.volume).map(|order| self.copies.replace(&order, None)).transpose()?;
        }
        Ok(volume_info(&copy.volume))
    }

    /// Gives up the copies from before `seen`. A newer one belongs to a move that the caller did not know.
    pub(crate) fn drop_copy(&self, id: HostVolumeId, seen: StateIndex) -> Result<(), HostVolumeError> {
        self.discard_incoming(id, seen)?;
        let _turn = self.changing.lock();
        let Some(volume) = self.dynamic.lock().get(&id).filter(|volume| volume.move_id <= seen).cloned() else {
            return Ok(());
        };
        self.dispose(id, &volume, Origin::Moved(id), Disposal::Trash)?;
        self.forget(id);
        info!(volume_id = %id, volume = volume.name, path = %volume.path.display(), "host volume has left");
        Ok(())
    }

    fn discard_incoming(&self, id: HostVolumeId, seen: StateIndex) -> Result<(), HostVolumeError> {
        let Some(copy) = self.copies.incoming(id).filter(|copy| copy.volume.move_id <= seen) else { return Ok(()) };
        let _round = copy.take_over();
        let _turn = self.changing.lock();
        self.copies.incoming.lock().retain(|_, other| !Arc::ptr_eq(other, &copy));
        plugin_order(id, &copy.volume)
            .map_or(Ok(()), |order| self.remove_copy(&SpareCopy { order, remove_at: Timestamp::NONE }))
    }

    /// Removes the listed copies that no move is filling.
    pub(super) fn remove_spare_copies(&self) {
        let _turn = self.changing.lock();
        let spare = self.copies.spare.lock().clone();
        for copy in spare {
            let order = Some(&copy.order);
            let is_filled = self.copies.incoming.lock().values().any(|copy| copy.volume.order.as_ref() == order);
            if !is_filled && let Err(error) = self.remove_copy(&copy) {
                warn!(volume_id = copy.order.id, error = %ErrorChain(&error), "cannot remove a copy of a host volume");
            }
        }
    }

    /// Removes the files unless they are in force, as after a crash between the two writes of an arrival.
    fn remove_copy(&self, SpareCopy { order, remove_at }: &SpareCopy) -> Result<(), HostVolumeError> {
        let path = self.plugins.path(order);
        if !self.dynamic.lock().values().any(|volume| volume.made && volume.path == path) {
            let id = order.id.parse().map_err(|_| HostVolumeError::InvalidId(order.id.clone()))?;
            let name = order.name.clone();
            let namespace = order.namespace.clone();
            let copy = StoredVolume {
                name,
                namespace,
                path,
                made: true,
                order: Some(order.clone()),
                ..StoredVolume::default()
            };
            let disposal = if remove_at.is_none() { Disposal::Erase } else { Disposal::Trash };
            self.dispose(id, &copy, Origin::Moved(id), disposal)?;
        }
        self.copies.replace(order, None)
    }
}
