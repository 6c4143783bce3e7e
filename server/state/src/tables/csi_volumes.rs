//! The table of CSI volumes, and the index of the allocations that use them.

use std::sync::Arc;

use imbl::OrdSet;
use orch_model::allocation::ClientStatus;
use orch_model::csi::{CsiVolume, VolumeKey, VolumeUse};
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::{AllocId, Allocation};

use super::SnapshotLoader;
use super::csi_plugins::controllers_on;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn csi_volume(&self, key: &VolumeKey) -> Option<&Arc<CsiVolume>> {
        self.csi_volumes.get(key)
    }

    /// All CSI volumes by namespace and ID.
    pub fn csi_volumes(&self) -> impl Iterator<Item = &Arc<CsiVolume>> {
        self.csi_volumes.values()
    }

    /// The allocations that ask for a volume and have not ended on their node. An allocation that asks twice is listed
    /// twice.
    pub fn csi_users<'a>(
        &'a self,
        key: &VolumeKey,
    ) -> impl Iterator<Item = (&'a Arc<Allocation>, VolumeUse)> + use<'a> {
        let first = AllocId::default();
        let last = AllocId::from_uuid(uuid::Uuid::max());
        let claims = self.csi_users.range((key.clone(), first)..=(key.clone(), last));
        claims.filter_map(|(key, id)| Some((key, self.alloc(id)?))).flat_map(|(key, alloc)| {
            alloc.csi_volumes().filter(move |ask| ask.key == *key).map(move |ask| (alloc, ask.usage))
        })
    }
}

/// The entries of an allocation in the index of users.
pub(super) fn claims_of(alloc: &Allocation) -> impl Iterator<Item = (VolumeKey, AllocId)> {
    alloc.csi_volumes().filter(|_| !alloc.is_client_terminal()).map(|ask| (ask.key, alloc.id))
}

impl Tx<'_> {
    pub(crate) fn put_csi_volume(&mut self, mut volume: CsiVolume) {
        let old = self.state.csi_volumes.get(&volume.key);
        (volume.create_index, volume.create_time) =
            old.map_or((self.index, self.now), |old| (old.create_index, old.create_time));
        volume.modify_time = self.now;
        let fields = [volume.create_index.0, u64::from(volume.deleting)];
        self.digest.name(DigestTag::CsiVolume, &volume.key.to_string(), &fields);
        self.changes.csi_volumes.insert(volume.key.clone());
        self.state.csi_volumes.insert(volume.key.clone(), Arc::new(volume));
    }

    /// Removes a volume with its attachments.
    pub(crate) fn remove_csi_volume(&mut self, key: &VolumeKey) {
        for attachment in self.state.attachments_of(key).cloned().collect::<Vec<_>>() {
            self.remove_attachment(&attachment);
        }
        self.state.csi_volumes.remove(key);
        self.digest.name(DigestTag::Gone, &key.to_string(), &[]);
        self.changes.csi_volumes.insert(key.clone());
    }

    pub(super) fn reseal_volume(&mut self, key: &VolumeKey, former: u64, secrets: Sealed) {
        let Some(volume) = self.state.csi_volumes.get_mut(key) else { return };
        if volume.secrets.as_ref().is_some_and(|sealed| sealed.nonce() == former) {
            self.digest.name(DigestTag::CsiVolume, &key.to_string(), &[secrets.nonce()]);
            Arc::make_mut(volume).secrets = Some(secrets);
        }
    }

    /// Updates the index of users for an allocation that was added, changed or removed.
    pub(super) fn index_volume_user(&mut self, old: Option<&Allocation>, new: Option<&Allocation>) {
        let Some(alloc) = new.or(old).filter(|alloc| alloc.task_group().is_some_and(|group| group.has_csi_volumes()))
        else {
            return;
        };
        let standing = |alloc: &Allocation| (alloc.is_terminal(), alloc.client_status, alloc.job.version);
        if old.map(standing) == new.map(standing) {
            return;
        }
        for claim in old.into_iter().flat_map(claims_of) {
            self.state.csi_users.remove(&claim);
        }
        self.state.csi_users.extend(new.into_iter().flat_map(claims_of));
        self.changes.csi_volumes.extend(alloc.csi_volumes().map(|ask| ask.key));
        // A lost allocation may still run.
        if new.is_some_and(|new| matches!(new.client_status, ClientStatus::Complete | ClientStatus::Failed)) {
            alloc
                .csi_volumes()
                .filter(|ask| ask.usage.writes)
                .for_each(|ask| self.end_writing(&ask.key, alloc.node_id));
        }
    }

    /// Brings the attachments of the volumes that this entry has touched in line with their users.
    pub(crate) fn settle_volumes(&mut self) {
        if self.changes.csi_volumes.is_empty() {
            return;
        }
        for key in self.changes.csi_volumes.clone() {
            if let Some(volume) = self.state.csi_volumes.get_mut(&key) {
                Arc::make_mut(volume).modify_index = self.index;
                let volume = Arc::clone(volume);
                self.settle_attachments(&volume);
            }
            self.touch(Table::CsiVolumes, Some(&key.namespace));
            self.changes.scopes.insert(Scope::CsiVolume(key));
        }
    }
}

/// The encrypted values in the table.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.csi_volumes().filter_map(|volume| Some((volume.secrets.as_ref()?, volume.key.sealed_record())))
}

/// The derived indexes match allocations and nodes.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    if state.csi_users != state.allocs().flat_map(|alloc| claims_of(alloc)).collect::<OrdSet<_>>() {
        breaches.push("the index of the users of CSI volumes does not match the allocations".to_owned());
    }
    if state.csi_controllers != state.nodes().flat_map(|node| controllers_on(node)).collect::<OrdSet<_>>() {
        breaches.push("the index of CSI controllers does not match the nodes".to_owned());
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.csi_volumes().try_for_each(|volume| writer.put(RecordTag::CsiVolume, &**volume))
}

pub(crate) fn load(loader: &mut SnapshotLoader, volume: CsiVolume) {
    loader.state.csi_volumes.insert(volume.key.clone(), Arc::new(volume));
}
