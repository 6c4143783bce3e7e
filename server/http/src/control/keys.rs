//! The keyring: encrypting secrets, rotating and recovering keys.

use async_trait::async_trait;
use orch_model::ids::Secret;
use orch_model::keyring::Sealed;
use orch_model::{RootKeyId, StateIndex, Timestamp};

use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait KeyManagement {
    /// Whether the leader has to encrypt and decrypt for this server, which lacks the keys.
    ///
    /// In a new cluster, it first waits a moment for the leader to create them.
    async fn needs_keys_of_leader(&self) -> bool;

    /// Waits a moment until this server can encrypt, for requests that only it can answer. A new server gets the keys
    /// shortly after it has joined.
    async fn wait_for_keys(&self);

    /// Creates the key that opens the secrets in backups. It is not stored.
    ///
    /// Errors: `Conflict` if there is one, unless it is to be replaced.
    async fn new_recovery_key(&self, replace: bool) -> Result<Secret<String>, Error>;

    /// Gives this server the key-encryption keys that a recovery key opens, and returns their IDs. The other servers
    /// get them from it.
    async fn recover_keys(&self, recovery_key: Secret<String>) -> Result<Vec<String>, Error>;

    /// Encrypts a secret for the replicated state. Only the same `context`, such as the path of its record, decrypts it.
    ///
    /// Errors: `Unavailable` if this server has no keys.
    fn seal(&self, context: &[u8], plain: &[u8]) -> Result<Sealed, Error>;

    /// Decrypts a secret of the replicated state.
    ///
    /// Errors: `Unavailable` if this server has no keys.
    fn open(&self, context: &[u8], sealed: &Sealed) -> Result<Vec<u8>, Error>;

    /// Creates a root key, which becomes active now or at `publish_at`. With `rekey`, everything that the former one
    /// encrypts is encrypted again. Returns its ID and the index of the write.
    async fn rotate_root_key(
        &self,
        rekey: bool,
        publish_at: Option<Timestamp>,
    ) -> Result<(RootKeyId, StateIndex), Error>;
}
