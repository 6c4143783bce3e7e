//! Encrypts the root keys anew after a change of the `keyring` blocks.

use std::time::Duration;

use async_trait::async_trait;
use orch_failure::Backoff;
use orch_state::Command;
use orch_state::commands::ChangeRootKeys;
use tracing::info;

use super::Task;
use crate::consensus::ConsensusError;
use crate::keyring::KeyringError;
use crate::leader::LeaderContext;

/// Pauses between runs. They double while a key management service fails.
const PAUSES: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));

pub(super) struct WrapRootKeys {
    pauses: Backoff,
}

impl Default for WrapRootKeys {
    fn default() -> Self {
        Self { pauses: PAUSES }
    }
}

#[async_trait]
impl Task for WrapRootKeys {
    fn name(&self) -> &'static str {
        "wrap_root_keys"
    }

    fn interval(&self, _: &LeaderContext) -> Duration {
        self.pauses.limit()
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let wrapped = wrap_all(context).await;
        if wrapped.is_ok() {
            self.pauses.reset()
        } else {
            self.pauses.double()
        }
        wrapped
    }
}

async fn wrap_all(context: &LeaderContext) -> Result<(), ConsensusError> {
    let state = context.store.snapshot();
    let mut failure = None;
    for key in state.root_keys().filter(|key| context.keyring.needs_wrapping(key)) {
        let wrapping = match context.keyring.rewrap(key).await {
            Ok(wrapping) => wrapping,
            // After a start, the services have not answered yet. The keyring reports when they fail.
            Err(KeyringError::Waiting { .. }) => continue,
            Err(error) => {
                failure = Some(error);
                continue;
            }
        };
        if wrapping.wrapped != key.wrapped {
            let by = wrapping.wrapped.iter().map(|wrapped| wrapped.wrapped_by.as_str()).collect::<Vec<_>>().join(", ");
            let change =
                ChangeRootKeys::Rewrap { id: key.id, wrapped: wrapping.wrapped, check_index: key.modify_index };
            context.consensus.propose(Command::ChangeRootKeys(change)).await?;
            info!(key_id = %key.id, by, "encrypted a root key anew");
        }
        failure = wrapping.failure.or(failure);
    }
    failure.map_or(Ok(()), |error| Err(ConsensusError::Internal(error.to_string())))
}
