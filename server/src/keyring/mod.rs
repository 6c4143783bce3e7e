//! The keyring: encrypts secrets before they enter the replicated state, and decrypts them.
//!
//! Secrets are encrypted with root keys. These are records of the state, themselves encrypted with a key-encryption key,
//! which lies in a file of each server and never enters log, snapshots or answers, or by key management services. So
//! neither a stolen backup nor a copy of the log reveals a secret.
//!
//! A root key is decrypted once and stays in memory, so an unreachable KMS does not stop a server that has it.
//!
//! The key-encryption key lies in `<data_dir>/server/keystore`. A server without it does everything that needs no
//! secret.
//!
//! A secret is a `Sealed` value: AES-256-GCM, authenticated with the record that the secret belongs to. A table with
//! such values lists them in `State::sealed`.

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use orch_kms::KmsError;
use orch_model::RootKeyId;
use orch_model::keyring::{RootKey, RootKeyState, Sealed, WrappedKey};
use orch_state::State;
use orch_thread_safe::ThreadSafe;
use parking_lot::Mutex;
use tokio::sync::Notify;
use uuid::Uuid;

use crate::clock::wall_clock;
use crate::config::KeyringConfig;
use crate::consensus::Store;
use crate::data_dir::DataDirError;

mod cipher;
mod key_encryption_key;
mod key_files;
mod kms;
mod recovery;

pub(crate) use self::recovery::lacks_recovery_key;
#[cfg(test)]
mod tests;

use self::cipher::{Cipher, Secret};
pub use self::key_encryption_key::KeyEncryptionKey;
use self::key_files::{KeyFiles, is_file_key};
use self::kms::KmsService;

/// The keyring cannot encrypt or decrypt.
#[derive(Debug, thiserror::Error)]
pub enum KeyringError {
    #[error(
        "the cluster has no keyring yet: the leader creates one as soon as all servers support it \
         (`orch server members` lists their versions)"
    )]
    NoKeyring,
    /// This server lacks the key-encryption key of a root key.
    #[error(
        "this server lacks key-encryption key {wrapped_by}, so it cannot use root key {key}: copy the file \
         {wrapped_by}.key into {dir} from the same directory of another server, or from a backup of it. If it is lost, \
         `orch operator keyring recover` takes the recovery key"
    )]
    NoKeyEncryptionKey { key: RootKeyId, wrapped_by: String, dir: String },
    /// No `keyring` block of this server names a service that has encrypted the root key.
    #[error(
        "this server cannot use root key {key}, which is encrypted by {services}: add that `keyring` block to its \
         configuration, as on the other servers"
    )]
    NotConfigured { key: RootKeyId, services: String },
    /// A key management service has yet to decrypt the root key.
    #[error("root key {key} is not decrypted yet, and this server keeps trying: {reason}")]
    Waiting { key: RootKeyId, reason: String },
    #[error("a `keyring` block {0}")]
    Settings(String),
    #[error("cannot encrypt the root key: {0}")]
    Service(#[from] KmsError),
    #[error("root key {0} was removed, and what it encrypted is lost")]
    RemovedKey(RootKeyId),
    /// The ciphertext was altered, or belongs to another record.
    #[error("the encrypted data is damaged: it does not match its record and root key {0}")]
    Damaged(RootKeyId),
    #[error(transparent)]
    Files(#[from] DataDirError),
    #[error("the random number generator of the system failed")]
    Random,
    #[error(
        "backups need no recovery key: the root keys are encrypted by a key management service, which opens those in \
         backups, too. With a block `keyring \"aead\" {{}}` beside it, there is a key to recover"
    )]
    NothingToRecover,
    #[error("this is not a recovery key: it begins with orch-recovery-, and a part is missing or mistyped")]
    Mistyped,
    #[error(
        "the recovery key does not belong to the present state: a newer one was created, or a backup must be restored first"
    )]
    NotRecoverable,
    #[error(
        "recovered key-encryption key {recovered}, but the present secrets need {missing}: use the recovery key that was \
         made for that one"
    )]
    OldRecoveryKey { recovered: String, missing: String },
    #[error("the server is shutting down")]
    Interrupted,
}

