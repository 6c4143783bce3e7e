//! The keys that sign identities: created when the first token is needed, and replaced once a month.

use std::collections::HashMap;
use std::sync::Arc;

use orch_identity::{KeyPair, Signer};
use orch_model::identity::{SigningAlgorithm, SigningKey};
use orch_model::ids::SigningKeyId;
use orch_model::keyring::SealedRecord;
use orch_model::{Nanos, StateIndex};
use orch_state::commands::AddSigningKey;
use orch_state::{Command, State};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;
use uuid::Uuid;

use crate::clock::now;
use crate::control::{Consistency, ControlPlane};
use crate::error::Error;

/// Age at which a key is replaced.
const ROTATION_AGE: Nanos = Nanos::from_secs(720 * 3600);

/// Number of keys to keep ready. All are forgotten when there are more.
const KEPT_SIGNERS: usize = 8;

/// The keys that this server has signed with.
#[derive(Debug, Default)]
pub(crate) struct Signers {
    opened: Mutex<HashMap<SigningKeyId, Arc<Signer>>>,
    /// Held while a key is created, so that a thousand tasks that start together create one.
    creation: tokio::sync::Mutex<()>,
}

impl Signers {
    /// The key that signs new tokens. Creates one if there is none, or the newest is old or cannot be decrypted here.
    pub(crate) async fn signer(
        &self,
        control: &dyn ControlPlane,
        algorithm: SigningAlgorithm,
    ) -> Result<Arc<Signer>, Error> {
        if let Some(signer) = self.present(control, algorithm).await? {
            return Ok(signer);
        }
        let _creating = self.creation.lock().await;
        if let Some(signer) = self.present(control, algorithm).await? {
            return Ok(signer);
        }
        let former = control.view(Consistency::Stale).await?.newest_signing_key(algorithm).map(|key| key.id);
        let state = add_key(control, algorithm, former).await?;
        let added = state.newest_signing_key(algorithm);
        self.open(control, added.ok_or_else(|| Error::internal("the new signing key is missing"))?)
    }

    /// The newest key, unless it is old or cannot be decrypted here.
    async fn present(
        &self,
        control: &dyn ControlPlane,
        algorithm: SigningAlgorithm,
    ) -> Result<Option<Arc<Signer>>, Error> {
        let state = control.view(Consistency::Stale).await?.state;
        let newest = state.newest_signing_key(algorithm).filter(|key| now().since(key.created) < ROTATION_AGE);
        Ok(newest.and_then(|key| self.open(control, key).ok()))
    }

    fn open(&self, control: &dyn ControlPlane, key: &SigningKey) -> Result<Arc<Signer>, Error> {
        if let Some(signer) = self.opened.lock().get(&key.id) {
            return Ok(Arc::clone(signer));
        }
        let private = control.open(&SealedRecord::SigningKey(key.id).seal_context(), &key.private)?;
        let signer = Arc::new(Signer::new(key, &private).map_err(|error| Error::internal(error.to_string()))?);
        let mut signers = self.opened.lock();
        if signers.len() >= KEPT_SIGNERS {
            signers.clear();
        }
        signers.insert(key.id, Arc::clone(&signer));
        Ok(signer)
    }
}

async fn add_key(
    control: &dyn ControlPlane,
    algorithm: SigningAlgorithm,
    former: Option<SigningKeyId>,
) -> Result<Arc<State>, Error> {
    let internal = |error: String| Error::internal(error);
    let pair =
        spawn_blocking(move || KeyPair::generate(algorithm)).await.map_err(|error| internal(error.to_string()))?;
    let KeyPair { public, private } = pair.map_err(|error| internal(error.to_string()))?;
    let id = SigningKeyId::from_uuid(Uuid::new_v4());
    let private = control.seal(&SealedRecord::SigningKey(id).seal_context(), &private)?;
    let key = SigningKey { id, algorithm, public: public.into(), private, created: now(), create_index: StateIndex(0) };
    control.propose(Command::AddSigningKey(AddSigningKey { key, former })).await?;
    Ok(control.view(Consistency::Stale).await?.state)
}
