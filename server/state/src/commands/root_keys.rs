//! Adding, activating and deleting root keys, and changing how they and their data are encrypted.

use std::sync::Arc;

use orch_model::keyring::{RecoverableKey, RootKey, RootKeyState, Sealed, SealedRecord, WrappedKey};
use orch_model::{RootKeyId, StateIndex};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::scope::Table;
use crate::tx::Tx;

/// Change the root keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ChangeRootKeys {
    /// Add a key that is active or prepublished.
    Add {
        /// Its indexes are ignored.
        key: RootKey,
        /// What becomes of the active key.
        former: FormerKey,
    },
    /// Make a prepublished key the active one.
    Activate { id: RootKeyId, former: FormerKey },
    /// End the rekeying of a key: it becomes inactive.
    EndRekeying { id: RootKeyId },
    /// Delete a key. Rejected while it is active or encrypts something, unless forced.
    Delete { id: RootKeyId, force: bool },
    /// Replace the encrypted forms of a key. Ignored if it was changed after `check_index`.
    Rewrap { id: RootKeyId, wrapped: Vec<WrappedKey>, check_index: StateIndex },
    /// Replace encrypted data by the same data, encrypted with another root key.
    Reseal(Vec<Resealed>),
    /// Store a key-encryption key for its recovery, in place of its earlier record.
    PutRecoverable(RecoverableKey),
}

/// Data that is encrypted again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resealed {
    pub record: SealedRecord,
    /// Nonce of the encrypted data that is replaced. The record is left as it is if it has other data by now.
    pub former: u64,
    pub sealed: Sealed,
}

/// The active key that a new one replaces.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerKey {
    /// The active key that the proposer knows. A command that was made for another key is rejected, so that two leaders
    /// do not both replace it.
    pub id: Option<RootKeyId>,
    /// Whether everything that it encrypts is to be encrypted again.
    pub rekey: bool,
}

impl ChangeRootKeys {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        match self {
            Self::Add { key, former } => add(tx, key, *former),
            Self::Activate { id, former } => match tx.state.root_key(id).map(|key| RootKey::clone(key)) {
                None => not_found(id),
                Some(key) if key.state == RootKeyState::Active => Reply::Done,
                Some(key) => activate(tx, key, *former),
            },
            Self::EndRekeying { id } => match tx.state.root_key(id).map(|key| RootKey::clone(key)) {
                Some(key) if key.state == RootKeyState::Rekeying => {
                    tx.put_root_key(RootKey { state: RootKeyState::Inactive, ..key });
                    Reply::Done
                }
                Some(_) => Reply::Done,
                None => not_found(id),
            },
            Self::Delete { id, force } => delete(tx, id, *force),
            Self::Rewrap { id, wrapped, check_index } => {
                let current = tx.state.root_key(id).filter(|key| key.modify_index == *check_index);
                if let Some(current) = current.map(|key| RootKey::clone(key)) {
                    tx.put_root_key(RootKey { wrapped: wrapped.clone(), ..current });
                }
                Reply::Done
            }
            Self::Reseal(records) => {
                for Resealed { record, former, sealed } in records {
                    // The root key may have been removed by force.
                    if tx.state.root_key(&sealed.key_id).is_some() {
                        tx.reseal(record, *former, sealed.clone());
                    }
                }
                Reply::Done
            }
            Self::PutRecoverable(key) => put_recoverable(tx, key),
        }
    }
}

fn put_recoverable(tx: &mut Tx<'_>, key: &RecoverableKey) -> Reply {
    let meta = Arc::make_mut(&mut tx.state.meta);
    let root_keys = &tx.state.root_keys;
    let wraps = |id: &str| root_keys.values().flat_map(|key| &key.wrapped).any(|wrapped| wrapped.wrapped_by == id);
    meta.recoverable.retain(|known| known.id != key.id && wraps(&known.id));
    meta.recoverable.push(RecoverableKey { created: tx.now, ..key.clone() });
    tx.touch(Table::RootKeys, None);
    Reply::Done
}

fn not_found(id: &RootKeyId) -> Reply {
    Reply::not_found(format!("root key {id} not found"))
}

fn add(tx: &mut Tx<'_>, key: &RootKey, former: FormerKey) -> Reply {
    if tx.state.root_key(&key.id).is_some() {
        return Reply::Done;
    }
    match key.state {
        RootKeyState::Active => activate(tx, key.clone(), former),
        RootKeyState::Prepublished => {
            tx.put_root_key(key.clone());
            Reply::Done
        }
        RootKeyState::Inactive | RootKeyState::Rekeying => {
            Reply::invalid("a new root key must be active or prepublished")
        }
    }
}

/// Writes `key` as the active one, in place of `former`.
fn activate(tx: &mut Tx<'_>, key: RootKey, former: FormerKey) -> Reply {
    let active = tx.state.active_root_key().map(|active| RootKey::clone(active));
    if active.as_ref().map(|active| active.id) != former.id {
        return Reply::conflict("another root key has become active in the meantime: try again");
    }
    if let Some(active) = active {
        let state = if former.rekey { RootKeyState::Rekeying } else { RootKeyState::Inactive };
        tx.put_root_key(RootKey { state, ..active });
    }
    tx.put_root_key(RootKey { state: RootKeyState::Active, ..key });
    Reply::Done
}

fn delete(tx: &mut Tx<'_>, id: &RootKeyId, force: bool) -> Reply {
    let Some(key) = tx.state.root_key(id) else { return not_found(id) };
    if !force && key.state == RootKeyState::Active {
        return Reply::invalid("the active root key cannot be removed: rotate the keyring first");
    }
    let user = tx.state.sealed().find(|(sealed, _)| sealed.key_id == *id);
    if !force && let Some((_, record)) = user {
        return Reply::conflict(format!(
            "root key {id} still encrypts {}: encrypt it again with `orch operator root keyring rotate -full`",
            record.kind()
        ));
    }
    let lost = tx.state.certificate_authorities().filter(|authority| authority.key.key_id == *id);
    let lost: Vec<_> = lost.map(|authority| authority.create_index).collect();
    // The leader creates a new CA, which the lost CA cannot cross-sign.
    tx.remove_authorities(&lost);
    tx.remove_root_key(id);
    Reply::Done
}
