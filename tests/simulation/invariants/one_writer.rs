//! A volume for a single writer never has two, on one node or on several.

use crate::cluster::Cluster;
use crate::node::{AllocRun, Mount};
use crate::scenario::Feature;

/// Checks an allocation whose tasks have just started.
pub(super) fn check(cluster: &Cluster, run: &AllocRun) {
    for mount in run.mounts.iter().filter(|mount| reaches(cluster, run, mount)) {
        let mut others = cluster.clients.iter().flat_map(|client| client.runs.values());
        let is_rival = |other: &&AllocRun| {
            other.alloc.id != run.alloc.id
                && other.has_process()
                && other.mounts.iter().any(|theirs| is_same_data(mount, theirs) && reaches(cluster, other, theirs))
        };
        if let Some(rival) = others.find(is_rival) {
            panic!("allocations {} and {} both write to {mount:?}", rival.alloc.id.short(), run.alloc.id.short());
        }
    }
}

fn is_same_data(one: &Mount, other: &Mount) -> bool {
    match (one, other) {
        (Mount::Csi { disk, .. }, Mount::Csi { disk: other, .. }) => disk == other,
        _ => one == other,
    }
}

/// Whether writes through a mount arrive. Only a plugin that fences stops those of a detached node.
fn reaches(cluster: &Cluster, run: &AllocRun, mount: &Mount) -> bool {
    let Mount::Csi { disk, .. } = mount else { return true };
    !cluster.has(Feature::FencingPlugin) || cluster.storage.is_attached(disk, run.alloc.node_id)
}
