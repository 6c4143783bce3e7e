//! The secrets that a task's templates read from Vault.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use orch_model::allocation::{Diagnosis, EventCode};
use orch_model::ids::Secret;
use orch_template::{Lookup, VaultRequest};
use orch_vault::VaultError;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, watch};
use tracing::{info, warn};

use super::login::{HeldToken, REFUSALS, retry_delay};
use super::responses::{self, CurrentResponse, KeptResponse};
use super::{PrepareError, TaskSetup, VaultState};

/// Pause before Vault is asked again for a secret that does not exist.
const MISSING_DELAY: Duration = Duration::from_secs(3);

/// Secrets by request, kept current from the first time that a template reads them.
pub(in super::super) struct VaultValues {
    setup: TaskSetup,
    vault: Option<Arc<VaultState>>,
    /// Whether the task is running already: it goes on although Vault refuses something.
    is_running: bool,
    answers: Mutex<BTreeMap<VaultRequest, Lookup<Secret<Value>>>>,
    wanted: Mutex<BTreeSet<VaultRequest>>,
    wants_more: Notify,
}

impl fmt::Debug for VaultValues {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("VaultValues")
    }
}

type Tokens = watch::Receiver<Option<HeldToken>>;

/// Waits for another token than the present one.
async fn token_replaced(tokens: &mut Tokens) {
    let token = tokens.borrow_and_update().as_ref().map(|held| held.text.clone());
    if tokens.wait_for(|held| held.as_ref().map(|held| &held.text) != token.as_ref()).await.is_err() {
        std::future::pending().await
    }
}

impl VaultValues {
    pub(in super::super) fn new(setup: &TaskSetup, is_running: bool) -> Self {
        Self {
            vault: setup.vault.as_ref().map(|vault| Arc::clone(&vault.state)),
            setup: setup.for_background(),
            is_running,
            answers: Mutex::default(),
            wanted: Mutex::default(),
            wants_more: Notify::new(),
        }
    }

    /// The response to a request. It is missing until Vault has answered.
    pub(in super::super) fn look_up(&self, request: &VaultRequest) -> Lookup<Value> {
        if self.vault.is_none() {
            return Lookup::Unavailable("the task needs a vault block for that".into());
        }
        if let Some(answer) = self.answers.lock().get(request) {
            return match answer {
                Lookup::Found(response) => Lookup::Found(response.reveal().clone()),
                Lookup::Missing => Lookup::Missing,
                Lookup::Unavailable(reason) => Lookup::Unavailable(reason.clone()),
            };
        }
        if self.wanted.lock().insert(request.clone()) {
            self.wants_more.notify_one();
        }
        Lookup::Missing
    }

    /// Keeps the secrets current, and calls `changed` after each change. Never returns.
    pub(in super::super) async fn follow(&self, changed: impl Fn()) {
        let mut known = BTreeSet::new();
        let mut readers = FuturesUnordered::new();
        loop {
            tokio::select! {
                () = self.wants_more.notified() => {
                    let wanted = self.wanted.lock().clone();
                    for request in wanted {
                        if known.insert(request.clone()) {
                            readers.push(self.keep_current(request, &changed));
                        }
                    }
                }
                Some(()) = readers.next(), if !readers.is_empty() => {}
            }
        }
    }

    async fn keep_current(&self, request: VaultRequest, changed: &impl Fn()) {
        let Some(vault) = &self.vault else { return };
        let publish = |answer: Lookup<Secret<Value>>| {
            if self.answers.lock().insert(request.clone(), answer.clone()) != Some(answer) {
                changed();
            }
        };
        let mut tokens = vault.held.subscribe();
        let mut current = kept(vault, &request);
        if let Some(CurrentResponse { response, .. }) = &current {
            publish(Lookup::Found(response.clone()));
        }
        let mut failures = 0;
        loop {
            if failures == 0
                && let Some(current) = &current
            {
                self.wait_until_due(current, &mut tokens).await;
            }
            let refreshed = self.refresh(vault, &request, current.as_ref()).await;
            // A first read that fails keeps the task from starting, which is reported as a wait.
            if current.is_some() {
                let fault = Diagnosis::new(EventCode::StaleSecret, "A secret from Vault cannot be renewed");
                let fault = Diagnosis { name: request.to_string().into(), ..fault };
                let error = refreshed.as_ref().err().map(|error| format!("{request}: {error}"));
                self.setup.reporter.outcome(fault, error).await;
            }
            match refreshed {
                Ok(Some(new)) => {
                    if failures > 0 {
                        info!(alloc_id = %self.setup.alloc.id, %request, "vault answers again");
                    }
                    failures = 0;
                    if responses::is_dynamic(&request, &new) {
                        let kept = KeptResponse { request: request.clone(), current: new.clone(), run: self.setup.run };
                        vault.keep(&self.setup, kept).await;
                    }
                    publish(Lookup::Found(new.response.clone()));
                    current = Some(new);
                }
                Ok(None) => {
                    (failures, current) = (0, None);
                    publish(Lookup::Missing);
                    tokio::time::sleep(MISSING_DELAY).await;
                }
                Err(error) => {
                    if failures == 0 {
                        warn!(alloc_id = %self.setup.alloc.id, %request, error = %error, "cannot read a secret from vault: retrying");
                    }
                    if matches!(error, VaultError::Refused { status: 403, .. }) {
                        vault.was_refused.notify_one();
                    }
                    let is_final = failures >= REFUSALS && !self.is_running;
                    if let (VaultError::Refused { message, .. }, None, true) = (error, &current, is_final) {
                        publish(Lookup::Unavailable(format!("Vault has refused {request}: {message}")));
                    }
                    tokio::select! {
                        () = tokio::time::sleep(retry_delay(failures)) => {}
                        () = token_replaced(&mut tokens) => {}
                    }
                    failures += 1;
                }
            }
        }
    }

    /// Waits until a response must be renewed or read again. One with a lease ends with the token that has read it.
    async fn wait_until_due(&self, current: &CurrentResponse, tokens: &mut Tokens) {
        let due = current.due(self.setup.context.config.templates.vault_interval);
        tokio::select! {
            () = tokio::time::sleep_until(self.setup.context.clock.instant(due)) => {}
            () = token_replaced(tokens), if current.has_lease() => {}
        }
    }

    /// Renews the lease of the current response, or reads it again.
    async fn refresh(
        &self,
        vault: &VaultState,
        request: &VaultRequest,
        current: Option<&CurrentResponse>,
    ) -> Result<Option<CurrentResponse>, VaultError> {
        let unavailable = |error: PrepareError| VaultError::Unavailable(error.into_message());
        let client = super::client(&self.setup).map_err(unavailable)?;
        let token = vault.token().ok_or_else(|| VaultError::Unavailable("the task has no token".into()))?;
        let clock = self.setup.context.clock.clone();
        if let Some(current) = current.filter(|current| current.token == token)
            && let Some(renewed) = current.renewed(&client, clock.now()).await?
        {
            return Ok(Some(renewed));
        }
        responses::ask(&client, request, token, clock.now()).await
    }
}

/// The response that the last agent has stored, unless it has ended with its token.
fn kept(vault: &VaultState, request: &VaultRequest) -> Option<CurrentResponse> {
    let token = vault.token();
    let all = vault.responses.lock();
    let kept = all.iter().find(|kept| kept.request == *request && responses::is_dynamic(request, &kept.current))?;
    let is_valid = !kept.current.has_lease() || token.as_ref() == Some(&kept.current.token);
    is_valid.then(|| kept.current.clone())
}
