//! Creating, updating and deleting namespaces.

use orch_model::job::JobStatus;
use orch_model::namespace::NamespaceSpec;
use orch_model::{Job, Namespace};
use serde::{Deserialize, Serialize};

use super::{Reply, no_node_pool};
use crate::state::State;
use crate::tx::Tx;

/// Create or update a namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutNamespace {
    /// Validated by the proposer. Its indexes are ignored.
    pub namespace: Box<NamespaceSpec>,
}

impl PutNamespace {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let quota = &self.namespace.quota;
        if !quota.is_empty() && tx.state.quota(quota).is_none() {
            return Reply::invalid(format!("quota {quota:?} does not exist: create it with `orch quota apply`"));
        }
        tx.put_namespace((*self.namespace).clone());
        Reply::Done
    }
}

/// Delete a namespace. Rejected while it has volumes, variables, sources, notifiers or jobs that are not dead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteNamespace {
    pub name: Namespace,
}

impl DeleteNamespace {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        self.rejection(tx.state).unwrap_or_else(|| {
            tx.remove_namespace(&self.name);
            Reply::Done
        })
    }

    /// The reply if the namespace cannot be deleted.
    pub fn rejection(&self, state: &State) -> Option<Reply> {
        let name = &self.name;
        if state.namespace(name).is_none() {
            return Some(Reply::not_found(format!("namespace not found: {:?}", name.as_str())));
        }
        if name.as_str() == Namespace::DEFAULT {
            return Some(Reply::invalid("can not delete default namespace"));
        }
        let has = |kind, example: &str| {
            Reply::conflict(format!("namespace {:?} has {kind}, such as {example:?}", name.as_str()))
        };
        if let Some(job) = live_job(state, |job| job.namespace == *name) {
            return Some(has("non-terminal jobs", &job));
        }
        if let Some(volume) = state.host_volumes().find(|volume| volume.namespace == *name) {
            return Some(has("volumes", &volume.name));
        }
        if let Some(volume) = state.csi_volumes().find(|volume| volume.key.namespace == *name) {
            return Some(has("volumes", &volume.key.id));
        }
        if let Some(source) = state.sources().find(|source| source.covers(name)) {
            return Some(has("sources", &source.key.name));
        }
        if let Some(notifier) = state.notifiers_in(name).next() {
            return Some(has("notifiers", &notifier.key.name));
        }
        state.variables_below(name, "").next().map(|variable| has("variables", &variable.path))
    }
}

/// The ID of a job that matches and is not dead.
pub(super) fn live_job(state: &State, matches: impl Fn(&Job) -> bool) -> Option<String> {
    let mut rows = state.jobs();
    rows.find(|row| row.status != JobStatus::Dead && matches(&row.job)).map(|row| row.job.id.to_string())
}

/// An error message if the namespace or node pool of a job is missing, or the namespace does not permit its drivers,
/// networks or CSI plugins.
pub(super) fn namespace_or_pool_error(tx: &Tx<'_>, job: &Job) -> Option<String> {
    if !tx.state.has_partitions() {
        return None;
    }
    let Some(namespace) = tx.state.namespace(&job.namespace) else { return Some(no_namespace(job)) };
    if tx.state.node_pool(&job.node_pool).is_none() {
        return Some(no_node_pool(job));
    }
    Some(namespace.refusals(job).join("; "))
        .filter(|refusals| !refusals.is_empty())
        .or_else(|| tx.state.foreign_plugin_error(job))
}

/// Error message for a job in a missing namespace.
pub fn no_namespace(job: &Job) -> String {
    let id = job.id.as_str();
    let name = job.namespace.as_str();
    format!("job {id:?} is in nonexistent namespace {name:?}: create it with `orch namespace apply {name}`")
}
