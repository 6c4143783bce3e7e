//! Restoring a backup: its state replaces the present one.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::enrolment::{AgentId, CertificateAuthority, EnrolledAgent, FormerAuthority};
use orch_model::keyring::{RootKey, RootKeyState};
use orch_model::node::{NodeStatus, SessionRef};
use orch_model::{Nanos, Node, StateIndex, Timestamp};
use uuid::Uuid;

use super::Reply;
use crate::restore::{BackupReader, PendingRestore, RestoreState, Restored};
use crate::row::JobRow;
use crate::rules::RULES_WITH_PARTITIONS;
use crate::snapshot;
use crate::state::{Meta, State};
use crate::tables::deployments::restart_deadline;
use crate::tx::Tx;

/// Maximum time between two parts, after which a restore is discarded.
const PART_TIMEOUT: Nanos = Nanos::from_secs(300);

/// Distance by which indexes rise above those of a backup of another cluster.
///
/// After the backup that cluster may have reached much higher indexes, and its clients ignore everything below them.
const FOREIGN_INDEX_GAP: u64 = 10_000_000_000;

impl RestoreState {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        if tx.state.meta.restored.as_ref().is_some_and(|restored| restored.id == self.id) {
            return Reply::Done;
        }
        let is_own =
            tx.state.restore.as_ref().is_some_and(|pending| pending.parts.iter().all(|part| part.id == self.id));
        if !is_own && self.part > 0 {
            // A late part of an abandoned restore must not discard the present one.
            return Reply::conflict("this restore has timed out, or another one has begun since: start again");
        }
        let pending = tx.state.restore.take().filter(|_| is_own);
        let mut parts = pending.map(|pending| Arc::unwrap_or_clone(pending).parts).unwrap_or_default();
        let expected = parts.len();
        let is_next = self.part as usize == expected && self.part < self.parts;
        if is_next {
            parts.push(self.clone());
        }
        if parts.len() == self.parts as usize {
            return match snapshot::read(&mut BackupReader::of(&parts)) {
                Ok(backup) => replace(tx, backup, self.id),
                Err(error) => Reply::invalid(format!("cannot read the backup: {error}")),
            };
        }
        if !parts.is_empty() {
            tx.state.restore = Some(Arc::new(PendingRestore { touched: tx.now, parts }));
        }
        if is_next || (self.part as usize) < expected {
            return Reply::Done;
        }
        Reply::conflict(format!("received part {} of a backup, but expected part {expected}: start again", self.part))
    }
}

/// Discards a restore whose next part does not arrive.
pub(crate) fn discard_stalled_restore(state: &mut State, now: Timestamp) {
    if state.restore.as_ref().is_some_and(|pending| now.since(pending.touched) > PART_TIMEOUT) {
        state.restore = None;
    }
}

