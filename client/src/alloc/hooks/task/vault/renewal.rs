//! Renewal of a task's token, and its replacement when Vault renews it no longer.

use std::sync::Arc;
use std::time::Duration;

use orch_vault::VaultError;
use rand::RngExt as _;
use tracing::{info, warn};

use super::super::{Changed, Effects, TaskReport};
use super::login::{HeldToken, LoginError, attempt, retry_delay};
use super::{PrepareError, TaskSetup, VaultState, block, client, write_file};
use crate::metrics;

/// Shortest time between two renewals, for tokens with a tiny lease.
const SHORTEST_PAUSE: Duration = Duration::from_millis(500);

/// Keeps the token of a running task valid. Never returns.
pub(super) async fn keep(setup: TaskSetup, vault: Arc<VaultState>) {
    let clock = setup.context.clock.clone();
    let mut failures = 0;
    let mut is_lost = false;
    loop {
        let held = vault.held();
        if failures > 0 {
            // Several attempts fit into what is left of the lease.
            let lease = held.as_ref().map_or(Duration::MAX, HeldToken::lease);
            tokio::time::sleep(retry_delay(failures).min(lease / 8).max(SHORTEST_PAUSE)).await;
        } else if let Some(held) = &held {
            let due = async {
                let Some(due) = held.renewal() else { return std::future::pending().await };
                // Tasks that were started together do not renew together.
                let spread = held.lease().mul_f64(rand::rng().random_range(0.0..0.1));
                tokio::time::sleep((due.since(clock.now()).to_std() + spread).max(SHORTEST_PAUSE)).await;
            };
            tokio::select! {
                () = due => {}
                () = vault.was_refused.notified() => {
                    if !is_invalid(&setup, held).await {
                        continue;
                    }
                    is_lost = true;
                }
            }
        }
        match extend(&setup, &vault, held.filter(|_| !is_lost)).await {
            Ok(effects) => {
                if failures > 0 {
                    info!(alloc_id = %setup.alloc.id, "the vault token of a task is current again");
                }
                (failures, is_lost) = (0, false);
                if !effects.is_empty() {
                    setup.reporter.send(TaskReport::Changed(Changed::VaultToken, effects)).await;
                }
            }
            Err(error) => {
                metrics::vault_token_not_renewed();
                if failures == 0 {
                    warn!(alloc_id = %setup.alloc.id, error, "cannot renew the vault token of a task: retrying");
                }
                failures += 1;
            }
        }
    }
}

/// Whether Vault knows the token no longer. Otherwise only a policy forbids what was refused.
async fn is_invalid(setup: &TaskSetup, held: &HeldToken) -> bool {
    let Ok(client) = client(setup) else { return false };
    matches!(client.check_token(&held.text).await, Err(VaultError::Refused { .. }))
}

/// Renews the token, or gets another one. Returns what the `change_mode` requires then.
async fn extend(setup: &TaskSetup, vault: &VaultState, held: Option<HeldToken>) -> Result<Effects, String> {
    let message = PrepareError::into_message;
    let clock = setup.context.clock.clone();
    if let Some(held) = held.filter(|held| held.can_be_renewed(clock.now())) {
        match client(setup).map_err(message)?.renew_token(&held.text).await {
            Ok(token) => {
                vault.hold(setup, held.renewed(&token, clock.now())).await;
                return Ok(Effects::default());
            }
            Err(VaultError::Unavailable(reason)) => return Err(reason),
            Err(VaultError::Refused { .. }) => {}
        }
    }
    let token = attempt(setup).await.map_err(|error| match error {
        LoginError::Waiting(reason) | LoginError::Refused(reason) => reason,
    })?;
    write_file(setup, &token.text).await.map_err(message)?;
    vault.hold(setup, token).await;
    let block = block(setup).map_err(message)?;
    let mut effects = Effects::default();
    match block.change_mode.as_str() {
        "noop" => {}
        "signal" => drop(effects.signals.insert(block.change_signal.clone())),
        _ => effects.restart = true,
    }
    Ok(effects)
}
