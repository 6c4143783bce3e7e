//! Applying entries of the log to the state.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::StateIndex;

use crate::commands::{Reply, discard_stalled_restore};
use crate::digest::{CHECKPOINT_EVERY, Digest, DigestTag};
use crate::entry::Entry;
use crate::proposal::Sighting;
use crate::rules::{RULES, RULES_WITH_DEPLOYMENTS, RULES_WITH_PROPOSAL_IDS};
use crate::state::{Meta, State};
use crate::tables::deployments;
use crate::tx::{Changes, Tx};

/// Result of applying an entry.
#[derive(Debug, Clone)]
pub struct Applied {
    /// State index of the entry.
    pub index: StateIndex,
    /// Reply to the proposer.
    pub reply: Reply,
    pub changes: Changes,
}

/// Applies the entry at `log_index`.
///
/// Deterministic, and never fails: a command that cannot be honoured gets [`Reply::Rejected`], and changes nothing but
/// the time and the last index. Of the entries with one ID, only the first is applied.
pub fn apply(state: &mut State, log_index: u64, entry: &Entry) -> Applied {
    let meta = Arc::make_mut(&mut state.meta);
    let index = StateIndex(meta.index_base.saturating_add(log_index));
    let is_checkpoint = crosses_checkpoint(meta, index);
    let previous = (meta.last_index, meta.now);
    // A stamp never takes the time back, although a new leader's clock may be behind.
    meta.now = meta.now.max(entry.stamp);
    meta.last_index = index;
    let now = meta.now;
    discard_stalled_restore(state, now);
    // A new leader may propose an entry before it has applied the entry that raised the rules.
    let rules = entry.rules.max(state.meta.version.min(RULES));
    let keeps_digest = rules >= RULES_WITH_DEPLOYMENTS;
    let mut digest = Digest::resume(state.meta.digest, keeps_digest);
    digest.number(DigestTag::Entry, &[index.0, now.0.cast_unsigned()]);
    if rules >= RULES_WITH_PROPOSAL_IDS {
        state.proposals.expire(previous, (index, now));
    }
    let sighting = entry.id.map(|id| state.proposals.record(id));
    let mut tx = Tx {
        state,
        index,
        now,
        rules,
        may_be_repetition: sighting.is_none(),
        digest,
        changes: Changes::default(),
        deployments_written: BTreeSet::new(),
    };
    let reply = match sighting {
        None | Some(Sighting::First) => entry.command.apply(&mut tx),
        Some(Sighting::Repeated) => Reply::Repeated,
        Some(Sighting::Expired) => Reply::Expired,
    };
    // After the whole command, so that a replacement can take over the attachment of an allocation that it stops.
    tx.settle_volumes();
    // Restoring a backup moves the entry to a higher index.
    let Tx { state, index, mut digest, mut changes, deployments_written, .. } = tx;
    // One entry can write a deployment many times, once for each allocation. Only the last form is published.
    let written = deployments_written.iter().filter_map(|id| state.deployments.get(id));
    for deployment in written {
        deployments::fold_deployment(&mut digest, deployment);
        changes.deployments.push(Arc::clone(deployment));
    }
    changes.last_index = index;
    let meta = Arc::make_mut(&mut state.meta);
    meta.digest = digest.value();
    if keeps_digest && is_checkpoint {
        meta.checkpoint = Some((index, meta.digest));
        changes.checkpoint = meta.checkpoint;
    }
    Applied { index, reply, changes }
}

/// Whether `index` is the first entry at or after a multiple of [`CHECKPOINT_EVERY`].
fn crosses_checkpoint(meta: &Meta, index: StateIndex) -> bool {
    let period = |index: StateIndex| index.0.saturating_sub(meta.index_base) / CHECKPOINT_EVERY;
    period(meta.last_index) != period(index)
}
