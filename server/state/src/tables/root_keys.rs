//! The table of root keys, which encrypt the secrets in the state.

use std::sync::Arc;

use orch_model::RootKeyId;
use orch_model::keyring::{RootKey, RootKeyState};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn root_key(&self, id: &RootKeyId) -> Option<&Arc<RootKey>> {
        self.root_keys.get(id)
    }

    /// All root keys by ID.
    pub fn root_keys(&self) -> impl Iterator<Item = &Arc<RootKey>> {
        self.root_keys.values()
    }

    /// The root key that encrypts new secrets. `None` until the leader has created the first one.
    pub fn active_root_key(&self) -> Option<&Arc<RootKey>> {
        self.root_keys().find(|key| key.state == RootKeyState::Active)
    }
}

impl State {
    /// The key-encryption key without which the users' secrets in this state cannot be decrypted, if there are any.
    ///
    /// `None` if a recovery key or a key management service opens them as well.
    pub fn unrecoverable_key(&self) -> Option<&str> {
        let active = self.active_root_key().filter(|_| self.has_user_secrets())?;
        let is_open = |id: &str| id.contains(':') || self.meta.recoverable.iter().any(|key| key.id == id);
        let ids = || active.wrapped.iter().map(|wrapped| wrapped.wrapped_by.as_str());
        if ids().any(is_open) { None } else { ids().next() }
    }
}

impl Tx<'_> {
    pub(crate) fn put_root_key(&mut self, mut key: RootKey) {
        let old = self.state.root_keys.get(&key.id);
        key.create_index = old.map_or(self.index, |old| old.create_index);
        key.modify_index = self.index;
        self.digest.id(DigestTag::RootKey, key.id.as_uuid(), &[key.state as u64, key.create_index.0]);
        self.state.root_keys.insert(key.id, Arc::new(key));
        self.touch(Table::RootKeys, None);
    }

    pub(crate) fn remove_root_key(&mut self, id: &RootKeyId) {
        if self.state.root_keys.remove(id).is_some() {
            self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
            self.touch(Table::RootKeys, None);
        }
    }
}

/// Checks that at most one key is active.
pub(crate) fn check(state: &State, breaches: &mut Vec<String>) {
    let active = state.root_keys().filter(|key| key.state == RootKeyState::Active).count();
    if active > 1 {
        breaches.push(format!("{active} root keys are active"));
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.root_keys().try_for_each(|key| writer.put(RecordTag::RootKey, &**key))
}

pub(crate) fn load(loader: &mut SnapshotLoader, key: RootKey) {
    loader.state.root_keys.insert(key.id, Arc::new(key));
}
