//! The keys of both states stay, because both have secrets that remain.

use std::sync::Arc;

use orch_model::keyring::{RootKey, RootKeyState};

use super::Present;
use crate::tx::Tx;

pub(crate) fn root_keys(tx: &mut Tx<'_>, present: &Present) {
    let has_active = tx.state.active_root_key().is_some();
    for (id, key) in &present.state.root_keys {
        let state = if has_active { RootKeyState::Inactive } else { key.state };
        tx.state.root_keys.entry(*id).or_insert_with(|| Arc::new(RootKey { state, ..RootKey::clone(key) }));
    }
}

/// Running tasks have tokens that the present keys have signed. The tasks of another cluster need the keys of its
/// backup.
pub(crate) fn signing_keys(tx: &mut Tx<'_>, present: &Present) {
    tx.state.signing_keys.extend(present.state.signing_keys.clone());
}