/// Replaces the state by `backup`. Indexes continue above all that clients have seen, and nodes must register again.
fn replace(tx: &mut Tx<'_>, backup: State, id: Uuid) -> Reply {
    let current = Arc::clone(&tx.state.meta);
    let log_index = tx.index.0.saturating_sub(current.index_base);
    let epochs = |state: &State| state.nodes().map(|node| node.session.epoch).max().unwrap_or_default();
    let epoch = epochs(tx.state).max(epochs(&backup));
    let Meta {
        cluster_id,
        index_base: _,
        version: _,
        now: made,
        last_index,
        scheduler,
        purged_epoch,
        digest: _,
        checkpoint: _,
        restored,
        certificates: _,
        acl_bootstrapped,
        is_closed,
        mut recoverable,
        autopilot,
    } = (*backup.meta).clone();
    // Above all sessions of both states, so that reports about them are ignored.
    let epoch = epoch.max(purged_epoch).max(current.purged_epoch).saturating_add(1);
    let is_other = cluster_id != current.cluster_id;
    let index_base = current.last_index.max(last_index).0 + 1 + if is_other { FOREIGN_INDEX_GAP } else { 0 };
    tx.index = StateIndex(index_base.saturating_add(log_index));
    let former = [&current.restored, &restored].into_iter().flatten().flat_map(|restored| restored.clusters.clone());
    let clusters = former.chain(cluster_id).filter(|id| Some(*id) != current.cluster_id).collect();
    let unconfirmed = backup.nodes_without_fence();
    let replaced = std::mem::replace(tx.state, backup);
    // The agents of this cluster keep their certificates. Clients of the backup's cluster are enrolled anew, by the keys that
    // it knows.
    let theirs = std::mem::replace(&mut tx.state.authorities, replaced.authorities);
    let their_agents = std::mem::replace(&mut tx.state.enrolled, replaced.enrolled);
    for (id, agent) in their_agents.into_iter().filter(|(id, _)| matches!(id, AgentId::Client(_))) {
        let agent = || Arc::new(EnrolledAgent { authority: StateIndex(0), ..(*agent).clone() });
        tx.state.enrolled.entry(id).or_insert_with(agent);
    }
    tx.state.join_tokens = replaced.join_tokens;
    tx.state.proposals = replaced.proposals;
    // A region that was removed since the backup is not trusted again, and the present CAs of the others stay.
    let their_regions = std::mem::replace(&mut tx.state.regions, replaced.regions);
    for (name, region) in their_regions.into_iter().filter(|_| is_other) {
        tx.state.regions.entry(name).or_insert(region);
    }
    tx.state.region_tokens = replaced.region_tokens;
    // This cluster's CA stays, and its key is encrypted with one of this cluster's root keys.
    let has_active = tx.state.active_root_key().is_some();
    for (id, key) in replaced.root_keys {
        if !tx.state.root_keys.contains_key(&id) {
            let state = if has_active { RootKeyState::Inactive } else { key.state };
            tx.state.root_keys.insert(id, Arc::new(RootKey { state, ..(*key).clone() }));
        }
    }
    // Running tasks have tokens that they have signed.
    for (id, key) in replaced.signing_keys {
        tx.state.signing_keys.insert(id, key);
    }
    for own in &current.recoverable {
        if !recoverable.iter().any(|known| known.id == own.id) {
            recoverable.push(own.clone());
        }
    }
    tx.state.restore = None;
    tx.state.meta = Arc::new(Meta {
        cluster_id: current.cluster_id,
        index_base,
        version: current.version,
        now: tx.now,
        last_index: tx.index,
        scheduler,
        purged_epoch: epoch,
        digest: current.digest,
        checkpoint: None,
        restored: Some(Restored { id, clusters, unconfirmed }),
        certificates: current.certificates,
        acl_bootstrapped,
        is_closed: is_closed || current.is_closed,
        recoverable,
        autopilot,
    });
    let rows = tx.state.jobs.iter().map(|(key, row)| {
        // Makes plans stale that were made from the replaced state.
        (key.clone(), Arc::new(JobRow { placed_index: tx.index, ..(**row).clone() }))
    });
    tx.state.jobs = rows.collect();
    if tx.state.meta.version >= RULES_WITH_PARTITIONS {
        // The backup may be older than these rules.
        tx.create_named_namespaces_and_pools();
    }
    if is_other {
        tx.add_predecessors(theirs.values().flat_map(|authority| former_authorities(authority)));
    }
    reset_nodes(tx, epoch);
    super::move_volumes::forget_moves(tx);
    restart_deadlines(tx, made);
    Reply::Done
}

/// A backup's CA and its predecessors, none of which has cross-signed this cluster's CA yet.
fn former_authorities(authority: &CertificateAuthority) -> impl Iterator<Item = FormerAuthority> {
    let CertificateAuthority { certificate, key, predecessors, .. } = authority.clone();
    let predecessors = predecessors.into_iter().map(|former| FormerAuthority { cross_signed: None, ..former });
    predecessors.chain([FormerAuthority { certificate, key, cross_signed: None }])
}

/// Requires each node to register again and to report on its allocations.
fn reset_nodes(tx: &mut Tx<'_>, epoch: u64) {
    let nodes: Vec<Arc<Node>> = tx.state.nodes().cloned().collect();
    for node in nodes {
        let mut node = (*node).clone();
        node.session = SessionRef { epoch, ..SessionRef::default() };
        if node.status != NodeStatus::Down {
            // Not `disconnected`: some groups replace the allocations of disconnected nodes at once.
            node.status = NodeStatus::Initializing;
            node.status_description = "the state was restored from a backup, and the node has not come back yet".into();
            node.status_updated_at = tx.now;
            node.given_up = false;
        }
        tx.put_node(node);
    }
    let allocs: Vec<_> = tx.state.allocs().filter(|alloc| !alloc.is_client_terminal()).cloned().collect();
    for alloc in allocs {
        let mut alloc = (*alloc).clone();
        // The client may have reported another status after the backup.
        alloc.client_status = ClientStatus::Unknown;
        tx.put_alloc_and_notify(alloc);
    }
}

/// Restarts the deadlines of deployments that were in progress when the backup was `made`.
fn restart_deadlines(tx: &mut Tx<'_>, made: Timestamp) {
    let active: Vec<_> = tx.state.deployments().filter(|deployment| deployment.is_active()).map(|it| it.id).collect();
    let now = tx.now;
    for id in active {
        tx.update_deployment(id, |deployment| {
            for group in deployment.groups.values_mut().filter(|group| group.require_progress_by > made) {
                restart_deadline(group, now);
            }
        });
    }
}
