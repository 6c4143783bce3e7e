//! Key management services, which encrypt root keys for the servers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use orch_failure::Backoff;
use orch_kms::{KmsError, KmsKey};
use orch_model::RootKeyId;
use orch_model::keyring::{RootKey, WrappedKey};
use orch_state::{Scope, State, Table};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use zeroize::Zeroizing;

use super::cipher::Secret;
use super::{Keyring, KeyringError};
use crate::config::KmsConfig;

/// Pauses between attempts to decrypt a root key. They double from the first to the second.
const RETRIES: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Pause after a token could not be renewed.
const RENEWAL_RETRY: Duration = Duration::from_secs(10);

/// How long to wait for changes of the root keys at a time.
const WATCH: Duration = Duration::from_secs(3600);

/// A key of a key management service.
#[derive(Debug)]
pub(super) struct KmsService {
    key: KmsKey,
    /// Whether it encrypts root keys, or only decrypts.
    pub(super) is_active: bool,
}

impl KmsService {
    pub(super) fn open(config: &KmsConfig) -> Result<Self, KeyringError> {
        let key = KmsKey::open(&config.settings).map_err(|error| KeyringError::Settings(error.to_string()))?;
        Ok(Self { key, is_active: config.is_active })
    }

    pub(super) fn id(&self) -> &str {
        self.key.id()
    }

    /// Encrypts a root key together with its id, so that it passes for no other key.
    pub(super) async fn wrap(&self, id: RootKeyId, secret: &Secret) -> Result<WrappedKey, KmsError> {
        let plain = Zeroizing::new([&id.as_uuid().as_bytes()[..], &secret[..]].concat());
        let bytes = self.key.encrypt(&plain).await?;
        Ok(WrappedKey { wrapped_by: self.id().to_owned(), bytes: bytes.into() })
    }

    async fn unwrap(&self, id: RootKeyId, wrapped: &WrappedKey) -> Result<Secret, KmsError> {
        let plain = self.key.decrypt(&wrapped.bytes).await?;
        let mut secret = Zeroizing::new([0; 32]);
        match plain.split_at_checked(16) {
            Some((of, key)) if of == id.as_uuid().as_bytes() && key.len() == secret.len() => {
                secret.copy_from_slice(key);
                Ok(secret)
            }
            _ => {
                let problem = format!("what it decrypted is not root key {id}");
                Err(KmsError { key: self.id().to_owned(), problem })
            }
        }
    }

    /// Keeps the token valid that the service is used with.
    async fn renew_token(&self) {
        let mut is_failing = false;
        loop {
            let pause = match self.key.renew_token().await {
                Ok(None) => return,
                Ok(Some(pause)) => pause,
                Err(error) => {
                    if !is_failing {
                        warn!(%error, "cannot renew the token for a key management service: retrying");
                    }
                    is_failing = true;
                    tokio::time::sleep(RENEWAL_RETRY).await;
                    continue;
                }
            };
            is_failing = false;
            tokio::time::sleep(pause).await;
        }
    }
}

impl Keyring {
    /// Has the services decrypt the root keys that this server cannot use yet, now and whenever there are new ones.
    pub async fn use_services(self: Arc<Self>, shutdown: CancellationToken) {
        let renewals = futures::future::join_all(self.services.iter().map(KmsService::renew_token));
        tokio::select! {
            () = shutdown.cancelled() => {}
            ((), _) = futures::future::join(self.open_root_keys(), renewals) => {}
        }
    }

    async fn open_root_keys(&self) {
        if self.services.is_empty() {
            return;
        }
        let scopes = [Scope::Table(Table::RootKeys)];
        let mut backoff = Backoff::new(RETRIES.0, RETRIES.1);
        loop {
            let index = self.store.snapshot().scope_index(&scopes[0]);
            let state = self.store.with_unconfirmed();
            let failure = self.open_missing(&state).await.err().map(|error| error.to_string());
            drop(state);
            let former = std::mem::replace(&mut *self.failure.lock(), failure.clone());
            let deadline = match &failure {
                Some(error) => {
                    if former.is_none() {
                        warn!(
                            error,
                            "cannot decrypt the root keys: secrets are unavailable on this server until a retry succeeds"
                        );
                    }
                    backoff.next_delay()
                }
                None => {
                    if former.is_some() {
                        info!("decrypted the root keys");
                    }
                    backoff.reset();
                    WATCH
                }
            };
            self.store.wait(&scopes, index, Instant::now() + deadline).await;
        }
    }

    /// Decrypts the root keys that cannot be used yet. Fails if a service does that has encrypted one of them.
    pub(super) async fn open_missing(&self, state: &State) -> Result<(), KmsError> {
        let mut failure = None;
        for key in state.root_keys().filter(|key| self.opened(key).is_err()) {
            match self.unwrap_by_service(key).await {
                Some(Ok(secret)) => self.remember(key.id, secret),
                Some(Err(error)) => failure = Some(error),
                None => {}
            }
        }
        failure.map_or(Ok(()), Err)
    }

    /// Asks the services that have encrypted `key`, until one answers. `None` if none is configured.
    async fn unwrap_by_service(&self, key: &RootKey) -> Option<Result<Secret, KmsError>> {
        let mut last = None;
        for (service, wrapped) in self.services_of(key) {
            let unwrapped = service.unwrap(key.id, wrapped).await;
            if unwrapped.is_ok() {
                return Some(unwrapped);
            }
            last = Some(unwrapped);
        }
        last
    }

    pub(super) fn services_of<'a>(
        &'a self,
        key: &'a RootKey,
    ) -> impl Iterator<Item = (&'a KmsService, &'a WrappedKey)> + 'a {
        let by = |service: &KmsService| key.wrapped.iter().find(|wrapped| wrapped.wrapped_by == service.id());
        self.services.iter().filter_map(move |service| by(service).map(|wrapped| (service, wrapped)))
    }
}