/// Encrypts and decrypts with the root keys of the replicated state.
#[derive(Debug, ThreadSafe)]
pub struct Keyring {
    store: Arc<Store>,
    files: KeyFiles,
    /// Whether root keys are encrypted with a key-encryption key.
    uses_files: bool,
    services: Vec<KmsService>,
    /// Root keys that were decrypted.
    opened: Mutex<BTreeMap<RootKeyId, Arc<OpenedKey>>>,
    /// Why the services have not decrypted all root keys.
    failure: Mutex<Option<String>>,
    /// Notified of each root key that was decrypted, and of each new key-encryption key.
    added: Notify,
}

/// A root key that was decrypted.
struct OpenedKey {
    secret: Secret,
    cipher: Cipher,
}

impl fmt::Debug for OpenedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("OpenedKey")
    }
}

/// The encrypted forms of a root key.
pub(crate) struct Wrapping {
    pub(crate) wrapped: Vec<WrappedKey>,
    /// Why some are missing.
    pub(crate) failure: Option<KeyringError>,
}

impl Keyring {
    /// Reads the key-encryption keys below the server's data directory. Blocks.
    pub fn open(data_dir: &Path, store: Arc<Store>, config: &KeyringConfig) -> Result<Self, KeyringError> {
        Ok(Self {
            store,
            files: KeyFiles::open(data_dir)?,
            uses_files: config.uses_files,
            services: config.services.iter().map(KmsService::open).collect::<Result<_, _>>()?,
            opened: Mutex::default(),
            failure: Mutex::default(),
            added: Notify::new(),
        })
    }

    /// Encrypts `plain`. Only the same `context`, such as the path of the record, decrypts it again.
    pub fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Sealed, KeyringError> {
        let state = self.store.snapshot();
        let key = state.active_root_key().ok_or(KeyringError::NoKeyring)?;
        let bytes = self.opened(key)?.cipher.seal(&associated_data(key.id, context), plain)?;
        Ok(Sealed { key_id: key.id, bytes: bytes.into() })
    }

    /// Decrypts what [`Keyring::seal`] returned for the same context.
    pub fn open_sealed(&self, context: &[u8], sealed: &Sealed) -> Result<Vec<u8>, KeyringError> {
        let mut state = self.store.snapshot();
        if state.root_key(&sealed.key_id).is_none() {
            state = self.store.with_unconfirmed();
        }
        let key = state.root_key(&sealed.key_id).ok_or(KeyringError::RemovedKey(sealed.key_id))?;
        let opened = self.opened(key)?.cipher.open(&associated_data(key.id, context), &sealed.bytes);
        opened.ok_or(KeyringError::Damaged(key.id))
    }

    /// Whether this server can use the active root key.
    pub fn is_usable(&self) -> bool {
        self.store.snapshot().active_root_key().is_some_and(|key| self.opened(key).is_ok())
    }

    /// Waits while a service decrypts the active root key. Returns at once if the last attempt has failed.
    pub(crate) async fn wait_for_services(&self, deadline: tokio::time::Instant) {
        loop {
            let added = self.added.notified();
            let is_pending = !self.services.is_empty() && self.failure.lock().is_none();
            if !is_pending || self.is_usable() || tokio::time::timeout_at(deadline, added).await.is_err() {
                return;
            }
        }
    }

    /// Waits until this server can use the active root key.
    pub(crate) async fn wait_until_usable(&self, deadline: tokio::time::Instant) {
        loop {
            let added = self.added.notified();
            if self.is_usable() || tokio::time::timeout_at(deadline, added).await.is_err() {
                return;
            }
        }
    }

