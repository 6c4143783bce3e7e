//! The table of nodes.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::ids::RaftId;
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Nanos, Node, NodeId, Timestamp};

use super::SnapshotLoader;
use super::allocs::has_run;
use crate::digest::DigestTag;
use crate::records::{RecordTag, RecordWriter, SnapshotError};
use crate::rules::{RULES_WITH_CLIENT_LIMITS, RULES_WITH_FLEETS, RULES_WITH_UNIQUE_META};
use crate::scope::{Scope, Table};
use crate::state::State;
use crate::system_jobs::evaluate_system_jobs;
use crate::tx::Tx;

/// Time for nodes to register again after a backup was restored, before they count as lost.
const RETURN_TIMEOUT: Nanos = Nanos::from_secs(300);

/// Whether a node has not registered since a backup was restored: only then it belongs to no server.
pub fn must_register_again(node: &Node) -> bool {
    node.status == NodeStatus::Initializing && node.session.server == RaftId::default()
}

/// Whether the client of a node is expected to report changes of its allocations and volumes.
pub(crate) fn is_connected(node: &Node) -> bool {
    match node.status {
        NodeStatus::Ready | NodeStatus::Initializing => true,
        NodeStatus::Down | NodeStatus::Disconnected => false,
    }
}

impl State {
    pub fn node(&self, id: &NodeId) -> Option<&Arc<Node>> {
        self.nodes.get(id)
    }

    /// All nodes by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Nodes with IDs from `first` to `last`, both included.
    pub fn nodes_between(&self, first: NodeId, last: NodeId) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.range(first..=last).map(|(_, node)| node)
    }

    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Whether a node has not registered since a backup was restored, and still has time to do so.
    pub fn is_returning(&self, node: &Node, now: Timestamp) -> bool {
        must_register_again(node) && now.since(node.status_updated_at) < RETURN_TIMEOUT
    }

    /// Whether a silent node has an allocation whose group still waits for it, by the `disconnect` block of the group.
    pub fn is_awaited(&self, node: &Node, now: Timestamp, rules: u16) -> bool {
        let away = match node.status {
            NodeStatus::Disconnected => now.since(node.status_updated_at),
            NodeStatus::Initializing | NodeStatus::Ready | NodeStatus::Down => Nanos::ZERO,
        };
        self.allocs_of_node(&node.id).any(|alloc| is_alloc_awaited(alloc, away, rules))
    }

    /// Whether a node that has just been lost has an allocation with `disconnect.stop_on_client_after`.
    pub(crate) fn may_run_offline(&self, node: &Node, rules: u16) -> bool {
        let may_run = |alloc: &Arc<Allocation>| alloc.may_run_offline(Nanos::ZERO);
        rules >= RULES_WITH_CLIENT_LIMITS && self.allocs_of_node(&node.id).any(may_run)
    }
}

/// Whether the `disconnect` block of its group keeps an allocation from being lost when its node has been away so long.
pub(crate) fn is_alloc_awaited(alloc: &Allocation, away: Nanos, rules: u16) -> bool {
    // A successor may have been placed after the link broke. Its instance runs on in the old version.
    let is_undelivered = alloc.client_status == ClientStatus::Pending && alloc.previous.is_some() && alloc.keeps_node();
    let has_instance = has_run(alloc, rules) || is_undelivered && rules >= RULES_WITH_FLEETS;
    let may_return = has_instance && alloc.is_awaited_for(away);
    // An allocation that has not reported its start may run as well.
    may_return || rules >= RULES_WITH_CLIENT_LIMITS && alloc.may_run_offline(away)
}

