//! The rows of the present state that stay when a backup is loaded. `table_list.rs` names these functions.
//!
//! A cluster loads a backup whole if it is new, or behind the backup. It keeps its own identity and keys. Each function gets
//! the state of the backup in its `Tx`, and adds such rows to it.

use crate::rules::RULES_WITH_LASTING_FACTS;
use crate::state::State;

mod access;
mod addresses;
mod cluster;
mod keys;
mod volumes;
mod work;

pub(crate) use access::{acl, enrolment, logins};
pub(crate) use addresses::{mesh, mesh_beside};
pub(crate) use cluster::{meta, regions};
pub(crate) use keys::{root_keys, signing_keys};
pub(crate) use volumes::{abandoned_volumes, csi_owners};
pub(crate) use work::{apps, jobs};

/// The state that a backup replaces, and how it relates to the backup.
pub(crate) struct Present {
    pub(crate) state: State,
    /// Whether the backup was made by another cluster.
    pub(crate) is_other_cluster: bool,
    /// Whether the restore is applied under [`RULES_WITH_LASTING_FACTS`].
    keeps_facts: bool,
    /// Whether the tokens of the present state replace those of the backup.
    keeps_tokens: bool,
}

impl Present {
    pub(crate) fn new(state: State, backup: &State, rules: u16) -> Self {
        let keeps_facts = rules >= RULES_WITH_LASTING_FACTS;
        let is_other_cluster = backup.meta.cluster_id != state.meta.cluster_id;
        // Without any token, the next local caller could create the first one.
        let would_lock_out = backup.meta.acl_bootstrapped.is_none();
        let keeps_tokens =
            keeps_facts && state.meta.acl_bootstrapped.is_some() && (state.is_later_than(backup) || would_lock_out);
        Self { state, is_other_cluster, keeps_facts, keeps_tokens }
    }
}

impl State {
    /// Whether this state knows what has happened since a backup. The state of a new cluster does not.
    pub(crate) fn is_later_than(&self, backup: &Self) -> bool {
        let cluster = backup.meta.cluster_id;
        let is_own = cluster == self.meta.cluster_id || cluster.is_some_and(|id| self.has_taken_over(&id.to_string()));
        // The last server of a cluster that has lost its quorum can be behind the backup. So can a new cluster that has
        // loaded an older backup first, although its own indexes are higher.
        let loaded = self.meta.restored.as_ref().and_then(|restored| restored.known_until.get(&cluster?));
        is_own && loaded.copied().unwrap_or(self.last_index()) >= backup.last_index()
    }
}
