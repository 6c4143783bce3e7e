//! The data of a volume goes only by a command that names the volume. That of a host volume is then in the trash.

use std::collections::BTreeSet;

use orch_model::HostVolumeId;
use orch_model::csi::CsiVolume;
use orch_model::volume::VolumeState;
use orch_state::commands::{DeleteHostVolume, DeleteStep};
use orch_state::{Command, State};

use super::Change;
use super::volume_contents::VolumeContents;
use crate::cluster::Cluster;
use crate::node::{Client, VolumeCopy};

/// The host volumes that a user has asked to delete.
#[derive(Debug, Default)]
pub(super) struct Deletions(BTreeSet<HostVolumeId>);

impl Deletions {
    pub(super) fn follow(&mut self, change: &Change<'_>) {
        if let Command::DeleteHostVolume(DeleteHostVolume { id, step: DeleteStep::Begin { .. } }) = change.command {
            self.0.extend(change.is_accepted().then_some(id));
        }
    }

    /// Some node still has the newest content of a volume.
    pub(super) fn check_copies(&self, id: HostVolumeId, contents: &VolumeContents, clients: &[Client]) {
        let Some(newest) = contents.newest.get(&id) else { return };
        let in_force = clients.iter().filter_map(|client| client.volumes.get(&id));
        let trashed = clients.iter().filter_map(|client| client.trash.get(&id)).filter(|_| self.0.contains(&id));
        let is_kept = in_force.chain(trashed).any(|copy| copy.content == *newest);
        assert!(is_kept, "the newest data of volume {} is gone", id.short());
    }

    /// In a settled cluster, each volume is listed where its newest content is, and no other node offers a copy.
    pub(super) fn check_listed(&self, contents: &VolumeContents, clients: &[Client], state: &State) {
        for (id, newest) in contents.newest.iter().filter(|(id, _)| !self.0.contains(id)) {
            let volume = state.host_volume(id).unwrap_or_else(|| panic!("volume {} is not listed", id.short()));
            let home = clients.iter().find(|client| client.node_id == volume.node_id).unwrap();
            let is_newest = |copy: &VolumeCopy| copy.content == *newest;
            assert!(home.volumes.get(id).is_some_and(is_newest), "volume {} is listed without its data", id.short());
            if !home.is_lost {
                assert_eq!(volume.state, VolumeState::Ready, "volume {}", id.short());
                let copies = clients.iter().filter(|client| !client.is_lost && client.volumes.contains_key(id)).count();
                assert!(copies == 1, "{copies} nodes offer volume {}", id.short());
            }
        }
    }
}

/// A disk is deleted only while no other volume names it.
pub(super) fn check_disk(cluster: &Cluster, deleted: &CsiVolume) {
    for other in cluster.state.csi_volumes().filter(|other| other.external_id == deleted.external_id) {
        assert!(other.key == deleted.key, "the deletion of {} takes the data of {}", deleted.key, other.key);
    }
}
