//! The restore of a cluster's own backup under rules 10. Nothing newer calls it: it replays logs, and serves until the last
//! server is upgraded. Its results must not change.
//!
//! It replaces the state by the backup, and then copies forward what has happened since.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::evaluation::Trigger;
use orch_model::keyring::{RootKey, RootKeyState};
use orch_model::notify::Notifier;
use orch_model::seed::Seed;

use crate::region_rollout::RegionRollout;
use crate::state::State;
use crate::tables::merges::{self, Present};
use crate::tx::Tx;

mod volumes;
mod work;

/// Adds the facts of the present to the state of `tx`, which is the backup's. The order is part of the digest.
///
/// `is_unbroken` is set if no restore lies between the two, so that a missing record was removed since.
pub(super) fn merge(tx: &mut Tx<'_>, present: &Present, is_unbroken: bool) {
    let later = &present.state;
    merges::jobs(tx, present);
    skip_missed_launches(tx, later);
    work::allocs(tx, later, is_unbroken);
    volumes::nodes(tx, later);
    merges::meta(tx, present);
    recovery_keys(tx, later);
    volumes::host_volumes(tx, later);
    volumes::namespaces(tx, later);
    merges::enrolment(tx, present);
    root_keys(tx, present);
    tx.state.signing_keys = later.signing_keys.clone();
    merges::acl(tx, present);
    merges::logins(tx, present);
    work::variables(tx, later);
    if !present.is_other_cluster {
        work::purges(tx, later);
    }
    regions(tx, later);
    volumes::csi_volumes(tx, later);
    volumes::attachments(tx, later);
    tx.state.proposals = later.proposals.clone();
    merges::csi_owners(tx, present);
    merges::abandoned_volumes(tx, present);
    merges::mesh_beside(tx, present, Some(later));
    sources(tx, later);
    notifiers(tx, later);
}

/// Creates an evaluation for the job of an allocation that the restore has ended.
fn evaluate_job_of(tx: &mut Tx<'_>, alloc: &Allocation) {
    tx.add_evals([(alloc.job_key(), Trigger::AllocStop)], None, Seed::of(alloc.id.as_uuid(), tx.index.0).next_u64());
}

/// A job that was stopped or purged has not missed the launches since: none is made up for.
fn skip_missed_launches(tx: &mut Tx<'_>, later: &State) {
    for (key, row) in tx.state.jobs.clone() {
        let is_same_job = later.job(&key).is_some_and(|own| own.create_index == row.job.create_index);
        let was_on = is_same_job && later.periodic_jobs.contains(&key);
        if row.job.is_periodic()
            && !was_on
            && let Some(row) = tx.state.jobs.get_mut(&key)
        {
            Arc::make_mut(row).last_launch = row.last_launch.max(tx.now);
        }
    }
}

/// The recovery key may have been replaced since.
fn recovery_keys(tx: &mut Tx<'_>, later: &State) {
    for saved in &mut Arc::make_mut(&mut tx.state.meta).recoverable {
        if let Some(own) = later.meta().recoverable.iter().rfind(|own| own.id == saved.id) {
            saved.clone_from(own);
        }
    }
}

fn root_keys(tx: &mut Tx<'_>, present: &Present) {
    let later = &present.state;
    if later.active_root_key().is_none() {
        return merges::root_keys(tx, present);
    }
    let saved = std::mem::replace(&mut tx.state.root_keys, later.root_keys.clone());
    for (id, saved) in saved {
        let key = later.root_key(&id).unwrap_or(&saved);
        let is_in_use = later.root_key(&id).is_some_and(|key| key.state != RootKeyState::Inactive);
        let state = if is_in_use { key.state } else { RootKeyState::Rekeying };
        tx.state.root_keys.insert(id, Arc::new(RootKey { state, ..RootKey::clone(key) }));
    }
}

fn regions(tx: &mut Tx<'_>, later: &State) {
    tx.state.regions = later.regions.clone();
    tx.state.region_tokens = later.region_tokens.clone();
    for rollout in later.region_rollouts() {
        let saved = tx.state.region_rollout(&rollout.order.job);
        let is_current = |saved: &&Arc<RegionRollout>| {
            let has_had_its_turn = saved.pending.is_some() && rollout.pending.is_none();
            saved.order.id > rollout.order.id || (saved.order.id == rollout.order.id && !has_had_its_turn)
        };
        let current = saved.filter(is_current);
        let mut restored = RegionRollout::clone(current.unwrap_or(rollout));
        if current.is_none() {
            restored.supersede();
        }
        restored.overridden_at = Some(tx.now);
        tx.put_region_rollout(restored);
    }
}

fn sources(tx: &mut Tx<'_>, later: &State) {
    tx.state.staged_renderings.clear();
    for saved in tx.state.sources().cloned().collect::<Vec<_>>() {
        tx.put_restored_app(&saved);
        for managed in later.managed_jobs(&saved.key) {
            tx.keep_if_completed(managed);
        }
    }
}

fn notifiers(tx: &mut Tx<'_>, later: &State) {
    tx.state.faults = later.faults.clone();
    for notifier in later.notifiers() {
        if tx.state.notifier(&notifier.key).is_some() {
            tx.put_notifier(Notifier::clone(notifier));
        }
    }
}
