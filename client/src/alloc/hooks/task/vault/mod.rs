//! A task's access to Vault: it logs in with its identity, and gets a token that is renewed as long as it runs.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use orch_model::ids::Secret;
use orch_model::job::Vault;
use orch_vault::{VaultClient, VaultError};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

mod blocks;
mod login;
mod renewal;
mod responses;
mod values;

pub(super) use self::blocks::read as read_blocks;
use self::login::HeldToken;
use self::responses::KeptResponse;
pub(super) use self::values::VaultValues;
use super::identity::write_token;
use super::private_file::PrivateFile;
use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};

/// How long the revocation of a token may take. After that it expires by itself.
const REVOCATION_TIMEOUT: Duration = Duration::from_secs(5);

/// A task's access to Vault. It stays when the task restarts.
#[derive(Default)]
pub(crate) struct TaskVault {
    state: Arc<VaultState>,
    renewal: Mutex<Option<AbortOnDropHandle<()>>>,
    has_stopped: AtomicBool,
}

/// The token of one task, and the responses that it goes on using.
#[derive(Default)]
struct VaultState {
    held: watch::Sender<Option<HeldToken>>,
    responses: Mutex<Vec<KeptResponse>>,
    /// Notified when Vault has refused the token, which may have been revoked, or lost by Vault.
    was_refused: Notify,
    /// Held while the file of this state is written.
    saving: tokio::sync::Mutex<()>,
}

impl fmt::Debug for TaskVault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TaskVault")
    }
}

/// State on disk for the agent's next start.
#[derive(Default, Serialize, Deserialize)]
struct StoredVault {
    token: Option<HeldToken>,
    responses: Vec<KeptResponse>,
}

impl TaskVault {
    /// Ends the renewal of the token. Returns `false` if it had ended already.
    pub(crate) fn stop(&self) -> bool {
        self.renewal.lock().take();
        !self.has_stopped.swap(true, Ordering::Relaxed)
    }

    fn start_renewal(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        if !block(setup)?.allow_token_expiration {
            let renewal = tokio::spawn(renewal::keep(setup.for_background(), Arc::clone(&self.state)));
            *self.renewal.lock() = Some(AbortOnDropHandle::new(renewal));
        }
        Ok(())
    }
}

impl VaultState {
    fn held(&self) -> Option<HeldToken> {
        self.held.borrow().clone()
    }

    fn token(&self) -> Option<Secret<String>> {
        self.held.borrow().as_ref().map(|held| held.text.clone())
    }

    /// Takes over what the last agent has stored, unless this one knows better.
    async fn load(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        if self.held.borrow().is_none() {
            let StoredVault { token, responses } = file(setup)?.read().await;
            *self.responses.lock() = responses;
            self.held.send_replace(token);
        }
        Ok(())
    }

    async fn hold(&self, setup: &TaskSetup, token: HeldToken) {
        self.held.send_replace(Some(token));
        self.save(setup).await;
    }

    /// Remembers a response, in place of an earlier one to the same request.
    async fn keep(&self, setup: &TaskSetup, response: KeptResponse) {
        {
            let mut responses = self.responses.lock();
            responses.retain(|kept| kept.request != response.request);
            responses.push(response);
        }
        self.save(setup).await;
    }

    /// Stores the state for the next agent. Without it, that one logs in again.
    async fn save(&self, setup: &TaskSetup) {
        let _guard = self.saving.lock().await;
        let state = StoredVault { token: self.held(), responses: self.responses.lock().clone() };
        let Ok(file) = file(setup) else { return };
        if let Err(error) = file.write(&state).await
            // The directory does not exist before the task's first start.
            && error.kind() != std::io::ErrorKind::NotFound
        {
            warn!(alloc_id = %setup.alloc.id, %error, "cannot keep the vault token of a task: it changes with the next restart of the agent");
        }
    }
}

fn file(setup: &TaskSetup) -> Result<PrivateFile, PrepareError> {
    PrivateFile::new(setup, "vault/state.json")
}

