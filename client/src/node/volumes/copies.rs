//! Copies of volumes that are not in force on this node: those that arrive in a move, and those that have left.
//!
//! Each is listed in a file with the time of its removal, before its directory exists or its record is deleted.

use std::collections::BTreeMap;
use std::io::Read;
use std::path::PathBuf;
use std::sync::Arc;

use orch_api::volume::{HostVolumeInfo, HostVolumeRequest};
use orch_failure::ErrorChain;
use orch_host::files::{self, Durability, Mode};
use orch_model::{HostVolumeId, Nanos, StateIndex, Timestamp};
use orch_node_api::local::CopyRound;
use orch_volumes::archive::{self, Manifest};
use orch_volumes::plugins::{LOOP, MKDIR, Use, VolumeOrder};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::{HostVolumeError, HostVolumes, order_for, order_of, volume_info};
use crate::clock::wall_clock;
use crate::state::StoredVolume;

/// How long a node keeps a volume that has left.
const KEPT: Nanos = Nanos::from_secs(24 * 3600);

#[derive(Debug, Clone, Serialize, Deserialize)]
struct SpareCopy {
    order: VolumeOrder,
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
}

impl Copies {
    /// If the file is damaged, the copies only take space.
    pub(super) fn open(file: PathBuf) -> Self {
        let spare = std::fs::read(&file).ok().and_then(|text| serde_json::from_slice(&text).ok()).unwrap_or_default();
        Self { file, spare: Mutex::new(spare), incoming: Mutex::default() }
    }

    /// Replaces the entry of a copy; without a time, removes it.
    fn list(&self, order: &VolumeOrder, remove_at: Option<Timestamp>) -> Result<(), HostVolumeError> {
        let mut spare = self.spare.lock();
        spare.retain(|copy| copy.order.dir_name != order.dir_name);
        // One old copy of a volume is enough.
        let older = spare.iter_mut().filter(|copy| copy.order.id == order.id && remove_at > Some(Timestamp::NONE));
        older.for_each(|copy| copy.remove_at = Timestamp::NONE);
        spare.extend(remove_at.map(|remove_at| SpareCopy { order: order.clone(), remove_at }));
        let write = || files::replace(&self.file, &serde_json::to_vec(&*spare)?, Mode::OwnerOnly, Durability::Synced);
        write().map_err(|error| HostVolumeError::NotRecorded(error.to_string()))
    }

    fn incoming(&self, id: HostVolumeId) -> Option<Arc<IncomingCopy>> {
        self.incoming.lock().get(&id).cloned()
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
        self.copies.list(&order, Some(Timestamp::NONE))?;
        let volume = StoredVolume { move_id, ..self.made(order, Use::Idle)? };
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
            let present = self.dynamic.lock().get(&id).filter(|it| it.move_id == round.move_id).map(volume_info);
            present.ok_or_else(|| orch_volumes::Error::Interrupted("the node no longer has the copy".into()).into())
        };
        let Some(copy) = self.copies.incoming(id).filter(is_current) else { return arrived() };
        let mut manifest = copy.manifest.lock();
        if self.copies.incoming(id).filter(is_current).is_none() {
            return arrived();
        }
        let done = archive::apply_changes(&copy.volume.path, &mut manifest, changes, &|_| {})?;
        info!(volume_id = %id, files = done.files, bytes = done.bytes, is_last = round.is_last, "changes of a host volume copied");
        if round.is_last {
            let _turn = self.changing.lock();
            self.check_name(id, &copy.volume.name)?;
            self.record(id, &copy.volume)?;
            self.copies.incoming.lock().remove(&id);
            order_of(id, &copy.volume).map(|order| self.copies.list(&order, None)).transpose()?;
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
        order_of(id, &volume).map(|order| self.copies.list(&order, Some(wall_clock().plus(KEPT)))).transpose()?;
        self.forget(id);
        info!(volume_id = %id, volume = volume.name, path = %volume.path.display(), "host volume has left: its files are kept for a day");
        Ok(())
    }

    fn discard_incoming(&self, id: HostVolumeId, seen: StateIndex) -> Result<(), HostVolumeError> {
        let Some(copy) = self.copies.incoming(id).filter(|copy| copy.volume.move_id <= seen) else { return Ok(()) };
        let _round = copy.take_over();
        let _turn = self.changing.lock();
        self.copies.incoming.lock().retain(|_, other| !Arc::ptr_eq(other, &copy));
        order_of(id, &copy.volume).map_or(Ok(()), |order| self.remove_copy(&order))
    }

    pub(super) fn remove_expired_copies(&self, now: Timestamp) {
        self.remove_copies(&|copy| copy.remove_at <= now);
    }

    pub(super) fn remove_copies_of(&self, id: HostVolumeId) {
        self.remove_copies(&|copy| copy.order.id.parse() == Ok(id));
    }

    /// The copies that volumes have left: whose each is, where it lies, and until when.
    pub(super) fn old_copies(&self) -> Vec<(HostVolumeId, PathBuf, Timestamp)> {
        let spare = self.copies.spare.lock();
        let kept = spare.iter().filter(|copy| !copy.remove_at.is_none());
        kept.filter_map(|it| Some((it.order.id.parse().ok()?, self.plugins.home(&it.order), it.remove_at))).collect()
    }

    fn remove_copies(&self, which: &dyn Fn(&SpareCopy) -> bool) {
        let chosen: Vec<_> = self.copies.spare.lock().iter().filter(|copy| which(copy)).cloned().collect();
        for SpareCopy { order, .. } in chosen {
            let _turn = self.changing.lock();
            let is_filled = self.copies.incoming.lock().values().any(|copy| copy.volume.order.as_ref() == Some(&order));
            if !is_filled && let Err(error) = self.remove_copy(&order) {
                warn!(volume_id = order.id, error = %ErrorChain(&error), "cannot remove an old copy of a host volume");
            }
        }
    }

    /// Removes the files unless they are in force, as after a crash between the two writes of an arrival or a departure.
    fn remove_copy(&self, order: &VolumeOrder) -> Result<(), HostVolumeError> {
        let home = self.plugins.home(order);
        if !self.dynamic.lock().values().any(|volume| volume.path.starts_with(&home)) {
            self.plugins.delete(order, &home)?;
        }
        self.copies.list(order, None)
    }
}