    /// The key-encryption keys that another server needs to use the root keys.
    pub fn key_encryption_keys(&self) -> Vec<KeyEncryptionKey> {
        let state = self.store.with_unconfirmed();
        self.files.all().into_iter().filter(|held| wraps_a_key(&state, held)).collect()
    }

    /// Stores a key-encryption key of another server durably. Blocks.
    pub fn add_key_encryption_key(&self, key: KeyEncryptionKey) -> Result<(), KeyringError> {
        self.files.add(key)?;
        self.added.notify_waiters();
        Ok(())
    }

    /// Whether root keys are encrypted with a key-encryption key.
    pub(crate) const fn uses_files(&self) -> bool {
        self.uses_files
    }

    /// Creates a root key, encrypted with all active keys that can be used now.
    ///
    /// `fresh` takes the place of the present key-encryption key. Other servers must have it already.
    pub(crate) async fn new_root_key(
        self: &Arc<Self>,
        state: RootKeyState,
        fresh: Option<&KeyEncryptionKey>,
    ) -> Result<RootKey, KeyringError> {
        let id = RootKeyId::from_uuid(Uuid::new_v4());
        let secret = cipher::random_key()?;
        let known = match fresh {
            Some(key) => vec![WrappedKey { wrapped_by: key.id(), bytes: key.wrap(id, &secret)?.into() }],
            None => Vec::new(),
        };
        let Wrapping { wrapped, failure } = self.wrap(id, &secret, &known).await;
        if wrapped.is_empty() {
            return Err(failure.unwrap_or(KeyringError::NoKeyring));
        }
        // Or this server would have to ask a service for it.
        self.remember(id, secret);
        let none = orch_model::StateIndex(0);
        Ok(RootKey {
            id,
            state,
            wrapped,
            created: wall_clock(),
            publish_at: None,
            create_index: none,
            modify_index: none,
        })
    }

    /// Whether `key` is not encrypted with exactly the keys that are active.
    pub(crate) fn needs_wrapping(&self, key: &RootKey) -> bool {
        let has_file_key = key.wrapped.iter().any(|wrapped| is_file_key(&wrapped.wrapped_by));
        let active = || self.services.iter().filter(|service| service.is_active).map(KmsService::id);
        let has = |id: &str| key.wrapped.iter().any(|wrapped| wrapped.wrapped_by == id);
        let is_obsolete =
            |wrapped: &WrappedKey| !is_file_key(&wrapped.wrapped_by) && !active().any(|id| id == wrapped.wrapped_by);
        has_file_key != self.uses_files
            || self.has_foreign_file_key(key)
            || active().any(|id| !has(id))
            || key.wrapped.iter().any(is_obsolete)
    }

    /// Whether an inactive key has another key-encryption key than the active one, and this server has both.
    ///
    /// After a restore into a new cluster, such a key protects the CA. A recovery key opens only the other.
    fn has_foreign_file_key(&self, key: &RootKey) -> bool {
        let held = |key: &RootKey| {
            key.wrapped.iter().find_map(|wrapped| self.files.get(&wrapped.wrapped_by)).map(|key_file| key_file.id())
        };
        let of_active = || held(self.store.snapshot().active_root_key()?);
        key.state == RootKeyState::Inactive && held(key).zip(of_active()).is_some_and(|(own, active)| own != active)
    }

    /// Encrypts a root key anew. While one of the active keys cannot be used, the forms by others are kept as well.
    pub(crate) async fn rewrap(self: &Arc<Self>, key: &RootKey) -> Result<Wrapping, KeyringError> {
        let opened = self.opened(key)?;
        let mut kept = key.wrapped.clone();
        if self.has_foreign_file_key(key) {
            kept.retain(|wrapped| !is_file_key(&wrapped.wrapped_by));
        }
        let mut wrapping = self.wrap(key.id, &opened.secret, &kept).await;
        if wrapping.failure.is_some() {
            for known in &key.wrapped {
                if !wrapping.wrapped.iter().any(|wrapped| wrapped.wrapped_by == known.wrapped_by) {
                    wrapping.wrapped.push(known.clone());
                }
            }
        }
        Ok(wrapping)
    }

