//! Creates root keys in time, and activates them.

use std::time::Duration;

use async_trait::async_trait;
use orch_model::keyring::{RootKey, RootKeyState};
use orch_model::{Nanos, Timestamp};
use orch_state::commands::{ChangeRootKeys, FormerKey};
use orch_state::{Command, State, Table};
use tracing::info;

use super::{BUSY, IDLE, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::leader::LeaderContext;

pub(super) struct MaintainRootKeys;

#[async_trait]
impl Task for MaintainRootKeys {
    fn name(&self) -> &'static str {
        "maintain_root_keys"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        let due = next_due(&context.store.snapshot(), context.config.keyring.rotation_age.into());
        due.map_or(BUSY, |at| at.since(wall_clock()).to_std()).clamp(BUSY, IDLE)
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::RootKeys]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let Some(step) = next_step(&state, wall_clock(), context.config.keyring.rotation_age.into()) else {
            return Ok(());
        };
        take(context, step).await
    }
}

/// A change of the root keys that is due.
#[derive(Debug, PartialEq)]
enum KeyChange {
    /// Create the first key.
    Create,
    /// Create the successor of the active key.
    Prepublish {
        at: Timestamp,
    },
    Activate(Box<RootKey>),
}

/// The next step, if the active key is replaced at `rotation_age`. Its successor is prepublished at half of it.
fn next_step(state: &State, now: Timestamp, rotation_age: Nanos) -> Option<KeyChange> {
    let Some(active) = state.active_root_key() else {
        // The keyring may have inactive keys all the same, if its active key was deleted by force.
        return Some(KeyChange::Create);
    };
    let prepublished = state.root_keys().filter(|key| key.state == RootKeyState::Prepublished);
    if let Some(next) = prepublished.min_by_key(|key| key.publish_at) {
        let is_due = next.publish_at.is_none_or(|at| at <= now);
        return is_due.then(|| KeyChange::Activate(Box::new(RootKey::clone(next))));
    }
    let since = active_since(active);
    let is_old = now.since(since) > Nanos(rotation_age.0 / 2);
    is_old.then(|| KeyChange::Prepublish { at: since.plus(rotation_age).max(now) })
}

/// When [`next_step`] has a step; `None` if that does not depend on the time.
fn next_due(state: &State, rotation_age: Nanos) -> Option<Timestamp> {
    let active = state.active_root_key()?;
    let prepublished = state.root_keys().filter(|key| key.state == RootKeyState::Prepublished);
    prepublished.map(|key| key.publish_at).min().unwrap_or(Some(active_since(active).plus(Nanos(rotation_age.0 / 2))))
}

/// When the active root key became active.
pub(super) fn active_since(active: &RootKey) -> Timestamp {
    active.publish_at.unwrap_or(active.created).max(active.created)
}

async fn take(context: &LeaderContext, step: KeyChange) -> Result<(), ConsensusError> {
    let active = context.store.snapshot().active_root_key().map(|key| key.id);
    let former = FormerKey { id: active, rekey: false };
    let (change, key_id, message) = match step {
        KeyChange::Create => {
            let key = new_key(context, RootKeyState::Active).await?;
            (ChangeRootKeys::Add { key: key.clone(), former }, key.id, "created the active root key")
        }
        KeyChange::Prepublish { at } => {
            let key = new_key(context, RootKeyState::Prepublished).await?;
            let key = RootKey { publish_at: Some(at), ..key };
            (ChangeRootKeys::Add { key: key.clone(), former }, key.id, "created the next root key")
        }
        KeyChange::Activate(key) => {
            (ChangeRootKeys::Activate { id: key.id, former }, key.id, "activated the next root key")
        }
    };
    context.consensus.propose(Command::ChangeRootKeys(change)).await?;
    info!(%key_id, message);
    Ok(())
}

async fn new_key(context: &LeaderContext, state: RootKeyState) -> Result<RootKey, ConsensusError> {
    context.keyring.new_root_key(state, None).await.map_err(|error| ConsensusError::Internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use orch_model::{RootKeyId, testing};
    use orch_state::{Entry, RULES, apply};
    use uuid::Uuid;

    use super::*;

    const HOUR: i64 = 3600 * 1_000_000_000;

    fn next_step(state: &State, now: Timestamp) -> Option<KeyChange> {
        super::next_step(state, now, Nanos(720 * HOUR))
    }

    fn add(state: &mut State, number: u128, key_state: RootKeyState, created: i64, publish_at: Option<i64>) {
        let id = RootKeyId::from_uuid(Uuid::from_u128(number));
        let publish_at = publish_at.map(Timestamp);
        let key = RootKey { created: Timestamp(created), publish_at, ..testing::root_key(id, key_state) };
        let former = FormerKey { id: state.active_root_key().map(|key| key.id), rekey: false };
        let command = Command::ChangeRootKeys(ChangeRootKeys::Add { key, former });
        let index = state.last_index().0 + 1;
        apply(state, index, &Entry::new(RULES, Timestamp(1), command));
    }

    #[test]
    fn a_root_key_is_replaced_after_30_days_by_one_that_was_published_before() {
        let mut state = State::default();
        assert_eq!(next_step(&state, Timestamp(0)), Some(KeyChange::Create));
        add(&mut state, 1, RootKeyState::Active, 0, None);
        assert_eq!(next_step(&state, Timestamp(359 * HOUR)), None);
        let at = Timestamp(720 * HOUR);
        assert_eq!(next_step(&state, Timestamp(361 * HOUR)), Some(KeyChange::Prepublish { at }));
        add(&mut state, 2, RootKeyState::Prepublished, 361 * HOUR, Some(720 * HOUR));
        assert_eq!(next_step(&state, Timestamp(719 * HOUR)), None);
        assert!(matches!(next_step(&state, at), Some(KeyChange::Activate(key)) if key.publish_at == Some(at)));
    }

    #[test]
    fn a_key_that_became_old_while_no_server_ran_is_replaced_now() {
        let mut state = State::default();
        add(&mut state, 1, RootKeyState::Active, 0, None);
        let now = Timestamp(9000 * HOUR);
        assert_eq!(next_step(&state, now), Some(KeyChange::Prepublish { at: now }));
    }
}