impl Tx<'_> {
    pub(crate) fn put_node(&mut self, mut node: Node) {
        let old = self.state.nodes.get(&node.id).cloned();
        node.modify_index = self.index;
        if node.is_ready() && old.as_ref().is_none_or(|old| !old.is_ready()) && self.knows_system_jobs() {
            node.eligible_since = self.index;
        }
        if let Some(old) = &old {
            node.create_index = old.create_index;
        } else {
            node.create_index = self.index;
        }
        let status = [node.status as u64, node.eligibility as u64, node.session.epoch, node.computed_class.0];
        self.digest.id(DigestTag::Node, node.id.as_uuid(), &status);
        if old.is_none() && self.knows_deployments() {
            // For a missing node, blocking queries got the index of the table. This node must not begin below it.
            self.state.allocs_by_node.entry(node.id).or_default().index = self.index;
        }
        if self.state.has_partitions() && !node.described.node_pool.is_empty() {
            self.create_node_pool(&node.described.node_pool);
        }
        let node = Arc::new(node);
        if old.is_none() {
            self.state.usage.put_node(&node);
            // A purged node that returns may have allocations that still keep room.
            for alloc in self.state.allocs_of_node(&node.id).cloned().collect::<Vec<_>>() {
                self.state.usage.replace_alloc(Some(&alloc), Some(&alloc));
            }
        }
        let had = old.as_ref().is_some_and(|old| old.is_ready() && old.computed_class == node.computed_class);
        let grew = old.as_ref().is_none_or(|old| !node.capacity().fits_in(old.capacity()));
        let has_other_volumes =
            old.as_ref().is_some_and(|old| old.described.host_volumes != node.described.host_volumes);
        // Clients reserve the ports of other programs until those programs end.
        let has_other_ports =
            old.as_ref().is_some_and(|old| old.described.reserved.ports != node.described.reserved.ports);
        // Keys that begin with `unique.` are not part of the class.
        let has_other_meta = old.as_ref().is_some_and(|old| old.described.meta != node.described.meta);
        if node.is_ready() && (!had || grew || has_other_volumes || has_other_ports || has_other_meta) {
            self.changes.freed.insert(node.id, node.computed_class);
        }
        self.state.usage.put_node(&node);
        self.state.nodes.insert(node.id, Arc::clone(&node));
        self.update_volume_states(&node.id, old.is_none());
        self.follow_plugins(old.as_deref(), Some(&node));
        if node.is_ready() && (!had || has_other_meta && self.rules >= RULES_WITH_UNIQUE_META) {
            evaluate_system_jobs(self, &node);
        }
        self.changes.nodes.insert(node.id);
        self.touch(Table::Nodes, None);
        self.changes.scopes.insert(Scope::Node(Table::Nodes, node.id));
    }

    /// Removes a node, whose allocations must have ended.
    pub(crate) fn remove_node(&mut self, id: &NodeId) {
        let Some(node) = self.state.nodes.remove(id) else { return };
        self.digest.id(DigestTag::Gone, id.as_uuid(), &[]);
        if self.knows_deployments() {
            let meta = Arc::make_mut(&mut self.state.meta);
            meta.purged_epoch = meta.purged_epoch.max(node.session.epoch);
        }
        self.state.usage.remove_node(id);
        self.update_volume_states(id, false);
        self.follow_plugins(Some(&node), None);
        self.remove_empty_node_allocs(id);
        self.changes.nodes.insert(*id);
        self.touch(Table::Nodes, None);
        self.changes.scopes.insert(Scope::Node(Table::Nodes, *id));
    }

    /// Removes the list of allocations of a removed node, once it is empty.
    pub(super) fn remove_empty_node_allocs(&mut self, id: &NodeId) {
        let is_empty = self.state.allocs_by_node.get(id).is_some_and(|allocs| allocs.ids.is_empty());
        if is_empty && !self.state.nodes.contains_key(id) && self.knows_deployments() {
            self.state.allocs_by_node.remove(id);
        }
    }

    /// Records that a node has reported on its allocations. This does not change the node's `modify_index`.
    pub(crate) fn note_alloc_update(&mut self, id: &NodeId) {
        if let Some(node) = self.state.nodes.get_mut(id) {
            Arc::make_mut(node).last_alloc_update = self.index;
        }
    }
}

pub(crate) fn save(state: &State, writer: &mut RecordWriter<'_>) -> Result<(), SnapshotError> {
    state.nodes().try_for_each(|node| writer.put(RecordTag::Node, &**node))
}

pub(crate) fn load(loader: &mut SnapshotLoader, node: Node) {
    loader.state.csi_controllers.extend(super::csi_plugins::controllers_on(&node));
    loader.state.nodes.insert(node.id, Arc::new(node));
}
