//! Registration and description of nodes.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::enrolment::AgentId;
use orch_model::evaluation::Trigger;
use orch_model::ids::RaftId;
use orch_model::node::secret::hash_of_stored;
use orch_model::node::{ComputedClass, NodeDescription, NodeEvent, NodeStatus, SessionRef};
use orch_model::{Node, NodeId};
use serde::{Deserialize, Serialize};

use super::Reply;
use super::reclaim::reclaim_lost;
use crate::rules::RULES_WITH_VOLUME_MOVES;
use crate::tx::Tx;

/// Register a node that has opened a session.
///
/// The node becomes ready, and reports about its earlier sessions are ignored from now on.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct RegisterNode {
    pub node_id: NodeId,
    pub description: Arc<NodeDescription>,
    /// The server at the other end of the session.
    pub server: RaftId,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

impl RegisterNode {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let old = tx.state.node(&self.node_id).cloned();
        if let Some(old) = &old
            && hash_of_stored(&old.described.secret_id) != hash_of_stored(&self.description.secret_id)
        {
            return Reply::forbidden(format!(
                "node {} is registered with another secret: two clients must not share a node id",
                self.node_id
            ));
        }
        if let Some(refusal) = pool_refusal(tx, self.node_id, &self.description) {
            return refusal;
        }
        // A purged node begins above all purged epochs, so that reports about its former sessions stay void.
        let epoch = old.as_ref().map_or(tx.state.meta.purged_epoch, |old| old.session.epoch).saturating_add(1);
        let was_away = old.as_ref().is_some_and(|old| old.status != NodeStatus::Ready);
        let mut node = match &old {
            Some(old) => (**old).clone(),
            None => Node::new(self.node_id, Arc::clone(&self.description)),
        };
        let class = ComputedClass::of(&self.description);
        let changed = old.as_ref().is_none_or(|old| old.computed_class != class);
        node.described = storable(tx, &self.description);
        node.computed_class = class;
        note_conditions(tx, &mut node, old.as_deref());
        node.session = SessionRef { server: self.server, epoch };
        if node.status != NodeStatus::Ready {
            node.status = NodeStatus::Ready;
            node.status_description.clear();
            node.status_updated_at = tx.now;
            node.given_up = false;
        }
        if old.is_none() || was_away {
            let message = if old.is_none() { "Node registered" } else { "Node re-registered" };
            node.note(event(tx, "Cluster", message));
        }
        let is_ready = node.is_ready();
        tx.put_node(node);
        if let Some(away) = old.as_deref().filter(|_| was_away) {
            reclaim_lost(tx, away);
        }
        if old.is_some() && (was_away || changed) {
            let jobs: Vec<_> = tx
                .state
                .allocs_of_node(&self.node_id)
                .filter(|alloc| !alloc.is_terminal())
                .map(|alloc| alloc.job_key())
                // System jobs were evaluated when the node was written, unless it takes no new work.
                .filter(|key| !is_ready || !tx.state.system_jobs.contains(key))
                .map(|key| (key, Trigger::NodeUpdate))
                .collect();
            tx.add_evals(jobs, Some(self.node_id), self.seed);
        }
        Reply::Session { epoch }
    }
}

/// Update the description of a node, for example after a change of a driver or an attribute.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct DescribeNode {
    pub node_id: NodeId,
    /// Epoch of the session in which it was sent.
    pub epoch: u64,
    pub description: Arc<NodeDescription>,
}

impl DescribeNode {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let Some(old) = tx.state.node(&self.node_id).cloned() else {
            return Reply::not_found("node not found");
        };
        if old.session.epoch != self.epoch {
            return Reply::conflict("the session has been replaced by a newer one");
        }
        if hash_of_stored(&old.described.secret_id) != hash_of_stored(&self.description.secret_id) {
            return Reply::forbidden(format!("node {} is registered with another secret", self.node_id));
        }
        if let Some(refusal) = pool_refusal(tx, self.node_id, &self.description) {
            return refusal;
        }
        let mut node = (*old).clone();
        node.described = storable(tx, &self.description);
        node.computed_class = ComputedClass::of(&self.description);
        note_conditions(tx, &mut node, Some(&old));
        tx.put_node(node);
        Reply::Done
    }
}

/// Adds an event for each condition that has begun or ended.
fn note_conditions(tx: &Tx<'_>, node: &mut Node, old: Option<&Node>) {
    let before = old.map_or(&[][..], |old| &old.described.conditions);
    let described = Arc::clone(&node.described);
    for ended in before.iter().filter(|condition| !described.conditions.contains(condition)) {
        node.note(event(tx, "Host", &format!("No longer: {}", ended.text)));
    }
    for begun in described.conditions.iter().filter(|condition| !before.contains(condition)) {
        node.note(event(tx, "Host", &begun.text));
    }
}

/// The description without what older servers would drop.
fn storable(tx: &Tx<'_>, description: &Arc<NodeDescription>) -> Arc<NodeDescription> {
    if tx.rules >= RULES_WITH_VOLUME_MOVES || description.volume_notices.is_empty() {
        return Arc::clone(description);
    }
    Arc::new(NodeDescription { volume_notices: Vec::new(), ..(**description).clone() })
}

/// The refusal of a node that has left the node pool for which its join token was made.
fn pool_refusal(tx: &Tx<'_>, id: NodeId, description: &NodeDescription) -> Option<Reply> {
    let enrolled = tx.state.enrolled_agent(AgentId::Client(id))?;
    let permitted = &enrolled.node_pool;
    let wanted = &description.node_pool;
    (!permitted.is_empty() && permitted != wanted).then(|| {
        Reply::forbidden(format!(
            "node {id} joined with a token for node pool {permitted:?}, not {wanted:?}: to change that, remove the \
             directory `tls` in its state directory, and let it join with another token"
        ))
    })
}

/// A node event with the time and index of this entry.
pub(super) fn event(tx: &Tx<'_>, subsystem: &str, message: &str) -> NodeEvent {
    NodeEvent {
        message: message.to_owned(),
        subsystem: subsystem.to_owned(),
        details: BTreeMap::new(),
        timestamp: tx.now,
        create_index: tx.index,
    }
}
