//! The rows of the present state that outlast a restore. `table_list.rs` names these functions.
//!
//! A restore takes back what users have asked for. It cannot take back what has happened in the world: a launch has
//! run, a process holds a lock, a token was stolen, a directory has moved. Each function gets the state of the backup in
//! its `Tx`, and adds such facts to it.

use orch_model::Allocation;
use orch_model::evaluation::Trigger;
use orch_model::seed::Seed;

use crate::rules::RULES_WITH_LASTING_FACTS;
use crate::state::State;
use crate::tx::Tx;

mod access;
mod addresses;
mod cluster;
mod keys;
mod volumes;
mod work;

pub(super) use access::{acl, enrolment, logins};
pub(super) use addresses::mesh;
pub(super) use cluster::{meta, notifiers, regions};
pub(super) use keys::{root_keys, signing_keys};
pub(super) use volumes::{abandoned_volumes, attachments, csi_owners, csi_volumes, host_volumes, namespaces, nodes};
pub(super) use work::{allocs, jobs, purges, sources, variables};

/// The state that a restore replaces, and how it relates to the backup.
pub(crate) struct Present {
    pub(crate) state: State,
    /// Whether the backup was made by another cluster.
    pub(crate) is_other_cluster: bool,
    /// Whether the restore is applied under [`RULES_WITH_LASTING_FACTS`].
    keeps_facts: bool,
    /// Whether the present state knows what has happened since the backup. The state of a new cluster does not.
    is_later: bool,
    /// Whether no restore lies between the backup and the present, so that a missing record was removed since.
    is_unbroken: bool,
    /// Whether the tokens of the present state replace those of the backup.
    keeps_tokens: bool,
}

impl Present {
    pub(crate) fn new(state: State, backup: &State, rules: u16) -> Self {
        let keeps_facts = rules >= RULES_WITH_LASTING_FACTS;
        let is_other_cluster = backup.meta.cluster_id != state.meta.cluster_id;
        let is_taken_over = backup.meta.cluster_id.is_some_and(|id| state.has_taken_over(&id.to_string()));
        // The last server of a cluster that has lost its quorum can be behind the backup. So can a new cluster that has
        // restored an older backup first, although its own indexes are higher.
        let known_until =
            state.meta.restored.as_ref().and_then(|restored| restored.known_until.get(&backup.meta.cluster_id?));
        let is_behind = known_until.copied().unwrap_or(state.last_index()) < backup.last_index();
        let is_later = keeps_facts && (!is_other_cluster || is_taken_over) && !is_behind;
        let is_unbroken = is_later && !is_other_cluster && backup.meta.index_base == state.meta.index_base;
        // Without any token, the next local caller could create the first one.
        let would_lock_out = keeps_facts && backup.meta.acl_bootstrapped.is_none();
        let keeps_tokens = state.meta.acl_bootstrapped.is_some() && (is_later || would_lock_out);
        Self { state, is_other_cluster, keeps_facts, is_later, is_unbroken, keeps_tokens }
    }

    /// The present state, if it knows what has happened since the backup.
    pub(crate) fn later(&self) -> Option<&State> {
        self.is_later.then_some(&self.state)
    }
}

/// Creates an evaluation for the job of an allocation that the restore has ended.
fn evaluate_job_of(tx: &mut Tx<'_>, alloc: &Allocation) {
    tx.add_evals([(alloc.job_key(), Trigger::AllocStop)], None, Seed::of(alloc.id.as_uuid(), tx.index.0).next_u64());
}
