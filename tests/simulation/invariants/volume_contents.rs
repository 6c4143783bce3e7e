//! A task finds on a host volume what was last written to it, wherever it has moved. With `sticky`, an instance keeps its
//! volume until the job is purged or the volume is deleted.

use std::collections::BTreeMap;

use orch_model::{HostVolumeId, JobKey};
use orch_state::State;

use super::Change;
use crate::node::{AllocRun, Client, Content, Mount};

#[derive(Debug, Default)]
pub(super) struct VolumeContents {
    pub(super) newest: BTreeMap<HostVolumeId, Content>,
    /// By job, index of the instance, and name of the volume.
    claims: BTreeMap<(JobKey, u32, String), HostVolumeId>,
}

fn host_mounts(run: &AllocRun) -> impl Iterator<Item = HostVolumeId> {
    run.mounts.iter().filter_map(|mount| if let Mount::Host(id) = mount { Some(*id) } else { None })
}

impl VolumeContents {
    pub(super) fn check_write(&mut self, node: &Client, run: &AllocRun, content: Content) {
        for id in host_mounts(run) {
            let newest = self.newest.insert(id, content).unwrap_or_default();
            let is_current = node.volumes[&id].content == newest;
            assert!(is_current, "allocation {} finds outdated data in volume {}", run.alloc.id.short(), id.short());
        }
    }

    pub(super) fn check_claims(&mut self, node: &Client, run: &AllocRun, state: &State) {
        let alloc = &run.alloc;
        let is_wanted = state.alloc(&alloc.id).is_some_and(|stored| !stored.is_terminal())
            && state.job(&alloc.job_key()).is_some_and(|job| job.create_index == alloc.job.create_index);
        for id in host_mounts(run).filter(|_| is_wanted && alloc.host_volumes().all(|ask| ask.sticky)) {
            let name = node.volumes[&id].volume.name.clone();
            let first = *self.claims.entry((alloc.job_key(), alloc.index, name)).or_insert(id);
            assert!(first == id, "{} had volume {}, and starts on {}", alloc.name(), first.short(), id.short());
        }
    }

    pub(super) fn follow(&mut self, change: &Change<'_>) {
        let is_purged = |job: &JobKey| change.purges(job) && change.after.job(job).is_none();
        self.claims.retain(|(job, ..), id| !is_purged(job) && change.after.host_volume(id).is_some());
        // Without its claim, an instance often finds its volume by luck.
        for ((job, ..), id) in &self.claims {
            let is_claimed =
                |state: &State| state.volume_claims().any(|claim| claim.job == *job && claim.volume_id == *id);
            let is_lost = is_claimed(change.before) && !is_claimed(change.after);
            assert!(!is_lost, "{} ends the claim of {job} on volume {}", change.command.name(), id.short());
        }
    }
}
