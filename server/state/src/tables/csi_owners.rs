//! The table of the owners of external volumes and snapshots.
//!
//! A record ends only with the data: it outlasts a deregistration, its namespace, garbage collection and a restore.

use std::sync::Arc;

use orch_model::csi::{ExternalKey, ExternalKind, Ownership};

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
            let same = volumes.filter(|it| it.external_id == key.id && it.plugin_id == key.plugin_id);
            same.min_by_key(|it| it.create_index).map(|it| Arc::new(it.ownership()))
        };
        self.csi_owners.get(key).cloned().or_else(first_registered)
    }
}

impl Tx<'_> {
    pub(crate) fn put_csi_owner(&mut self, owner: Arc<Ownership>) {
        self.digest.name(DigestTag::CsiOwner, &format!("{}@{}", owner.key, owner.namespace), &[]);
        self.state.csi_owners.insert(owner.key.clone(), owner);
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
