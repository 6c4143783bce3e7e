//! A lock has one holder. Until it expires or is released, only that holder changes the variable, and can renew it.

use std::collections::BTreeMap;

use orch_model::variable::VariableLock;
use orch_model::{Namespace, Timestamp};
use orch_state::Command;
use orch_state::commands::VariableChange;
use uuid::Uuid;

use super::Change;

/// The grants of the one lock of each namespace, as their holders know them.
#[derive(Debug, Default)]
pub(crate) struct Locks(BTreeMap<Namespace, Vec<VariableLock>>);

impl Locks {
    pub(crate) fn latest_holders(&self, namespace: &Namespace) -> Vec<Uuid> {
        self.0.get(namespace).into_iter().flatten().rev().take(2).map(|lock| lock.id).collect()
    }

    pub(super) fn step_clock(&mut self, by: orch_model::Nanos) {
        self.0.values_mut().flatten().for_each(|lock| lock.renewed = lock.renewed.moved(by));
    }

    pub(super) fn check(&mut self, change: &Change<'_>) {
        let Command::ChangeVariable(command) = change.command else { return };
        let now = change.after.now();
        let grants = self.0.entry(command.namespace.clone()).or_default();
        let held = grants.last_mut().filter(|lock| now <= lock.renewed.plus(lock.ttl));
        let is_holder = held.as_ref().is_some_and(|lock| Some(lock.id) == command.change.lock());
        match (&command.change, held) {
            (VariableChange::Expire { .. }, _) => {}
            (VariableChange::Renew { .. }, held) => {
                assert_eq!(change.is_accepted(), is_holder, "exactly the holder can renew a lock");
                held.into_iter().filter(|_| is_holder).for_each(|lock| lock.renewed = now);
            }
            _ if !change.is_accepted() => {}
            (other, Some(lock)) => {
                assert!(is_holder, "{} holds the lock, but this is accepted: {other:?}", lock.id);
                if matches!(other, VariableChange::Unlock { .. } | VariableChange::Delete { .. }) {
                    lock.renewed = Timestamp(0);
                }
            }
            (VariableChange::Lock { lock, .. }, None) => grants.push(VariableLock { renewed: now, ..*lock }),
            (_, None) => {}
        }
    }
}
