//! Creating, updating and deleting node pools.

use orch_model::Job;
use orch_model::node_pool::NodePool;
use serde::{Deserialize, Serialize};

use super::Reply;
use super::namespaces::live_job;
use crate::state::State;
use crate::tx::Tx;

/// Create or update a node pool.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutNodePool {
    /// Validated by the proposer. Its indexes are ignored.
    pub pool: NodePool,
}

impl PutNodePool {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if NodePool::is_built_in(&self.pool.name) {
            return Reply::invalid(format!("modifying node pool {:?} is not allowed: it is built in", self.pool.name));
        }
        tx.put_node_pool(self.pool.clone());
        Reply::Done
    }
}

/// Delete a node pool. Rejected while it has nodes or jobs that are not dead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteNodePool {
    pub name: String,
}

impl DeleteNodePool {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        self.rejection(tx.state).unwrap_or_else(|| {
            tx.remove_node_pool(&self.name);
            Reply::Done
        })
    }

    /// The reply if the pool cannot be deleted.
    pub fn rejection(&self, state: &State) -> Option<Reply> {
        let name = &self.name;
        if state.node_pool(name).is_none() {
            return Some(Reply::not_found("node pool not found"));
        }
        if NodePool::is_built_in(name) {
            return Some(Reply::invalid(format!("deleting node pool {name:?} is not allowed: it is built in")));
        }
        if let Some(node) = state.nodes().find(|node| node.described.node_pool == *name) {
            return Some(Reply::conflict(format!("node pool {name:?} has nodes, such as {:?}", node.described.name)));
        }
        let job = live_job(state, |job| job.node_pool == *name)?;
        Some(Reply::conflict(format!("node pool {name:?} has non-terminal jobs, such as {job:?}")))
    }
}

/// Error message for a job in a missing node pool.
pub fn no_node_pool(job: &Job) -> String {
    let id = job.id.as_str();
    let name = &job.node_pool;
    format!(
        "job {id:?} is in nonexistent node pool {name:?}: nodes create the pool that they name, and so does `orch node pool apply`"
    )
}
