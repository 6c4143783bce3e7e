//! Status, eligibility, evaluation and purging of nodes.

use orch_model::allocation::ClientStatus;
use orch_model::evaluation::Trigger;
use orch_model::node::{Eligibility, NodeStatus};
use orch_model::{Allocation, JobKey, Nanos, NodeId};
use serde::{Deserialize, Serialize};

use super::Reply;
use super::register_node::event;
use crate::tables::allocs::has_run;
use crate::tables::nodes::{is_alloc_awaited, is_connected};
use crate::tx::Tx;

/// Mark nodes as down or disconnected, as the leader's failure detector has found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTransitions {
    pub transitions: Vec<NodeTransition>,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

/// A new status of a node. Ignored if the node has opened a newer session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTransition {
    pub node_id: NodeId,
    /// Epoch of the session without heartbeats.
    pub epoch: u64,
    /// `down` or `disconnected`.
    pub status: NodeStatus,
    /// Reason, shown to operators.
    pub description: String,
    /// Whether the agent has left the cluster by itself. Its allocations are then lost at once, except those that it had
    /// to stop because of `stop_on_client_after` and has not reported as stopped.
    #[serde(default)]
    pub left: bool,
}

impl NodeTransitions {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut jobs = Vec::new();
        for transition in &self.transitions {
            if transition.apply(tx) {
                jobs.extend(live_jobs(tx, &transition.node_id));
            }
        }
        let eval_ids = tx.add_evals(jobs.into_iter().map(|key| (key, Trigger::NodeUpdate)), None, self.seed);
        Reply::Evals { eval_ids }
    }
}

impl NodeTransition {
    fn apply(&self, tx: &mut Tx<'_>) -> bool {
        let Some(old) = tx.state.node(&self.node_id).cloned() else { return false };
        // The node stays disconnected, instead of down, while an allocation waits for it.
        let knows_disconnect = tx.knows_disconnect();
        let is_awaited = self.status == NodeStatus::Down
            && knows_disconnect
            && if self.left {
                tx.state.may_run_offline(&old, tx.rules)
            } else {
                tx.state.is_awaited(&old, tx.now, tx.rules)
            };
        let status = if is_awaited { NodeStatus::Disconnected } else { self.status };
        let changes = old.status != status || (is_awaited && !old.given_up);
        if old.session.epoch != self.epoch || !changes || !old.status.can_become(status) {
            return false;
        }
        let mut node = (*old).clone();
        node.given_up = is_awaited;
        node.status_description.clone_from(&self.description);
        if old.status != status {
            node.status = status;
            node.status_updated_at = tx.now;
        }
        node.last_missed_heartbeat = tx.index;
        node.note(event(tx, "Cluster", "Node heartbeat missed"));
        tx.put_node(node);
        if status == NodeStatus::Disconnected {
            // Allocations that have not run keep their status, unless their group waits for them.
            let rules = tx.rules;
            let which = |alloc: &Allocation| {
                if is_awaited {
                    is_alloc_awaited(alloc, Nanos::ZERO, rules)
                } else {
                    !knows_disconnect || has_run(alloc, rules)
                }
            };
            set_client_status(tx, &self.node_id, ClientStatus::Unknown, which);
        }
        true
    }
}

/// Sets the client status of allocations that have not ended, without a report of their client.
fn set_client_status(tx: &mut Tx<'_>, node: &NodeId, status: ClientStatus, which: impl Fn(&Allocation) -> bool) {
    let allocs: Vec<_> = tx
        .state
        .allocs_of_node(node)
        .filter(|alloc| !alloc.is_client_terminal() && alloc.client_status.can_become(status) && which(alloc))
        .cloned()
        .collect();
    for alloc in allocs {
        let mut alloc = (*alloc).clone();
        alloc.client_status = status;
        tx.put_alloc(alloc);
    }
}

/// The jobs of allocations on a node that have not ended; may contain duplicates.
fn live_jobs(tx: &Tx<'_>, node: &NodeId) -> Vec<JobKey> {
    tx.state.allocs_of_node(node).filter(|alloc| !alloc.is_client_terminal()).map(|alloc| alloc.job_key()).collect()
}

/// Set whether a node is eligible for new allocations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEligibility {
    pub node_id: NodeId,
    pub eligibility: Eligibility,
}

impl SetEligibility {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(old) = tx.state.node(&self.node_id).cloned() else {
            return Reply::not_found("node not found");
        };
        if old.drain.is_some() && self.eligibility == Eligibility::Eligible {
            // Clients match on the text.
            return Reply::invalid("can not set node's scheduling eligibility to eligible while it is draining");
        }
        if old.eligibility != self.eligibility {
            let mut node = (*old).clone();
            node.eligibility = self.eligibility;
            let message = match self.eligibility {
                Eligibility::Eligible => "Node marked as eligible for scheduling",
                Eligibility::Ineligible => "Node marked as ineligible for scheduling",
            };
            node.note(event(tx, "Cluster", message));
            tx.put_node(node);
        }
        Reply::Evals { eval_ids: Vec::new() }
    }
}

/// Create an evaluation of each job on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EvaluateNode {
    pub node_id: NodeId,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

impl EvaluateNode {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if tx.state.node(&self.node_id).is_none() {
            return Reply::not_found("node not found");
        }
        let jobs = live_jobs(tx, &self.node_id);
        let eval_ids =
            tx.add_evals(jobs.into_iter().map(|key| (key, Trigger::NodeUpdate)), Some(self.node_id), self.seed);
        Reply::Evals { eval_ids }
    }
}

/// Remove a node. Its allocations become lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PurgeNode {
    pub node_id: NodeId,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

impl PurgeNode {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(node) = tx.state.node(&self.node_id) else { return Reply::not_found("node not found") };
        let is_silent = !is_connected(node);
        let jobs = live_jobs(tx, &self.node_id);
        set_client_status(tx, &self.node_id, ClientStatus::Lost, |_| true);
        // The purge of a silent node says that its machine is off. A node that responds registers again, and unmounts.
        for attachment in tx.state.attachments_on(self.node_id).filter(|_| is_silent).cloned().collect::<Vec<_>>() {
            tx.detach(&attachment);
        }
        tx.remove_node(&self.node_id);
        let eval_ids =
            tx.add_evals(jobs.into_iter().map(|key| (key, Trigger::NodeUpdate)), Some(self.node_id), self.seed);
        Reply::Evals { eval_ids }
    }
}
