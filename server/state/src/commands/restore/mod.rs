//! Restoring a backup. A cluster that knows what has happened since restores only [`intent`]; a new one loads the backup whole.

use std::sync::Arc;

use orch_model::allocation::ClientStatus;
use orch_model::apps::ManagedJob;
use orch_model::csi::CsiVolume;
use orch_model::enrolment::{CertificateAuthority, FormerAuthority};
use orch_model::evaluation::Trigger;
use orch_model::node::{NodeStatus, SessionRef};
use orch_model::seed::Seed;
use orch_model::{Allocation, Nanos, Node, StateIndex, Timestamp};
use uuid::Uuid;

use super::Reply;
use crate::restore::{BackupReader, PendingRestore, RestoreState, Restored};
use crate::rules::{
    RULES_WITH_CLOCK_STEPS, RULES_WITH_LASTING_FACTS, RULES_WITH_PARTITIONS, RULES_WITH_RESTORED_INTENT,
    RULES_WITH_SERVING_VERSIONS,
};
use crate::snapshot;
use crate::state::{Meta, State};
use crate::tables::deployments::restart_deadline;
use crate::tables::{self, Present};
use crate::tx::Tx;

mod intent;
mod rules_10;

/// Maximum time between two parts, after which a restore is discarded.
const PART_TIMEOUT: Nanos = Nanos::from_secs(300);

/// Distance by which indexes rise above the indexes in a backup of another cluster.
///
/// After the backup that cluster may have reached much higher indexes, and its clients ignore everything below them.
const FOREIGN_INDEX_GAP: u64 = 10_000_000_000;

