//! The table of keys that sign workload identities.

use std::sync::Arc;

use orch_model::identity::{SigningAlgorithm, SigningKey};
use orch_model::ids::SigningKeyId;
use orch_model::keyring::{Sealed, SealedRecord};

use super::SnapshotLoader;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::scope::Table;
use crate::state::State;
use crate::tx::Tx;

impl State {
    pub fn signing_key(&self, id: &SigningKeyId) -> Option<&Arc<SigningKey>> {
        self.signing_keys.get(id)
    }

    /// All signing keys by ID.
    pub fn signing_keys(&self) -> impl Iterator<Item = &Arc<SigningKey>> {
        self.signing_keys.values()
    }

    /// The key that signs new tokens. `None` until a token is needed.
    pub fn newest_signing_key(&self, algorithm: SigningAlgorithm) -> Option<&Arc<SigningKey>> {
        let suitable = self.signing_keys().filter(|key| key.algorithm == algorithm);
        suitable.max_by_key(|key| (key.create_index, key.id))
    }
}

impl Tx<'_> {
    pub(crate) fn add_signing_key(&mut self, key: &SigningKey) {
        let key = SigningKey { create_index: self.index, ..key.clone() };
        self.digest.id(DigestTag::SigningKey, key.id.as_uuid(), &[key.create_index.0]);
        self.state.signing_keys.insert(key.id, Arc::new(key));
        self.touch(Table::SigningKeys, None);
    }

    pub(super) fn reseal_signing_key(&mut self, id: &SigningKeyId, former: u64, private: Sealed) {
        if let Some(key) = self.state.signing_keys.get_mut(id).filter(|key| key.private.nonce() == former) {
            self.digest.id(DigestTag::SigningKey, id.as_uuid(), &[private.nonce()]);
            Arc::make_mut(key).private = private;
        }
    }

    pub(crate) fn remove_signing_key(&mut self, id: &SigningKeyId) {
        if self.state.signing_keys.remove(id).is_some() {
            self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
            self.touch(Table::SigningKeys, None);
        }
    }
}

/// The encrypted values in the table.
pub(crate) fn sealed(state: &State) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
    state.signing_keys().map(|key| (&key.private, SealedRecord::SigningKey(key.id)))
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.signing_keys().try_for_each(|key| writer.put(RecordTag::SigningKey, &**key))
}

pub(crate) fn load(loader: &mut SnapshotLoader, key: SigningKey) {
    loader.state.signing_keys.insert(key.id, Arc::new(key));
}
