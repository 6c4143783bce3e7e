//! The identity of the cluster and its trust in other regions outlast a restore.

use std::sync::Arc;

use super::Present;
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
        restored_intent: _,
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
        if recoverable.iter().all(|saved| saved.id != key.id) {
            recoverable.push(key.clone());
        }
    }
}

/// The present CAs of the other regions stay. Only a new cluster takes the regions of the backup.
pub(crate) fn regions(tx: &mut Tx<'_>, present: &Present) {
    let saved = std::mem::replace(&mut tx.state.regions, present.state.regions.clone());
    if present.is_other_cluster {
        for (name, region) in saved {
            tx.state.regions.entry(name).or_insert(region);
        }
    }
    tx.state.region_tokens = present.state.region_tokens.clone();
}