    /// Encrypts a root key with each active key, unless `known` has that form already.
    async fn wrap(self: &Arc<Self>, id: RootKeyId, secret: &Secret, known: &[WrappedKey]) -> Wrapping {
        let mut wrapping = Wrapping { wrapped: Vec::new(), failure: None };
        let mut add = |wrapped: Result<WrappedKey, KeyringError>| match wrapped {
            Ok(wrapped) => wrapping.wrapped.push(wrapped),
            Err(error) => wrapping.failure = Some(error),
        };
        if self.uses_files {
            match known.iter().find(|wrapped| is_file_key(&wrapped.wrapped_by)) {
                Some(known) => add(Ok(known.clone())),
                None => add(self.wrap_with_file(id, secret).await),
            }
        }
        for service in self.services.iter().filter(|service| service.is_active) {
            match known.iter().find(|wrapped| wrapped.wrapped_by == service.id()) {
                Some(known) => add(Ok(known.clone())),
                None => add(service.wrap(id, secret).await.map_err(KeyringError::from)),
            }
        }
        wrapping
    }

    async fn wrap_with_file(self: &Arc<Self>, id: RootKeyId, secret: &Secret) -> Result<WrappedKey, KeyringError> {
        let keyring = Arc::clone(self);
        // It may write the first one.
        let found = tokio::task::spawn_blocking(move || keyring.key_encryption_key()).await;
        let key = found.map_err(|_| KeyringError::Interrupted)??;
        Ok(WrappedKey { wrapped_by: key.id(), bytes: key.wrap(id, secret)?.into() })
    }

    /// The key-encryption key of the active root key. If it has none, any that this server has, or a new one. Blocks.
    fn key_encryption_key(&self) -> Result<KeyEncryptionKey, KeyringError> {
        let state = self.store.snapshot();
        let has_file_key = |key: &&Arc<RootKey>| key.wrapped.iter().any(|wrapped| is_file_key(&wrapped.wrapped_by));
        match state.active_root_key().filter(has_file_key) {
            Some(active) => self.files.find(active),
            None => self.files.any_or_new(),
        }
    }

    /// The decrypted root key. Decrypts it if a key-encryption key suffices.
    fn opened(&self, key: &RootKey) -> Result<Arc<OpenedKey>, KeyringError> {
        if let Some(opened) = self.opened.lock().get(&key.id) {
            return Ok(Arc::clone(opened));
        }
        let found = match self.files.find(key) {
            Err(_) if self.services_of(key).next().is_some() => {
                let reason = self.failure.lock().clone();
                let reason = reason.unwrap_or_else(|| "the key management service has not answered yet".into());
                return Err(KeyringError::Waiting { key: key.id, reason });
            }
            found => found?,
        };
        self.remember(key.id, found.unwrap(key).ok_or(KeyringError::Damaged(key.id))?);
        self.opened.lock().get(&key.id).cloned().ok_or(KeyringError::Damaged(key.id))
    }

    fn remember(&self, id: RootKeyId, secret: Secret) {
        let cipher = Cipher::new(&secret);
        self.opened.lock().insert(id, Arc::new(OpenedKey { secret, cipher }));
        self.added.notify_waiters();
    }
}

fn wraps_a_key(state: &State, held: &KeyEncryptionKey) -> bool {
    let id = held.id();
    state.root_keys().flat_map(|key| &key.wrapped).any(|wrapped| wrapped.wrapped_by == id)
}

/// Associated data (AAD) of a ciphertext: the key's id and the caller's context.
fn associated_data(key: RootKeyId, context: &[u8]) -> Vec<u8> {
    [&key.as_uuid().as_bytes()[..], context].concat()
}
