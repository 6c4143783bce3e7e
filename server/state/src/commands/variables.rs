//! Writing, deleting and locking variables.

use std::collections::BTreeSet;

use orch_model::keyring::Sealed;
use orch_model::quota::QuotaUsage;
use orch_model::variable::{Variable, VariableLock};
use orch_model::{Namespace, StateIndex};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::Reply;
use crate::tx::Tx;

/// Change a variable.
///
/// A change that the state does not permit is a conflict: the variable was written at another index, or someone else
/// holds its lock. The proposer has validated path, size and times.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeVariable {
    pub namespace: Namespace,
    pub path: String,
    pub change: VariableChange,
}

/// A change of a variable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VariableChange {
    /// Create it or replace its items.
    Put {
        items: Sealed,
        /// Only if it was last written at this index; 0 if it must not exist.
        check_index: Option<StateIndex>,
        /// The lock that the writer holds.
        lock: Option<Uuid>,
        /// The index at which the variable got items, if `items` are the same.
        same_since: Option<StateIndex>,
        /// Replaces the jobs that may read it. Most writers do not know of readers, and must not remove them.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        readers: Option<BTreeSet<String>>,
    },
    Delete {
        check_index: Option<StateIndex>,
        lock: Option<Uuid>,
    },
    /// Lock it, and create it if it does not exist.
    Lock {
        /// Its time of renewal is ignored.
        lock: VariableLock,
        items: Sealed,
        /// Whether `items` replace the items of an existing variable.
        replace: bool,
    },
    /// Begin the time to live of a lock anew.
    Renew {
        lock: Uuid,
    },
    /// Give up a lock.
    Unlock {
        lock: Uuid,
    },
    /// Remove a lock that has expired.
    Expire {
        lock: Uuid,
    },
}

impl VariableChange {
    /// The lock that the proposer holds or acquires.
    pub const fn lock(&self) -> Option<Uuid> {
        match self {
            Self::Put { lock, .. } | Self::Delete { lock, .. } => *lock,
            Self::Lock { lock, .. } => Some(lock.id),
            Self::Renew { lock } | Self::Unlock { lock } | Self::Expire { lock } => Some(*lock),
        }
    }
}

