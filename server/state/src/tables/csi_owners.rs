//! The table of the owners of external volumes and snapshots.
//!
//! A record ends only with the data: it outlasts a deregistration, its namespace, garbage collection and a restore.
//! A deleted volume leaves a record for good, because the storage may have copies of it.

use std::sync::Arc;

use orch_model::csi::{CsiVolume, ExternalKey, ExternalKind, Ownership};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// The owner of an external volume or a snapshot. Without a record, this visits all volumes.
    pub fn csi_owner(&self, key: &ExternalKey) -> Option<Arc<Ownership>> {
        // Volumes that were registered before rules 10 have no record.
        let first_registered = || {
            let volumes = self.csi_volumes().filter(|_| key.kind == ExternalKind::Volume);
            let same = volumes.filter(|volume| volume.external_id == key.id && volume.plugin_id == key.plugin_id);
            same.min_by_key(|volume| volume.create_index).map(|volume| Arc::new(volume.ownership()))
        };
        self.csi_owners.get(key).cloned().or_else(first_registered)
    }

    /// Whether an external volume was deleted, and no volume has had its ID since.
    pub(crate) fn is_csi_deleted(&self, key: &ExternalKey) -> bool {
        key.kind == ExternalKind::Volume
            && !self.csi_owners.contains_key(key)
            && self.csi_owners.contains_key(&key.with_kind(ExternalKind::DeletedVolume))
    }
}

impl Tx<'_> {
    pub(crate) fn put_csi_owner(&mut self, owner: Arc<Ownership>) {
        self.digest.name(DigestTag::CsiOwner, &format!("{}@{}", owner.key, owner.namespace), &[]);
        self.state.csi_owners.insert(owner.key.clone(), owner);
    }

    /// Frees the external ID of a volume. Its first owner stays known, or a later owner could inherit the copies.
    pub(crate) fn record_csi_deletion(&mut self, volume: &CsiVolume) {
        let external = volume.external_key();
        let key = external.with_kind(ExternalKind::DeletedVolume);
        if let Some(owner) = self.state.csi_owner(&external).filter(|_| !self.state.csi_owners.contains_key(&key)) {
            self.put_csi_owner(Arc::new(Ownership { key, ..Ownership::clone(&owner) }));
        }
        self.remove_csi_owner(&external);
    }

    pub(crate) fn remove_csi_owner(&mut self, key: &ExternalKey) {
        self.digest.name(DigestTag::Gone, &key.to_string(), &[]);
        self.state.csi_owners.remove(key);
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.csi_owners.values().try_for_each(|owner| writer.put(RecordTag::CsiOwner, &**owner))
}

pub(crate) fn load(loader: &mut SnapshotLoader, owner: Ownership) {
    loader.state.csi_owners.insert(owner.key.clone(), Arc::new(owner));
}
