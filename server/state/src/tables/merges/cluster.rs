//! The identity of the cluster and its trust in other regions outlast a restore.

use std::sync::Arc;

use orch_model::notify::Notifier;

use super::Present;
use crate::region_rollout::RegionRollout;
use crate::state::Meta;
use crate::tx::Tx;

/// A closed cluster stays closed. The command itself sets indexes, epochs and the record of the restore.
pub(crate) fn meta(tx: &mut Tx<'_>, present: &Present) {
    let own = present.state.meta();
    let Meta {
        cluster_id,
        version,
        digest,
        certificates,
        is_closed,
        acl_bootstrapped,
        recoverable,
        clock_steps,
        scheduler: _,
        autopilot: _,
        index_base: _,
        now: _,
        last_index: _,
        purged_epoch: _,
        checkpoint: _,
        restored: _,
    } = Arc::make_mut(&mut tx.state.meta);
    *cluster_id = own.cluster_id;
    *version = own.version;
    *digest = own.digest;
    clock_steps.clone_from(&own.clock_steps);
    *certificates = own.certificates;
    *is_closed |= own.is_closed;
    if present.keeps_tokens {
        *acl_bootstrapped = own.acl_bootstrapped;
    }
    for key in &own.recoverable {
        match recoverable.iter_mut().find(|saved| saved.id == key.id) {
            // The recovery key may have been replaced since.
            Some(saved) if present.is_later => saved.clone_from(key),
            Some(_) => {}
            None => recoverable.push(key.clone()),
        }
    }
}

/// A region that was removed since the backup is not trusted again, and the present CAs of the other regions stay.
pub(crate) fn regions(tx: &mut Tx<'_>, present: &Present) {
    let saved = std::mem::replace(&mut tx.state.regions, present.state.regions.clone());
    let is_new_cluster = present.is_other_cluster && !present.is_later;
    for (name, region) in saved.into_iter().filter(|_| is_new_cluster) {
        tx.state.regions.entry(name).or_insert(region);
    }
    tx.state.region_tokens = present.state.region_tokens.clone();
    let Some(later) = present.later() else { return };
    // A restore counts as the operator's latest change in this region. If this region forgot a rollout, the other
    // regions would send it again.
    for rollout in later.region_rollouts() {
        let saved = tx.state.region_rollout(&rollout.order.job);
        let is_current = |saved: &&Arc<RegionRollout>| {
            let has_had_its_turn = saved.pending.is_some() && rollout.pending.is_none();
            saved.order.id > rollout.order.id || saved.order.id == rollout.order.id && !has_had_its_turn
        };
        let current = saved.filter(is_current);
        let mut restored = RegionRollout::clone(current.unwrap_or(rollout));
        if current.is_none() {
            restored.supersede();
        }
        // The restore also wins against an order that has not arrived yet.
        restored.overridden_at = Some(tx.now);
        tx.put_region_rollout(restored);
    }
}

/// Messages that were sent since the backup stay sent, so their problems are not announced again, and get their end.
///
/// A notifier that was replaced since stays replaced: its former URL may have leaked.
pub(crate) fn notifiers(tx: &mut Tx<'_>, present: &Present) {
    let Some(later) = present.later() else { return };
    tx.state.faults = later.faults.clone();
    for notifier in later.notifiers() {
        if tx.state.notifier(&notifier.key).is_some() {
            tx.put_notifier(Notifier::clone(notifier));
        }
    }
}
