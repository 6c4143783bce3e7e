//! A key that was replaced stays replaced after a restore.

use std::sync::Arc;

use orch_model::keyring::{RootKey, RootKeyState};

use super::Present;
use crate::tx::Tx;

/// All keys of both states stay, because both have secrets that remain.
pub(crate) fn root_keys(tx: &mut Tx<'_>, present: &Present) {
    match present.later().filter(|later| later.active_root_key().is_some()) {
        Some(later) => {
            let saved = std::mem::replace(&mut tx.state.root_keys, later.root_keys.clone());
            for (id, saved) in saved {
                let key = later.root_key(&id).unwrap_or(&saved);
                let is_in_use = later.root_key(&id).is_some_and(|key| key.state != RootKeyState::Inactive);
                // The key may have been replaced because it was stolen, so the leader encrypts its secrets again.
                let state = if is_in_use { key.state } else { RootKeyState::Rekeying };
                tx.state.root_keys.insert(id, Arc::new(RootKey { state, ..RootKey::clone(key) }));
            }
        }
        None => {
            let has_active = tx.state.active_root_key().is_some();
            for (id, key) in &present.state.root_keys {
                let state = if has_active { RootKeyState::Inactive } else { key.state };
                tx.state.root_keys.entry(*id).or_insert_with(|| Arc::new(RootKey { state, ..RootKey::clone(key) }));
            }
        }
    }
}

/// Running tasks have tokens that the present keys have signed. The tasks of another cluster need the keys of its
/// backup.
pub(crate) fn signing_keys(tx: &mut Tx<'_>, present: &Present) {
    if present.is_later {
        tx.state.signing_keys.clear();
    }
    tx.state.signing_keys.extend(present.state.signing_keys.clone());
}
