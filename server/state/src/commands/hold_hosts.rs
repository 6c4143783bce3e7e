//! Giving host names to namespaces, and freeing them.

use orch_model::service::{HeldHost, RoutedHost};
use orch_model::{Namespace, StateIndex};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::tx::Tx;

/// Changes in one command.
const MAX_CHANGES: usize = 1000;

/// Change the holders of host names. The leader chooses them, because that takes reading the tags of jobs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldHosts {
    /// Last index of the state in which they were chosen.
    pub chosen_at: StateIndex,
    pub changes: Vec<HolderChange>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HolderChange {
    pub host: RoutedHost,
    /// The change is ignored if the host has another holder by now.
    pub from: Option<Namespace>,
    /// The next holder with its [`HeldHost::since`]; `None` frees the host.
    pub to: Option<(Namespace, StateIndex)>,
}

impl HoldHosts {
    /// The changes that `state` calls for; `None` if there are none.
    pub fn due(state: &State) -> Option<Self> {
        let change = |(host, next): (&RoutedHost, Option<HeldHost>)| HolderChange {
            host: host.clone(),
            from: state.held_host(host).map(|held| held.namespace.clone()),
            to: next.map(|held| (held.namespace, held.since)),
        };
        let changes: Vec<_> = state.due_holders().take(MAX_CHANGES).map(change).collect();
        (!changes.is_empty()).then(|| Self { chosen_at: state.last_index(), changes })
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let meta = tx.state.meta();
        if self.chosen_at.0 < meta.index_base || meta.restored_intent.is_some_and(|(_, index)| self.chosen_at < index) {
            // A restore has replaced the jobs that the holders were chosen by.
            return Reply::Done;
        }
        for HolderChange { host, from, to } in &self.changes {
            let present = tx.state.held_host(host);
            // A job of the holder may have named the host again while this command was on its way. The leader looks anew.
            let is_newer = present.is_some_and(|held| {
                tx.state.scope_index(&Scope::Namespace(Table::Jobs, held.namespace.clone())) > self.chosen_at
            });
            if !is_newer && present.map(|held| &held.namespace) == from.as_ref() {
                let held = to.clone().map(|(namespace, since)| HeldHost { host: host.clone(), namespace, since });
                tx.set_host_holder(host, held);
            }
        }
        Reply::Done
    }
}
