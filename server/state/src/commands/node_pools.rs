//! Creating, updating and deleting node pools.

use orch_model::Job;
use orch_model::node_pool::NodePool;
use serde::{Deserialize, Serialize};

use super::Reply;
use super::namespaces::live_job;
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
        let name = &self.name;
        if tx.state.node_pool(name).is_none() {
            return Reply::not_found("node pool not found");
        }
        if NodePool::is_built_in(name) {
            return Reply::invalid(format!("deleting node pool {name:?} is not allowed: it is built in"));
        }
        if let Some(node) = tx.state.nodes().find(|node| node.described.node_pool == *name) {
            return Reply::conflict(format!("node pool {name:?} has nodes, such as {:?}", node.described.name));
        }
        if let Some(job) = live_job(tx, |job| job.node_pool == *name) {
            return Reply::conflict(format!("node pool {name:?} has non-terminal jobs, such as {job:?}"));
        }
        tx.remove_node_pool(name);
        Reply::Done
    }
}

/// Error message for a job in a missing node pool.
pub fn no_node_pool(job: &Job) -> String {
    let (id, name) = (job.id.as_str(), &job.node_pool);
    format!(
        "job {id:?} is in nonexistent node pool {name:?}: nodes create the pool that they name, and so does `orch node pool apply`"
    )
}