fn block(setup: &TaskSetup) -> Result<&Vault, PrepareError> {
    setup.task()?.vault.as_ref().ok_or_else(|| PrepareError::Invalid("the task has no vault block".into()))
}

/// The client for the task's cluster and namespace.
fn client(setup: &TaskSetup) -> Result<VaultClient, PrepareError> {
    let vault = block(setup)?;
    let missing = || PrepareError::Setup(format!("Vault {:?} is not enabled on this node", vault.cluster));
    let client = setup.context.secrets.vaults.get(&vault.cluster).ok_or_else(missing)?;
    Ok(client.in_namespace(&interpolated(setup, &vault.namespace)?))
}

fn interpolated(setup: &TaskSetup, text: &str) -> Result<String, PrepareError> {
    if !text.contains('$') {
        return Ok(text.to_owned());
    }
    Ok(setup.variables(&BTreeMap::new())?.interpolate(text))
}

/// The variables for programs that use Vault: its address, and the token if the job wants it there.
fn env(setup: &TaskSetup) -> Result<BTreeMap<String, String>, PrepareError> {
    let Some(token) = setup.vault.as_ref().and_then(|vault| vault.state.token()) else { return Ok(BTreeMap::new()) };
    if !block(setup)?.env {
        return Ok(BTreeMap::new());
    }
    let mut env = BTreeMap::from([("VAULT_TOKEN".to_owned(), token.reveal().clone())]);
    // The configuration may have lost the cluster while the task runs.
    let Ok(client) = client(setup) else { return Ok(env) };
    if !client.namespace().is_empty() {
        env.insert("VAULT_NAMESPACE".into(), client.namespace().to_owned());
    }
    // A container may reach Vault elsewhere.
    if !setup.task()?.env.contains_key("VAULT_ADDR") {
        env.insert("VAULT_ADDR".into(), client.settings().address.clone());
    }
    Ok(env)
}

async fn write_file(setup: &TaskSetup, token: &Secret<String>) -> Result<(), PrepareError> {
    if block(setup)?.disable_file { Ok(()) } else { write_token(setup, "secrets/vault_token", token).await }
}

/// Gives the task its token.
pub(super) struct VaultHook;

#[async_trait]
impl TaskHook for VaultHook {
    fn name(&self) -> &'static str {
        "vault"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let Some(vault) = &setup.vault else { return Ok(()) };
        if setup.is_cut_off() {
            vault.state.load(setup).await?;
        }
        // A login needs a server, and Vault is usually behind the same link. The renewal replaces a token that has expired.
        let token = match vault.state.token().filter(|_| setup.is_cut_off()) {
            Some(last) => last,
            None => login::token_to_start(setup, vault).await?,
        };
        // Secrets of the task's environment needed the token before there was a directory for it.
        vault.state.save(setup).await;
        write_file(setup, &token).await?;
        vault.start_renewal(setup)?;
        self.env(setup, prepared).await
    }

    async fn env(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        prepared.variables.env.extend(env(setup)?);
        Ok(())
    }

    async fn resume(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        let Some(vault) = &setup.vault else { return Ok(()) };
        vault.state.load(setup).await?;
        vault.start_renewal(setup)
    }
}

/// Revokes the token of a task that has ended for good. Its secrets with a lease end with it.
pub(crate) async fn revoke_token(setup: &TaskSetup) {
    let Some(vault) = setup.vault.as_ref().map(|vault| &vault.state) else { return };
    if vault.load(setup).await.is_err() {
        return;
    }
    let (Some(token), Ok(client)) = (vault.token(), client(setup)) else { return };
    let revoked = tokio::time::timeout(REVOCATION_TIMEOUT, client.revoke_token(&token)).await;
    let late = |_| Err(VaultError::Unavailable("timeout".into()));
    if let Err(error @ VaultError::Unavailable(_)) = revoked.unwrap_or_else(late) {
        warn!(alloc_id = %setup.alloc.id, %error, "cannot revoke the vault token of an ended task: it expires by itself");
    }
    vault.responses.lock().clear();
    vault.held.send_replace(None);
    vault.save(setup).await;
}