impl ChangeVariable {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let current = tx.state.variable(&self.namespace, &self.path).map(|variable| Variable::clone(variable));
        if let Some(key) = self.new_items().map(|items| items.key_id)
            && tx.state.root_key(&key).is_none()
        {
            return Reply::invalid("the root key of these items was removed in the meantime: try again");
        }
        match &self.change {
            VariableChange::Put { items, check_index, lock, same_since, readers } => {
                let reply = self.put(tx, current, items, (*check_index, *lock), *same_since);
                if let Some(readers) = readers.as_ref().filter(|_| reply == Reply::Done) {
                    tx.set_readers(&self.namespace, &self.path, readers);
                }
                reply
            }
            VariableChange::Delete { check_index, lock } => match current {
                None => Reply::Done,
                Some(current) => match refusal(tx, Some(&current), *check_index, *lock) {
                    Some(refusal) => refusal,
                    None => {
                        tx.remove_variable(&current);
                        Reply::Done
                    }
                },
            },
            VariableChange::Lock { lock, items, replace } => {
                let keeps = current.as_ref().filter(|_| !replace).map(|current| current.items.clone());
                self.lock(tx, current, *lock, &keeps.unwrap_or_else(|| items.clone()))
            }
            VariableChange::Renew { lock } => change_lock(tx, current, *lock, |tx, current, held| {
                // Readers do not see the time of renewal.
                tx.replace_variable(Variable { lock: Some(VariableLock { renewed: tx.now, ..held }), ..current });
            }),
            VariableChange::Unlock { lock } => change_lock(tx, current, *lock, |tx, current, _| {
                tx.put_variable(Variable { lock: None, ..current });
            }),
            VariableChange::Expire { lock } => {
                if let Some(current) = current
                    && current.lock.is_some_and(|held| held.id == *lock && held.is_free(tx.now))
                {
                    tx.put_variable(Variable { lock: None, ..current });
                }
                Reply::Done
            }
        }
    }

    const fn new_items(&self) -> Option<&Sealed> {
        match &self.change {
            VariableChange::Put { items, .. } | VariableChange::Lock { items, .. } => Some(items),
            VariableChange::Delete { .. }
            | VariableChange::Renew { .. }
            | VariableChange::Unlock { .. }
            | VariableChange::Expire { .. } => None,
        }
    }

    fn put(
        &self,
        tx: &mut Tx<'_>,
        current: Option<Variable>,
        items: &Sealed,
        (check_index, lock): (Option<StateIndex>, Option<Uuid>),
        same_since: Option<StateIndex>,
    ) -> Reply {
        // Each encryption has a nonce of its own, so this command was delivered before.
        if tx.may_be_repetition && current.as_ref().is_some_and(|current| current.items == *items) {
            return Reply::Done;
        }
        if let Some(refusal) = refusal(tx, current.as_ref(), check_index, lock) {
            return refusal;
        }
        self.write(tx, current, items, None, same_since)
    }

    fn lock(&self, tx: &mut Tx<'_>, current: Option<Variable>, lock: VariableLock, items: &Sealed) -> Reply {
        let held = current.as_ref().and_then(|current| current.lock);
        if held.is_some_and(|held| held.id == lock.id && !held.has_expired(tx.now)) {
            return Reply::Done;
        }
        if held.is_some_and(|held| !held.is_free(tx.now)) {
            return locked();
        }
        self.write(tx, current, items, Some(VariableLock { renewed: tx.now, ..lock }), None)
    }

    /// Writes `items`, and `lock` unless it is `None`.
    fn write(
        &self,
        tx: &mut Tx<'_>,
        current: Option<Variable>,
        items: &Sealed,
        lock: Option<VariableLock>,
        same_since: Option<StateIndex>,
    ) -> Reply {
        if tx.state.namespace(&self.namespace).is_none() {
            let name = self.namespace.as_str();
            return Reply::invalid(format!(
                "variable {:?} is in nonexistent namespace {name:?}: create it with `orch namespace apply {name}`",
                self.path
            ));
        }
        let (create_time, create_index, held) = match &current {
            Some(current) => (current.create_time, current.create_index, current.lock),
            None => (tx.now, tx.index, None),
        };
        let former = current.as_ref().map_or(0, |current| current.items.bytes.len());
        let added = items.bytes.len().saturating_sub(former) as u64;
        let asked = || QuotaUsage { variable_bytes: added, ..QuotaUsage::default() };
        if let Some(excess) = tx.state.quota_excess(&self.namespace, asked).first() {
            return Reply::forbidden(format!(
                "the quota of namespace {:?} has run out: {excess}",
                self.namespace.as_str()
            ));
        }
        tx.put_variable(Variable {
            namespace: self.namespace.clone(),
            path: self.path.clone(),
            items: items.clone(),
            lock: lock.or(held.filter(|held| !held.is_free(tx.now))),
            create_time,
            modify_time: tx.now,
            create_index,
            modify_index: tx.index,
            readers: current.as_ref().map(|current| current.readers.clone()).unwrap_or_default(),
            items_index: current
                .map(|current| current.items_index)
                .filter(|index| same_since == Some(*index))
                .unwrap_or(tx.index),
        });
        Reply::Done
    }
}

fn locked() -> Reply {
    Reply::conflict("attempted operation over a locked variable")
}

/// Why a write is not permitted.
fn refusal(
    tx: &Tx<'_>,
    current: Option<&Variable>,
    check_index: Option<StateIndex>,
    lock: Option<Uuid>,
) -> Option<Reply> {
    let held = current.and_then(|current| current.lock).filter(|held| !held.is_free(tx.now));
    let is_holder = match (held, lock) {
        (Some(held), Some(lock)) => held.id == lock && !held.has_expired(tx.now),
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    };
    if !is_holder {
        return Some(locked());
    }
    let index = current.map_or(StateIndex(0), |current| current.modify_index);
    let differs = check_index.is_some_and(|wanted| wanted != index);
    differs.then(|| Reply::conflict(format!("check-and-set conflict: the variable was last written at index {index}")))
}

/// Changes a variable whose lock is held.
fn change_lock(
    tx: &mut Tx<'_>,
    current: Option<Variable>,
    id: Uuid,
    change: impl FnOnce(&mut Tx<'_>, Variable, VariableLock),
) -> Reply {
    let Some(current) = current else { return Reply::not_found("variable not found") };
    match current.lock.filter(|held| held.id == id && !held.has_expired(tx.now)) {
        Some(held) => {
            change(tx, current, held);
            Reply::Done
        }
        None => Reply::conflict("this lock has expired, or someone else holds it"),
    }
}
