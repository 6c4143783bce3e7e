//! Recovery keys, which open the key-encryption key after all servers have lost it.

use aws_lc_rs::digest::{SHA256, digest};
use orch_model::Timestamp;
use orch_model::keyring::{RecoverableKey, RootKey};
use orch_state::State;
use tracing::info;
use zeroize::Zeroizing;

use super::cipher::Cipher;
use super::{KeyEncryptionKey, Keyring, KeyringError, is_file_key};

/// The beginning of a recovery key, by which people recognise it.
const PREFIX: &str = "orch-recovery-";

/// Hexadecimal digits at its end that reveal typing errors.
const CHECK_DIGITS: usize = 8;

/// Whether only the files of the servers open the active root key, so that a backup alone loses all secrets.
///
/// Unlike [`State::unrecoverable_key`], it does not wait for the first variable: clients need the key of the CA to return.
pub(crate) fn lacks_recovery_key(state: &State) -> bool {
    let is_recoverable = |id: &str| !is_file_key(id) || state.meta().recoverable.iter().any(|key| key.id == id);
    state.active_root_key().is_some_and(|key| !key.wrapped.iter().any(|wrapped| is_recoverable(&wrapped.wrapped_by)))
}

impl Keyring {
    /// Encrypts the key-encryption key of the active root key with a new recovery key, which is returned as text and
    /// stored nowhere. Blocks.
    pub(crate) fn new_recovery_key(&self) -> Result<(Zeroizing<String>, RecoverableKey), KeyringError> {
        let state = self.store.snapshot();
        let active = state.active_root_key().ok_or(KeyringError::NoKeyring)?;
        if !active.wrapped.iter().any(|wrapped| is_file_key(&wrapped.wrapped_by)) {
            return Err(KeyringError::NothingToRecover);
        }
        let lost = self.files.find(active)?;
        // It has the form of a key-encryption key, and encrypts one.
        let recovery = KeyEncryptionKey::generate()?;
        let bytes = Cipher::new(recovery.secret()).seal(lost.id().as_bytes(), lost.to_text().as_bytes())?;
        let digits = recovery.to_text();
        let text = Zeroizing::new(format!("{PREFIX}{}{}", *digits, check_digits(&digits)));
        Ok((text, RecoverableKey { id: lost.id(), bytes: bytes.into(), created: Timestamp(0) }))
    }

    /// Stores the key-encryption keys on this server that a recovery key opens, and returns their ids. Blocks.
    pub(crate) fn recover(&self, recovery_key: &str) -> Result<Vec<String>, KeyringError> {
        let typed: Zeroizing<String> = Zeroizing::new(recovery_key.split_whitespace().collect());
        let digits =
            typed.strip_prefix(PREFIX).and_then(|all| all.split_at_checked(all.len().checked_sub(CHECK_DIGITS)?));
        let (digits, _) =
            digits.filter(|(digits, check)| check_digits(digits) == *check).ok_or(KeyringError::Mistyped)?;
        let recovery = KeyEncryptionKey::parse(digits).ok_or(KeyringError::Mistyped)?;
        let cipher = Cipher::new(recovery.secret());
        let mut recovered = Vec::new();
        for stored in &self.store.snapshot().meta().recoverable {
            let Some(plain) = cipher.open(stored.id.as_bytes(), &stored.bytes).map(Zeroizing::new) else { continue };
            let key = std::str::from_utf8(&plain).ok().and_then(KeyEncryptionKey::parse);
            self.files.add(key.filter(|key| key.id() == stored.id).ok_or(KeyringError::NotRecoverable)?)?;
            info!(key_encryption_key = stored.id, "recovered a key-encryption key");
            recovered.push(stored.id.clone());
        }
        if recovered.is_empty() {
            return Err(KeyringError::NotRecoverable);
        }
        match self.store.snapshot().active_root_key().and_then(|active| self.missing_for(active)) {
            Some(missing) => Err(KeyringError::OldRecoveryKey { recovered: recovered.join(", "), missing }),
            None => Ok(recovered),
        }
    }

    /// The id of a key-encryption key that this server lacks and others may have.
    pub fn missing_key(&self) -> Option<String> {
        self.store.snapshot().root_keys().find_map(|key| self.missing_for(key))
    }

    /// The key-encryption key that this server lacks to open a root key, if it lacks all that do.
    fn missing_for(&self, key: &RootKey) -> Option<String> {
        let ids = || key.wrapped.iter().map(|wrapped| &wrapped.wrapped_by).filter(|id| is_file_key(id));
        ids().next().filter(|_| ids().all(|id| self.files.get(id).is_none())).cloned()
    }
}

fn check_digits(digits: &str) -> String {
    let hash = digest(&SHA256, digits.as_bytes());
    hex::encode(&hash.as_ref()[..CHECK_DIGITS / 2])
}
