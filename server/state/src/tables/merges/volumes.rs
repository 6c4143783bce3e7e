//! Deletions and owners of volumes outlast the loading of a backup.

use std::sync::Arc;

use orch_model::csi::ExternalKey;

use super::Present;
use crate::tx::Tx;

/// Volumes that were deleted without their node stay deleted.
pub(crate) fn abandoned_volumes(tx: &mut Tx<'_>, present: &Present) {
    for id in &present.state.abandoned_volumes {
        if tx.state.host_volume(id).is_none() {
            tx.abandon_volume(*id);
        }
    }
}

/// External volumes and snapshots keep their present owners.
pub(crate) fn csi_owners(tx: &mut Tx<'_>, present: &Present) {
    let is_deleted = |key: &&ExternalKey| present.state.is_csi_deleted(key);
    for key in tx.state.csi_owners.keys().filter(is_deleted).cloned().collect::<Vec<_>>() {
        tx.remove_csi_owner(&key);
    }
    for owner in present.state.csi_owners.values() {
        tx.put_csi_owner(Arc::clone(owner));
    }
}
