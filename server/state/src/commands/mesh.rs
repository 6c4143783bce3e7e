//! The settings of the mesh, and its intentions.

use std::collections::BTreeSet;

use orch_model::Namespace;
use orch_model::mesh::{Intention, IntentionKey, MAX_INTENTIONS, MeshName, MeshSettings};
use serde::{Deserialize, Serialize};

use super::{Rejection, RejectionKind, Reply};
use crate::state::State;
use crate::tx::Tx;

/// Store the leader's settings of the mesh, and free the addresses of services that have ended a day ago.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MaintainMesh {
    pub settings: MeshSettings,
}

impl MaintainMesh {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        tx.put_mesh_settings(self.settings);
        tx.settle_mesh_services();
        Reply::Done
    }
}

/// Change intentions whose destination is in one namespace. The proposer has made them [canonical](Intention::canonical).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeIntentions {
    pub namespace: Namespace,
    pub change: IntentionChange,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IntentionChange {
    /// Rejected if the same names and ports have an intention with the other action.
    Create(Intention),
    /// Create or replace.
    Put(Intention),
    /// A key without ports deletes all intentions of its pair.
    Delete(IntentionKey),
    /// Replace all intentions of a destination at once.
    Replace { destination: MeshName, intentions: Vec<Intention> },
}

impl ChangeIntentions {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let (destination, written) = match &self.change {
            IntentionChange::Create(new) | IntentionChange::Put(new) => (&new.destination, std::slice::from_ref(new)),
            IntentionChange::Delete(key) => (&key.destination, &[][..]),
            IntentionChange::Replace { destination, intentions } => (destination, intentions.as_slice()),
        };
        if destination.namespace != self.namespace.as_str() || written.iter().any(|new| new.destination != *destination)
        {
            return Reply::invalid("the intentions of a request must have one destination, in the request's namespace");
        }
        if tx.state.namespace(&self.namespace).is_none() {
            return Reply::not_found(format!("namespace not found: {:?}", self.namespace.as_str()));
        }
        let keys: BTreeSet<_> = written.iter().map(Intention::key).collect();
        if keys.len() < written.len() {
            return Reply::invalid("two intentions have the same source and ports");
        }
        let stored = tx.state.intentions_for(destination.clone()).map(|stored| stored.key());
        let removed: Vec<_> = stored.filter(|key| !keys.contains(key) && self.removes(key)).collect();
        if let Some(rejection) = self.rejection(tx.state, &keys, removed.len()) {
            return rejection;
        }
        removed.iter().for_each(|key| tx.remove_intention(key));
        written.iter().for_each(|new| tx.put_intention(new.clone()));
        Reply::Done
    }

    fn removes(&self, stored: &IntentionKey) -> bool {
        match &self.change {
            IntentionChange::Create(_) | IntentionChange::Put(_) => false,
            IntentionChange::Delete(key) => {
                key.source == stored.source && (key.ports.is_empty() || key.ports == stored.ports)
            }
            IntentionChange::Replace { .. } => true,
        }
    }

    fn rejection(&self, state: &State, written: &BTreeSet<IntentionKey>, removed: usize) -> Option<Reply> {
        if let IntentionChange::Create(new) = &self.change
            && let Some(stored) = state.intention(&new.key()).filter(|stored| stored.action != new.action)
        {
            return Some(Reply::conflict(format!("the intention {stored} exists: change it with `-replace`")));
        }
        if let (IntentionChange::Delete(key), 0) = (&self.change, removed) {
            return Some(Reply::not_found(format!("intention not found: {} => {}", key.source, key.destination)));
        }
        let added = written.iter().filter(|key| state.intention(key).is_none()).count().saturating_sub(removed);
        (added > 0 && state.intentions_in(self.namespace.as_str()).count() + added > MAX_INTENTIONS).then(|| {
            let message = format!("a namespace has at most {MAX_INTENTIONS} intentions: delete some, or use `*`");
            Reply::Rejected(Rejection::new(RejectionKind::TooMany, message))
        })
    }
}
