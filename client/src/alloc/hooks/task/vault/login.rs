//! Logins: a signed identity of the task for a token of Vault.

use std::sync::atomic::Ordering;
use std::time::Duration;

use orch_failure::Backoff;
use orch_model::allocation::{Diagnosis, EventCode};
use orch_model::ids::Secret;
use orch_model::{Nanos, Timestamp};
use orch_vault::{VaultError, VaultToken};
use serde::{Deserialize, Serialize};

use super::super::identity::request_token;
use super::{PrepareError, TaskSetup, TaskVault, block, client, interpolated};
use crate::session::ServerError;

/// How often a secret may be refused before the task fails: a standby of Vault may not know a new token yet.
pub(super) const REFUSALS: u32 = 2;

const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);

/// A token of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct HeldToken {
    pub(super) text: Secret<String>,
    /// When the token was issued or renewed, by this node's clock.
    since: Timestamp,
    /// Time from then until it expires; zero if it never does.
    lease: Nanos,
    /// The lease that the login gave.
    first_lease: Nanos,
    is_renewable: bool,
    /// The run of the task for which it was issued or checked.
    run: u32,
}

impl HeldToken {
    fn new(token: VaultToken, now: Timestamp, run: u32) -> Self {
        let VaultToken { text, lease, is_renewable } = token;
        let lease = Nanos::from(lease);
        Self { text, since: now, lease, first_lease: lease, is_renewable, run }
    }

    /// The token after Vault has extended its life.
    pub(super) fn renewed(self, token: &VaultToken, now: Timestamp) -> Self {
        Self { since: now, lease: token.lease.into(), is_renewable: token.is_renewable, ..self }
    }

    fn is_valid(&self, now: Timestamp) -> bool {
        self.lease == Nanos::ZERO || now < self.since.plus(self.lease)
    }

    /// When the token should be renewed or replaced, if ever.
    pub(super) fn renewal(&self) -> Option<Timestamp> {
        (self.lease > Nanos::ZERO).then(|| self.since.plus(Nanos(self.lease.0 / 2)))
    }

    /// Whether Vault may extend its life. A shrinking lease says that the token nears its longest life.
    pub(super) fn can_be_renewed(&self, now: Timestamp) -> bool {
        self.is_renewable && self.is_valid(now) && self.lease.0.saturating_mul(2) >= self.first_lease.0
    }

    pub(super) fn lease(&self) -> Duration {
        self.lease.to_std()
    }
}

/// The pause after a number of failures: it grows to a limit, and has jitter.
pub(super) fn retry_delay(failures: u32) -> Duration {
    Backoff::new(MIN_DELAY, MAX_DELAY).delay_after(failures)
}

/// Why a task has no token yet.
pub(super) enum LoginError {
    /// A retry may succeed.
    Waiting(String),
    /// Vault or the servers have refused. The text names role and address.
    Refused(String),
}

/// Logs in once.
pub(super) async fn attempt(setup: &TaskSetup) -> Result<HeldToken, LoginError> {
    let refused = |error: PrepareError| LoginError::Refused(error.into_message());
    let client = client(setup).map_err(refused)?;
    let vault = block(setup).map_err(refused)?;
    let role = interpolated(setup, &vault.role).map_err(refused)?;
    let role = if role.is_empty() { client.settings().role.clone() } else { role };
    let identity = vault.identity_name();
    let jwt = request_token(setup, &identity).await.map_err(|error| match error {
        ServerError::NotFound => LoginError::Refused(format!("the task has no identity {identity:?} to log in with")),
        ServerError::Failed(reason) => LoginError::Waiting(format!("no identity to log in with: {reason}")),
    })?;
    let token = client.login(&role, &jwt).await.map_err(|error| match error {
        VaultError::Unavailable(reason) => LoginError::Waiting(reason),
        VaultError::Refused { message, .. } => {
            let role = if role.is_empty() { "the default role".to_owned() } else { format!("the role {role:?}") };
            let message = message.replace(jwt.reveal().as_str(), "<redacted>");
            let address = &client.settings().address;
            LoginError::Refused(format!("Vault at {address} has refused the login with {role}: {message}"))
        }
    })?;
    Ok(HeldToken::new(token, setup.context.clock.now(), setup.run))
}

/// The token of a task that starts: the last run's token if it still works, or a new one.
///
/// Waits while Vault is away. Fails if it refuses the login.
pub(super) async fn token_to_start(setup: &TaskSetup, vault: &TaskVault) -> Result<Secret<String>, PrepareError> {
    vault.has_stopped.store(false, Ordering::Relaxed);
    let state = &vault.state;
    state.load(setup).await?;
    let held = state.held();
    if let Some(held) = held.as_ref().filter(|held| held.run == setup.run) {
        return Ok(held.text.clone());
    }
    vault.renewal.lock().take();
    // After a restart of the machine it is missing, and before the first start its parent is.
    let dir = setup.dir.clone();
    let task = setup.task()?.name.clone();
    let _ = tokio::task::spawn_blocking(move || dir.create_vault(&task)).await;
    if let Some(held) = held.filter(|held| held.is_valid(setup.context.clock.now())) {
        let checked = client(setup)?.check_token(&held.text).await;
        if !matches!(checked, Err(VaultError::Refused { .. })) {
            let text = held.text.clone();
            state.hold(setup, HeldToken { run: setup.run, ..held }).await;
            return Ok(text);
        }
    }
    let held = log_in(setup).await?;
    let text = held.text.clone();
    state.hold(setup, held).await;
    Ok(text)
}

async fn log_in(setup: &TaskSetup) -> Result<HeldToken, PrepareError> {
    let mut told = String::new();
    let mut failures = 0;
    loop {
        let waits_for = match attempt(setup).await {
            Ok(token) => return Ok(token),
            Err(LoginError::Refused(message)) => return Err(PrepareError::Setup(message)),
            Err(LoginError::Waiting(reason)) => reason,
        };
        if told != waits_for {
            setup.reporter.wait(Diagnosis::new(EventCode::AwaitsSecrets, "Vault").because(waits_for.to_string()));
            told = waits_for;
        }
        tokio::time::sleep(retry_delay(failures)).await;
        failures += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_renewed_at_half_of_its_lease_and_replaced_when_the_lease_shrinks() {
        let token = |seconds| VaultToken {
            text: Secret::new("t".into()),
            lease: Duration::from_secs(seconds),
            is_renewable: true,
        };
        let at = |seconds: i64| Timestamp(seconds * 1_000_000_000);
        let held = HeldToken::new(token(60), at(100), 0);
        assert_eq!(held.renewal(), Some(at(130)));
        assert!(held.can_be_renewed(at(130)) && !held.can_be_renewed(at(160)), "it has expired by then");
        let capped = held.renewed(&token(29), at(130));
        assert!(capped.is_valid(at(158)) && !capped.can_be_renewed(at(131)));
        assert_eq!(HeldToken::new(token(0), at(0), 0).renewal(), None);
    }

    #[test]
    fn pauses_between_attempts_grow_to_a_limit() {
        assert!(retry_delay(0) <= MIN_DELAY);
        assert!((MAX_DELAY / 2..=MAX_DELAY).contains(&retry_delay(1000)));
    }
}