impl RestoreState {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        tx.changes.wakes_queue = true;
        let Meta { restored, restored_intent, .. } = &*tx.state.meta;
        if restored_intent.is_some_and(|(id, _)| id == self.id)
            || restored.as_ref().is_some_and(|restored| restored.id == self.id)
        {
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
                Ok(backup) if tx.rules >= RULES_WITH_RESTORED_INTENT && tx.state.is_later_than(&backup) => {
                    intent::restore(tx, &backup);
                    Arc::make_mut(&mut tx.state.meta).restored_intent = Some((self.id, tx.index));
                    Reply::Done
                }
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

/// Replaces the state by `backup`, as far as the `load` rule of each table says.
///
/// Indexes continue above all that clients have seen, and nodes must register again.
fn replace(tx: &mut Tx<'_>, backup: State, id: Uuid) -> Reply {
    if let Some(region) = other_region_of(tx, &backup) {
        return Reply::invalid(format!(
            "this is a backup of the joined region {region:?}: restore it there, with `-region`"
        ));
    }
    let present = Present::new(tx.state.clone(), &backup, tx.rules);
    // Only under rules 10: newer ones restore the intent of such a backup, and older ones kept no facts.
    let is_own_past = tx.rules >= RULES_WITH_LASTING_FACTS && present.state.is_later_than(&backup);
    let own = present.state.meta();
    let saved = backup.meta();
    let log_index = tx.index.0.saturating_sub(own.index_base);
    let gap = if present.is_other_cluster { FOREIGN_INDEX_GAP } else { 0 };
    let index_base = own.last_index.max(saved.last_index).0 + 1 + gap;
    tx.index = StateIndex(index_base.saturating_add(log_index));
    // Above all sessions of both states, so that reports about them are ignored.
    let epoch = last_epoch(&present.state).max(last_epoch(&backup)).saturating_add(1);
    let former = [&own.restored, &saved.restored].into_iter().flatten().flat_map(|restored| restored.clusters.clone());
    let clusters = former.chain(saved.cluster_id).filter(|id| Some(*id) != own.cluster_id).collect();
    let mut unconfirmed = backup.nodes_without_fence();
    let mut known_until = own.restored.as_ref().map(|restored| restored.known_until.clone()).unwrap_or_default();
    if tx.rules >= RULES_WITH_LASTING_FACTS {
        if let Some(cluster) = saved.cluster_id.filter(|_| present.is_other_cluster) {
            let index = known_until.entry(cluster).or_default();
            *index = saved.last_index.max(*index);
        }
        unconfirmed
            .extend(present.state.unconfirmed_nodes().map(|node| node.id).filter(|id| backup.node(id).is_some()));
    }
    let meta = Meta {
        index_base,
        now: tx.now,
        last_index: tx.index,
        purged_epoch: epoch,
        checkpoint: None,
        restored: Some(Restored { id, clusters, known_until, unconfirmed }),
        ..saved.clone()
    };
    *tx.state = State { meta: Arc::new(meta), restore: None, ..backup.clone() };
    // First, because the times of what the present adds are right.
    if tx.rules >= RULES_WITH_CLOCK_STEPS && saved.now > tx.now {
        super::step_clock::correct_backup(tx, saved.now);
    }
    if is_own_past {
        rules_10::merge(tx, &present, !present.is_other_cluster && saved.index_base == own.index_base);
    } else {
        tables::merge(tx, &present);
    }
    if tx.state.meta.version >= RULES_WITH_PARTITIONS {
        // The backup may be older than these rules.
        tx.create_named_namespaces_and_pools();
    }
    if tx.state.stores_instances() && !backup.stores_instances() {
        tx.derive_instances();
    }
    if tx.rules >= RULES_WITH_SERVING_VERSIONS && saved.version < RULES_WITH_SERVING_VERSIONS {
        tx.derive_serving_versions();
        tx.claim_configured_volumes();
    }
    if present.is_other_cluster {
        tx.add_predecessors(backup.certificate_authorities().flat_map(|authority| former_authorities(authority)));
    }
    reset_nodes(tx, epoch);
    announce_ended_allocs(tx, &present.state);
    if is_own_past {
        super::move_volumes::cancel_moves(tx);
    } else {
        super::move_volumes::forget_moves(tx);
    }
    restart_deadlines(tx, saved.now);
    evaluate_waiting_jobs(tx, id);
    Reply::Done
}

/// The joined region that has made a backup. Restored here, its nodes and jobs would exist in both regions.
fn other_region_of(tx: &Tx<'_>, backup: &State) -> Option<String> {
    let cluster_id = backup.meta().cluster_id.filter(|_| tx.rules >= RULES_WITH_LASTING_FACTS)?.to_string();
    let region = tx.state.regions().find(|region| region.description.cluster_id == cluster_id)?;
    Some(region.description.name.clone())
}

fn last_epoch(state: &State) -> u64 {
    state.nodes().map(|node| node.session.epoch).fold(state.meta.purged_epoch, u64::max)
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
        if let Some(drain) = node.drain.as_mut().filter(|_| tx.rules >= RULES_WITH_LASTING_FACTS) {
            // A deadline that has passed since the backup would stop all tasks at once.
            drain.force_at = drain.deadline.from(tx.now);
        }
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

/// Gives the allocations a new index that have ended in the backup, but may run again since, as a lost one does when its node
/// returns. The node would take the backup's record for outdated, and run the allocation for ever.
fn announce_ended_allocs(tx: &mut Tx<'_>, present: &State) {
    let may_run = |saved: &&Arc<Allocation>| {
        let runs_again = || match present.alloc(&saved.id) {
            Some(own) => !matches!(own.client_status, ClientStatus::Complete | ClientStatus::Failed),
            // An earlier restore may have started it, and another have forgotten it.
            None => present.meta.restored.is_some(),
        };
        saved.client_status == ClientStatus::Lost || saved.is_client_terminal() && runs_again()
    };
    let ended = tx.state.allocs().filter(|_| tx.rules >= RULES_WITH_LASTING_FACTS).filter(may_run);
    for alloc in ended.cloned().collect::<Vec<_>>() {
        tx.put_alloc_and_notify(Allocation::clone(&alloc));
    }
}

/// Gives each job with an open evaluation a new evaluation. A late proposal from before the restore may cancel the old
/// evaluation, in favor of an evaluation that the restore has removed.
fn evaluate_waiting_jobs(tx: &mut Tx<'_>, restore: Uuid) {
    let waiting = tx.state.jobs().filter(|row| row.live_evals > 0 && tx.rules >= RULES_WITH_LASTING_FACTS);
    let jobs: Vec<_> = waiting.map(|row| (row.job.key(), Trigger::NodeUpdate)).collect();
    tx.add_evals(jobs, None, Seed::of(restore, tx.index.0).next_u64());
}

/// Restarts the deadlines of deployments that were in progress when the backup was `made`.
fn restart_deadlines(tx: &mut Tx<'_>, made: Timestamp) {
    let active: Vec<_> =
        tx.state.deployments().filter(|deployment| deployment.is_active()).map(|deployment| deployment.id).collect();
    let now = tx.now;
    for id in active {
        tx.update_deployment(id, |deployment| {
            for group in deployment.groups.values_mut().filter(|group| group.require_progress_by > made) {
                restart_deadline(group, now);
            }
        });
    }
}

impl State {
    /// Whether a deregistered volume of a backup can return: its disk is not deleted, and has no other ID or owner by now.
    fn may_register_again(&self, saved: &CsiVolume) -> bool {
        let disk = saved.external_key();
        let is_renamed =
            self.csi_volumes().any(|own| own.plugin_id == saved.plugin_id && own.external_id == saved.external_id);
        let is_foreign = self.csi_owners.get(&disk).is_some_and(|owner| owner.namespace != saved.key.namespace);
        !is_renamed && !is_foreign && !self.is_csi_deleted(&disk)
    }
}

impl Tx<'_> {
    /// Keeps the record of a source's batch job that has completed since the backup, so that it does not run again.
    fn keep_if_completed(&mut self, managed: &ManagedJob) {
        if !managed.current().is_some_and(|applied| applied.is_completed) {
            return;
        }
        // The job may have moved here from another source.
        if let Some(former) = self.state.ownership(&managed.key()).map(|owned| owned.app.clone()) {
            self.remove_managed_job(&former, &managed.key());
            self.remove_app_if_empty(&former);
        }
        self.put_managed_job(managed.clone());
    }
}
