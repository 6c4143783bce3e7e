//! Encrypting secrets, and creating and recovering keys.

use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_http::Kind;
use orch_http::control::{Forwarding as _, KeyManagement, Prerequisite, StateAccess as _};
use orch_model::ids::Secret;
use orch_model::keyring::{RootKey, RootKeyState, Sealed};
use orch_model::{RootKeyId, StateIndex, Timestamp};
use orch_proto::v1::KeyEncryptionKeysMessage;
use orch_proto::v1::peers_client::PeersClient;
use orch_state::Command;
use orch_state::commands::{ChangeRootKeys, FormerKey};
use tokio::task::spawn_blocking;

use super::{HttpResult, ServerControlPlane};
use crate::consensus::Consensus;
use crate::keyring::{KeyEncryptionKey, KeyringError};
use crate::transport::channels::Purpose;

/// How long a request tries to give a new key to a majority of the servers.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time that another server has to store a key.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between two attempts to give others a key.
const HANDOVER_PAUSE: Duration = Duration::from_millis(100);

/// How long a request waits for a key management service.
const DECRYPTION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn to_http_error(error: KeyringError) -> orch_http::Error {
    match error {
        KeyringError::NoKeyring
        | KeyringError::NoKeyEncryptionKey { .. }
        | KeyringError::NotConfigured { .. }
        | KeyringError::Waiting { .. }
        | KeyringError::Service(_)
        | KeyringError::Interrupted => orch_http::Error::new(Kind::Unavailable, error.to_string()),
        KeyringError::NothingToRecover
        | KeyringError::Mistyped
        | KeyringError::NotRecoverable
        | KeyringError::OldRecoveryKey { .. } => orch_http::Error::invalid(error.to_string()),
        KeyringError::RemovedKey(_)
        | KeyringError::Damaged(_)
        | KeyringError::Files(_)
        | KeyringError::Settings(_)
        | KeyringError::Random => orch_http::Error::internal(error.to_string()),
    }
}

fn internal(error: impl std::fmt::Display) -> orch_http::Error {
    orch_http::Error::internal(error.to_string())
}

#[async_trait]
impl KeyManagement for ServerControlPlane {
    async fn needs_keys_of_leader(&self) -> bool {
        Prerequisite::RootKey.wait(self).await;
        if self.leads() {
            // There is no one else to ask.
            self.keyring.wait_for_services(tokio::time::Instant::now() + DECRYPTION_TIMEOUT).await;
            return false;
        }
        !self.keyring.is_usable()
    }

    async fn wait_for_keys(&self) {
        Prerequisite::RootKey.wait(self).await;
        self.keyring.wait_until_usable(tokio::time::Instant::now() + DECRYPTION_TIMEOUT).await;
    }

    async fn new_recovery_key(&self, replace: bool) -> HttpResult<Secret<String>> {
        let keyring = Arc::clone(&self.keyring);
        let created = spawn_blocking(move || keyring.new_recovery_key()).await;
        let (text, key) = created.map_err(internal)?.map_err(to_http_error)?;
        let state = self.node.store().snapshot();
        if !replace && state.meta().recoverable.iter().any(|known| known.id == key.id) {
            return Err(orch_http::Error::new(
                Kind::Conflict,
                "there is a recovery key already, which cannot be shown again: `-replace` creates another, and later \
                 backups need that one",
            ));
        }
        self.propose(Command::ChangeRootKeys(ChangeRootKeys::PutRecoverable(key))).await?;
        Ok(Secret::new(text.to_string()))
    }

    async fn recover_keys(&self, recovery_key: Secret<String>) -> HttpResult<Vec<String>> {
        let keyring = Arc::clone(&self.keyring);
        let recovered = spawn_blocking(move || keyring.recover(recovery_key.reveal())).await;
        recovered.map_err(internal)?.map_err(to_http_error)
    }

    fn seal(&self, context: &[u8], plain: &[u8]) -> HttpResult<Sealed> {
        self.keyring.seal(context, plain).map_err(to_http_error)
    }

    fn open(&self, context: &[u8], sealed: &Sealed) -> HttpResult<Vec<u8>> {
        self.keyring.open_sealed(context, sealed).map_err(to_http_error)
    }

    async fn rotate_root_key(&self, rekey: bool, publish_at: Option<Timestamp>) -> HttpResult<(RootKeyId, StateIndex)> {
        // The leader creates the first key, so that there is one key-encryption key.
        let active = self.node.store().snapshot().active_root_key().map(|key| key.id);
        let former = FormerKey { id: Some(active.ok_or_else(|| to_http_error(KeyringError::NoKeyring))?), rekey };
        let state = if publish_at.is_some() { RootKeyState::Prepublished } else { RootKeyState::Active };
        let fresh = if rekey { self.new_key_encryption_key().await? } else { None };
        let key = self.keyring.new_root_key(state, fresh.as_ref()).await.map_err(to_http_error)?;
        let id = key.id;
        let key = RootKey { publish_at, ..key };
        let committed = self.propose(Command::ChangeRootKeys(ChangeRootKeys::Add { key, former })).await?;
        Ok((id, committed.index))
    }
}

impl ServerControlPlane {
    /// Makes a key-encryption key, and gives it to a majority of the servers before any secret depends on it.
    ///
    /// Servers that were removed or revoked have the former one. `None` if only key management services are used.
    pub(super) async fn new_key_encryption_key(&self) -> HttpResult<Option<KeyEncryptionKey>> {
        if !self.keyring.uses_files() {
            return Ok(None);
        }
        let key = KeyEncryptionKey::generate().map_err(to_http_error)?;
        let keyring = Arc::clone(&self.keyring);
        let own = key.clone();
        let stored = spawn_blocking(move || keyring.add_key_encryption_key(own)).await;
        stored.map_err(internal)?.map_err(to_http_error)?;
        let deadline = Instant::now() + MAJORITY_TIMEOUT;
        while !self.hand_over(&key).await {
            if Instant::now() >= deadline {
                let message =
                    "the other servers cannot store the new key-encryption key now, which could be lost: try again";
                return Err(orch_http::Error::new(Kind::Unavailable, message));
            }
            // The servers of a new cluster get their certificates one after another.
            tokio::time::sleep(HANDOVER_PAUSE).await;
        }
        Ok(Some(key))
    }

    /// Gives a key-encryption key to the other servers. Returns whether a majority has it.
    async fn hand_over(&self, key: &KeyEncryptionKey) -> bool {
        let members = self.node.members();
        let others = members.iter().filter(|status| status.id != self.identity.raft_id());
        let sent = others.map(async |status| {
            let message = KeyEncryptionKeysMessage { keys: vec![key.to_text().to_string()] };
            let channel = self.channels.to(&status.member.rpc_addr, Purpose::General).ok()?;
            let mut server = PeersClient::new(channel);
            tokio::time::timeout(HANDOVER_TIMEOUT, server.store_key_encryption_keys(message)).await.ok()?.ok()
        });
        let holders = 1 + futures::future::join_all(sent).await.into_iter().flatten().count();
        2 * holders > members.len()
    }
}
