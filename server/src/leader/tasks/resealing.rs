//! Encrypts everything again that a replaced root key has encrypted, and deletes root keys that encrypt nothing.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use orch_model::keyring::RootKeyState;
use orch_model::{Nanos, RootKeyId, Timestamp};
use orch_state::commands::{ChangeRootKeys, Resealed};
use orch_state::{Command, State, Table};
use tracing::info;

use super::root_keys::active_since;
use super::{BUSY, Task};
use crate::clock::wall_clock;
use crate::consensus::ConsensusError;
use crate::keyring::{Keyring, KeyringError};
use crate::leader::LeaderContext;

/// The most records of one run, and their size, so that they do not delay other writes.
const MAX_RECORDS: usize = 1000;
const MAX_BYTES: usize = 512 << 10;

#[derive(Default)]
pub(super) struct ResealSecrets {
    /// When unused keys were last looked for, which reads all secrets.
    collected: Option<Instant>,
}

#[async_trait]
impl Task for ResealSecrets {
    fn name(&self) -> &'static str {
        "reseal_secrets"
    }

    fn interval(&self, context: &LeaderContext) -> Duration {
        let is_rekeying = context.store.snapshot().root_keys().any(|key| key.state == RootKeyState::Rekeying);
        if is_rekeying { BUSY } else { context.config.gc.interval }
    }

    fn wakes_on(&self, _: &LeaderContext) -> &'static [Table] {
        &[Table::RootKeys]
    }

    async fn run(&mut self, context: &LeaderContext) -> Result<(), ConsensusError> {
        let state = context.store.snapshot();
        let replaced = state.root_keys().filter(|key| key.state == RootKeyState::Rekeying);
        let replaced: BTreeSet<_> = replaced.map(|key| key.id).collect();
        if !replaced.is_empty() {
            reseal(context, &state, &replaced).await?;
        }
        if self.collected.is_none_or(|last| last.elapsed() >= context.config.gc.interval) {
            self.collected = Some(Instant::now());
            for id in unused(&state, wall_clock(), context.config.keyring.keep_unused.into()) {
                let delete = ChangeRootKeys::Delete { id, force: false };
                context.consensus.propose(Command::ChangeRootKeys(delete)).await?;
                info!(key_id = %id, "deleted a replaced root key that encrypts nothing");
            }
        }
        Ok(())
    }
}

/// Encrypts a part of the secrets of replaced keys again. When none are left, the keys become inactive.
async fn reseal(context: &LeaderContext, state: &State, replaced: &BTreeSet<RootKeyId>) -> Result<(), ConsensusError> {
    let (records, failure) = next_records(&context.keyring, state, replaced);
    if !records.is_empty() {
        let reseal = ChangeRootKeys::Reseal(records);
        return context.consensus.propose(Command::ChangeRootKeys(reseal)).await.map(drop);
    }
    if let Some(error) = failure {
        return Err(ConsensusError::Internal(error));
    }
    for id in replaced.iter().copied() {
        context.consensus.propose(Command::ChangeRootKeys(ChangeRootKeys::EndRekeying { id })).await?;
        info!(key_id = %id, "encrypted all secrets of a replaced root key again");
    }
    Ok(())
}

/// The next secrets to replace, and why others cannot be.
fn next_records(keyring: &Keyring, state: &State, replaced: &BTreeSet<RootKeyId>) -> (Vec<Resealed>, Option<String>) {
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut failure = None;
    for (sealed, record) in state.sealed().filter(|(sealed, _)| replaced.contains(&sealed.key_id)) {
        if records.len() == MAX_RECORDS || bytes >= MAX_BYTES {
            break;
        }
        let context = record.seal_context();
        let again = keyring.open_sealed(&context, sealed).and_then(|plain| keyring.seal(&context, &plain));
        match again {
            Ok(again) => {
                bytes += again.bytes.len();
                records.push(Resealed { record, former: sealed.nonce(), sealed: again });
            }
            // A damaged secret must not keep the others with the old key.
            Err(error @ KeyringError::Damaged(_)) => {
                failure = Some(format!("{} cannot be read: {error}", record.kind()))
            }
            Err(error) => return (Vec::new(), Some(error.to_string())),
        }
    }
    (records, failure)
}

/// Inactive keys that encrypt nothing, if the active key has replaced them at least `keep` ago.
fn unused(state: &State, now: Timestamp, keep: Nanos) -> Vec<RootKeyId> {
    let is_due =
        state.active_root_key().is_some_and(|active| state.clock_steps().has_passed(active_since(active), keep, now));
    let inactive: Vec<_> =
        state.root_keys().filter(|key| key.state == RootKeyState::Inactive).map(|key| key.id).collect();
    if !is_due || inactive.is_empty() {
        return Vec::new();
    }
    let used: BTreeSet<_> = state.sealed().map(|(sealed, _)| sealed.key_id).collect();
    inactive.into_iter().filter(|id| !used.contains(id)).collect()
}

#[cfg(test)]
mod tests {
    use orch_model::testing;
    use orch_state::commands::{ChangeAcl, FormerKey};
    use orch_state::{Entry, RULES, apply};
    use uuid::Uuid;

    use super::*;

    #[test]
    fn a_replaced_root_key_is_kept_for_an_hour_and_while_it_encrypts_something() {
        let id = |number| RootKeyId::from_uuid(Uuid::from_u128(number));
        let add = |number, former: Option<u128>| {
            let key = testing::root_key(id(number), RootKeyState::Active);
            let former = FormerKey { id: former.map(id), rekey: false };
            Command::ChangeRootKeys(ChangeRootKeys::Add { key, former })
        };
        let mut state = State::default();
        // The token's secret is encrypted with key 0.
        let token = Command::ChangeAcl(Box::new(ChangeAcl::CreateToken(testing::acl_token(1))));
        for (index, command) in (1..).zip([add(0, None), token, add(1, Some(0)), add(2, Some(1))]) {
            apply(&mut state, index, &Entry::new(RULES, Timestamp(1), command));
        }
        let created = state.active_root_key().unwrap().created;
        let hour = Nanos::from_secs(3600);
        assert_eq!(unused(&state, created.plus(Nanos::from_secs(3599)), hour), []);
        assert_eq!(unused(&state, created.plus(hour), hour), [id(1)]);
    }
}
