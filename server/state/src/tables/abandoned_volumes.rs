//! The table of host volumes that were deleted with force, while their node could not be told.
//!
//! The node may return at any time, also after its own record is gone. So an ID outlasts garbage collection and
//! restores, and is removed only if a user restores the volume from the trash.

use orch_model::HostVolumeId;

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// Whether a node that still has this volume has to delete it.
    pub fn is_volume_abandoned(&self, id: &HostVolumeId) -> bool {
        self.abandoned_volumes.contains(id)
    }
}

impl Tx<'_> {
    pub(crate) fn abandon_volume(&mut self, id: HostVolumeId) {
        self.digest.id(DigestTag::AbandonedVolume, id.as_uuid(), &[]);
        self.state.abandoned_volumes.insert(id);
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.abandoned_volumes.iter().try_for_each(|id| writer.put(RecordTag::AbandonedVolume, id))
}

pub(crate) fn load(loader: &mut SnapshotLoader, id: HostVolumeId) {
    loader.state.abandoned_volumes.insert(id);
}
