//! Volumes outlast a restore. Their records describe directories and disks, which do not go back in time.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::allocation::{DesiredStatus, StopReason};
use orch_model::csi::{Attachment, CsiVolume, ExternalKey};
use orch_model::namespace::NamespaceSpec;
use orch_model::{Allocation, HostVolume, Node};

use super::work::held_locks;
use super::{Present, evaluate_job_of};
use crate::tables::host_volumes::claim_key;
use crate::tx::Tx;

/// A node that has joined since the backup stays if it has a volume or a copy. A missing node would count as switched off.
///
/// A drain that has ended since does not return.
pub(crate) fn nodes(tx: &mut Tx<'_>, present: &Present) {
    let Some(later) = present.later() else { return };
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
pub(crate) fn namespaces(tx: &mut Tx<'_>, present: &Present) {
    let Some(later) = present.later() else { return };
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
pub(crate) fn host_volumes(tx: &mut Tx<'_>, present: &Present) {
    let Some(later) = present.later() else { return };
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

/// Volumes that were deleted without their node stay deleted.
pub(crate) fn abandoned_volumes(tx: &mut Tx<'_>, present: &Present) {
    for id in &present.state.abandoned_volumes {
        if tx.state.host_volume(id).is_none() {
            tx.abandon_volume(*id);
        }
    }
}

/// Replaces an allocation that has lost its volume. Its node may be gone, or have another volume of that name.
fn replace(tx: &mut Tx<'_>, alloc: &Allocation) {
    let stop_reason = Some(StopReason::Lost);
    tx.put_alloc_and_notify(Allocation { desired: DesiredStatus::Stop, stop_reason, ..alloc.clone() });
    evaluate_job_of(tx, alloc);
}

/// The present CSI volumes stay. A volume that was deregistered since returns, unless its disk is deleted, or has
/// another ID or owner by now.
pub(crate) fn csi_volumes(tx: &mut Tx<'_>, present: &Present) {
    let Some(later) = present.later() else { return };
    let disks: BTreeSet<_> = later.csi_volumes().map(|volume| (&volume.plugin_id, &volume.external_id)).collect();
    let is_outdated = |saved: &&Arc<CsiVolume>| {
        let disk = saved.external_key();
        let is_renamed = disks.contains(&(&saved.plugin_id, &saved.external_id));
        let is_foreign = later.csi_owners.get(&disk).is_some_and(|owner| owner.namespace != saved.key.namespace);
        later.csi_volume(&saved.key).is_none() && (is_renamed || is_foreign || later.is_csi_deleted(&disk))
    };
    for key in tx.state.csi_volumes().filter(is_outdated).map(|saved| saved.key.clone()).collect::<Vec<_>>() {
        tx.remove_csi_volume(&key);
    }
    for volume in later.csi_volumes() {
        tx.put_csi_volume(CsiVolume::clone(volume));
    }
}

/// External volumes and snapshots keep their present owners.
pub(crate) fn csi_owners(tx: &mut Tx<'_>, present: &Present) {
    let is_deleted = |key: &&ExternalKey| present.state.is_csi_deleted(key);
    for key in tx.state.csi_owners.keys().filter(is_deleted).cloned().collect::<Vec<_>>() {
        tx.remove_csi_owner(&key);
    }
    for owner in present.state.csi_owners.values() {
        tx.put_csi_owner(Arc::clone(owner));
    }
}

/// A volume stays attached where it is, until its node has released it or a fence holds.
pub(crate) fn attachments(tx: &mut Tx<'_>, present: &Present) {
    let Some(later) = present.later() else { return };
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
