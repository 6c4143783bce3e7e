//! What the node tells the servers about its dynamic volumes, for `volume status` and `job why`.

use orch_model::node::VolumeNotice;
use orch_model::{HostVolumeId, Timestamp};

use super::{HostVolumes, VolumeWork};
use crate::state::StoredVolume;

impl HostVolumes {
    pub(super) fn notices(&self) -> Vec<VolumeNotice> {
        let volumes = self.dynamic.lock().clone();
        let present =
            volumes.iter().filter_map(|(id, volume)| Some((*id, self.condition(*id, volume)?, Timestamp::NONE)));
        let old = self.old_copies().into_iter().map(|(id, entry)| {
            (id, format!("an old copy is kept in the trash, as {}", entry.id.short()), self.trash.expiry(&entry))
        });
        present.chain(old).map(|(volume, text, kept_until)| VolumeNotice { volume, text, kept_until }).collect()
    }

    /// Why tasks cannot use a volume now.
    fn condition(&self, id: HostVolumeId, volume: &StoredVolume) -> Option<String> {
        if let Some(error) = self.unrestored.lock().get(&id) {
            return Some(format!("its plugin cannot restore it, and tries every 30 seconds: {error}"));
        }
        if self.configured.contains_key(&volume.name) {
            return Some("a `host_volume` in its node's configuration has the same name: remove one of the two".into());
        }
        match self.gate.work_on(&volume.name) {
            Some(VolumeWork::PausingExport) => Some("an export is under way, and has paused its users".into()),
            Some(work @ (VolumeWork::Export | VolumeWork::Import)) => Some(format!("{work} is under way")),
            _ if volume.awaits_import => Some("it waits for its data: run `orch volume import`".into()),
            _ if volume.is_partial => Some("an import has failed or was interrupted, and has to be repeated".into()),
            _ => (!volume.path.exists()).then(|| format!("its directory {} does not exist", volume.path.display())),
        }
    }
}
