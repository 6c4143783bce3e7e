//! Volumes outlast a restore. Their records describe directories and disks, which do not go back in time.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::allocation::{DesiredStatus, StopReason};
use orch_model::csi::{Attachment, CsiVolume};
use orch_model::namespace::NamespaceSpec;
use orch_model::{Allocation, HostVolume, Node};

use super::evaluate_job_of;
use super::work::held_locks;
use crate::state::State;
use crate::tables::host_volumes::claim_key;
use crate::tx::Tx;

/// A node that has joined since the backup stays if it has a volume or a copy. A missing node would count as switched off.
///
/// A drain that has ended since does not return.
pub(super) fn nodes(tx: &mut Tx<'_>, later: &State) {
    let moves = later.host_volumes().map(|volume| &volume.mobility);
    let with_copy: BTreeSet<_> = moves
        .flat_map(|mobility| mobility.leftovers.iter().copied().chain(mobility.moving.map(|moving| moving.target)))
        .collect();
    for node in later.nodes() {
        let has_volume = later.host_volumes_of_node(&node.id).next().is_some() || with_copy.contains(&node.id);
        let has_attachment = later.attachments_on(node.id).next().is_some();
        match tx.state.node(&node.id).cloned() {
            None if has_volume || has_attachment => tx.put_node(Node::clone(node)),
            Some(saved) if saved.drain.is_some() => {
                let Node { drain, last_drain, eligibility, .. } = Node::clone(node);
                tx.put_node(Node { drain, last_drain, eligibility, ..Node::clone(&saved) });
            }
            Some(_) | None => {}
        }
    }
}

/// A namespace that was created since the backup stays, with its quota, if it has a volume or a lock.
pub(super) fn namespaces(tx: &mut Tx<'_>, later: &State) {
    let of_host_volumes = later.host_volumes().map(|volume| &volume.namespace);
    let of_csi_volumes = later.csi_volumes().map(|volume| &volume.key.namespace);
    let of_locks = held_locks(later).map(|variable| &variable.namespace);
    let needed: BTreeSet<_> = of_host_volumes.chain(of_csi_volumes).chain(of_locks).collect();
    for namespace in needed.into_iter().filter_map(|name| later.namespace(name)) {
        if tx.state.namespace(&namespace.name).is_none() {
            if let Some(quota) = later.quota(&namespace.quota).filter(|quota| tx.state.quota(&quota.name).is_none()) {
                tx.put_quota((**quota).clone());
            }
            tx.put_namespace(NamespaceSpec::clone(namespace));
        }
    }
}

/// Host volumes stay where they are, and so do the claims of jobs on them.
pub(super) fn host_volumes(tx: &mut Tx<'_>, later: &State) {
    let has_left =
        |saved: &&Arc<HostVolume>| later.host_volume(&saved.id).is_none_or(|volume| volume.node_id != saved.node_id);
    let left: Vec<_> = tx.state.host_volumes().filter(has_left).cloned().collect();
    for user in tx.state.users_of_volumes(&left) {
        if !user.is_terminal() && later.alloc(&user.id).is_none_or(|own| own.is_terminal()) {
            replace(tx, &user);
        }
    }
    for volume in left {
        tx.remove_volume(&volume.id);
    }
    for volume in later.host_volumes() {
        tx.put_volume(HostVolume::clone(volume));
    }
    for claim in later.volume_claims() {
        // The claim stays even if the backup lacks the job, so that the job finds its volume when it is run again.
        let saved = tx.state.volume_claims.insert(claim_key(claim), Arc::clone(claim));
        // After a purge, the instance has gone on with another volume.
        let outdated = saved.filter(|saved| saved.volume_id != claim.volume_id);
        let user = outdated.and_then(|saved| tx.state.alloc(&saved.alloc_id).cloned());
        if let Some(user) = user.filter(|user| !user.desired.is_stop()) {
            replace(tx, &user);
        }
    }
}

/// Replaces an allocation that has lost its volume. Its node may be gone, or have another volume of that name.
fn replace(tx: &mut Tx<'_>, alloc: &Allocation) {
    let stop_reason = Some(StopReason::Lost);
    tx.put_alloc_and_notify(Allocation { desired: DesiredStatus::Stop, stop_reason, ..alloc.clone() });
    evaluate_job_of(tx, alloc);
}

/// The present CSI volumes stay, and those that were deregistered since return if they can.
pub(super) fn csi_volumes(tx: &mut Tx<'_>, later: &State) {
    let is_outdated =
        |saved: &&Arc<CsiVolume>| later.csi_volume(&saved.key).is_none() && !later.may_register_again(saved);
    for key in tx.state.csi_volumes().filter(is_outdated).map(|saved| saved.key.clone()).collect::<Vec<_>>() {
        tx.remove_csi_volume(&key);
    }
    for volume in later.csi_volumes() {
        tx.put_csi_volume(CsiVolume::clone(volume));
    }
}

/// A volume stays attached where it is, until its node has released it or a fence holds.
pub(super) fn attachments(tx: &mut Tx<'_>, later: &State) {
    for saved in tx.state.attachments.clone().values() {
        tx.remove_attachment(saved);
    }
    for attachment in later.attachments.values() {
        tx.put_attachment(Attachment::clone(attachment));
    }
    // A silent node may still run such a user, with a mount that is being released or was fenced.
    let has_lost_its_mounts = |saved: &&Arc<Allocation>| {
        let has_ended = later.alloc(&saved.id).is_none_or(|own| own.is_terminal());
        has_ended && !saved.is_terminal() && saved.csi_volumes().next().is_some()
    };
    for user in tx.state.allocs().filter(has_lost_its_mounts).cloned().collect::<Vec<_>>() {
        replace(tx, &user);
    }
}
