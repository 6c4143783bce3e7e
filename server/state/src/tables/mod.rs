//! The tables of the state. Each file has the reads, writes, snapshot records and invariants of a table.
//!
//! A new table needs a file here, an entry in `table_list.rs`, and its maps in [`State`].

use std::collections::BTreeMap;
use std::sync::Arc;

use imbl::OrdMap;
use orch_model::csi::VolumeKey;
use orch_model::keyring::{Sealed, SealedRecord};
use orch_model::notify::NotifierKey;
use orch_model::{Job, JobKey, JobVersionKey};

use crate::records::{RecordReader, RecordTag, RecordWriter, SnapshotError};
use crate::row::JobRow;
use crate::state::State;
use crate::tx::Tx;
use crate::usage::UsageView;

pub(crate) mod abandoned_volumes;
pub(crate) mod acl;
pub(crate) mod allocs;
pub(crate) mod apps;
pub(crate) mod attachments;
pub(crate) mod csi_owners;
mod csi_plugins;
pub(crate) mod csi_volumes;
pub(crate) mod deployments;
pub(crate) mod enrolment;
pub(crate) mod evals;
pub(crate) mod held_hosts;
pub(crate) mod host_volumes;
pub(crate) mod instances;
pub(crate) mod intentions;
pub(crate) mod jobs;
pub(crate) mod left_data;
pub(crate) mod logins;
pub(crate) mod merges;
pub(crate) mod mesh;
pub(crate) mod meta;
pub(crate) mod named_items;
pub(crate) mod namespaces;
pub(crate) mod node_pools;
pub(crate) mod nodes;
pub(crate) mod notifiers;
pub(crate) mod progress;
pub(crate) mod proposals;
pub(crate) mod purges;
pub(crate) mod queue;
pub(crate) mod quotas;
pub(crate) mod recommendations;
pub(crate) mod regions;
mod retention;
pub(crate) mod root_keys;
pub(crate) mod services;
mod serving;
pub(crate) mod signing_keys;
pub(crate) mod standalone_services;
pub(crate) mod variables;

pub(crate) use merges::Present;
pub use retention::{Garbage, GracePeriods};

crate::table_list::table_functions!();

/// The return value of a function that loads a record: nothing, or a result that describes the record's damage.
trait LoadOutcome {
    fn into_result(self) -> Result<(), String>;
}

impl LoadOutcome for () {
    fn into_result(self) -> Result<(), String> {
        Ok(())
    }
}

impl LoadOutcome for Result<(), String> {
    fn into_result(self) -> Result<(), String> {
        self
    }
}

/// A state that is being read from a snapshot.
#[derive(Default)]
pub(crate) struct SnapshotLoader {
    pub(crate) state: State,
    /// All job versions, including those that are no longer in the history.
    pub(crate) versions: BTreeMap<JobVersionKey, Arc<Job>>,
}

impl SnapshotLoader {
    /// Computes the data that is not part of snapshots.
    pub(crate) fn finish(self) -> State {
        let mut state = self.state;
        let counted: OrdMap<JobKey, Arc<JobRow>> = state
            .jobs
            .iter()
            .map(|(key, row)| {
                let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
                let mut row = (**row).clone();
                row.live_allocs = count(state.allocs_of_job(key).filter(|alloc| !alloc.is_terminal()).count());
                row.live_evals = count(state.live_evals_of_job(key).count());
                let active = state.deployments_of_job(key).find(|deployment| deployment.is_active());
                row.active_deployment = active.map(|deployment| deployment.id);
                row.lacks_room = active.is_some_and(|deployment| deployment.lacks_room);
                (key.clone(), Arc::new(row))
            })
            .collect();
        state.jobs = counted;
        state.quota_usage = quotas::total_usage(&state);
        state.usage = UsageView::rebuild(state.nodes.values(), state.host_volumes.values(), state.allocs.values());
        queue::rebuild(&mut state);
        state
    }
}

impl State {
    /// Whether namespaces and node pools are records, so that they must exist before they are used.
    ///
    /// False in a cluster that was created under older rules, until all its servers know the new ones.
    pub fn has_partitions(&self) -> bool {
        !self.namespaces.is_empty()
    }
}

impl State {
    /// Whether users have stored secrets, which a new server could read.
    pub fn has_user_secrets(&self) -> bool {
        !self.variables.is_empty()
            || !self.notifiers.is_empty()
            // The owner's token is replaced if its key is lost.
            || self.acl_tokens().any(|token| token.accessor != orch_model::acl::OWNER)
            || csi_volumes::sealed(self).next().is_some()
    }

    /// All encrypted data with its records. Its root keys must not be deleted.
    ///
    /// A table that stores [`Sealed`] values has `sealed` in its entry, and an arm in `Tx::reseal`.
    pub fn sealed(&self) -> impl Iterator<Item = (&Sealed, SealedRecord)> {
        all_sealed(self)
    }
}

impl Tx<'_> {
    /// Replaces encrypted data by the same data, encrypted with another root key. Ignored if it is no longer the data
    /// with the nonce `former`.
    pub(crate) fn reseal(&mut self, record: &SealedRecord, former: u64, sealed: Sealed) {
        match record {
            SealedRecord::Variable { namespace, path } => self.reseal_variable(namespace, path, former, sealed),
            SealedRecord::AclToken(accessor) => self.reseal_acl_token(accessor, former, sealed),
            SealedRecord::CertificateAuthority(index) => self.reseal_authority(*index, former, sealed),
            SealedRecord::FormerAuthority { successor, position } => {
                self.reseal_former_authority(*successor, *position, former, sealed);
            }
            SealedRecord::FormerItems { namespace, path, index } => {
                self.reseal_former_items((namespace.clone(), path.clone(), *index), former, sealed);
            }
            SealedRecord::SigningKey(id) => self.reseal_signing_key(id, former, sealed),
            SealedRecord::AuthMethod(name) => self.reseal_auth_method(name, former, sealed),
            SealedRecord::Notifier { namespace, name } => {
                self.reseal_notifier(&NotifierKey { namespace: namespace.clone(), name: name.clone() }, former, sealed)
            }
            SealedRecord::CsiVolume { namespace, id } => {
                self.reseal_volume(&VolumeKey::new(namespace, id), former, sealed)
            }
        }
    }

    /// Creates the built-in namespaces and node pools, and those that existing records name.
    pub(crate) fn create_named_namespaces_and_pools(&mut self) {
        self.create_named_namespaces();
        self.create_named_node_pools();
    }
}
