//! Exports and imports of host volumes.

use async_trait::async_trait;
use orch_failure::ErrorChain;
use orch_model::HostVolumeId;
use orch_node_api::Error;
use orch_node_api::local::{ByteStream, HostVolumeImportResponse, InUse, VolumeArchives};
use orch_volumes::archive;
use tracing::{info, warn};

use super::files::blocking;
use super::pause::PausedTasks;
use super::{Handle, pipes};
use crate::node::volumes::{HostVolumeError, VolumeWork};
use crate::state::StoredVolume;
use crate::watchdog::Watchdog;

#[async_trait]
impl VolumeArchives for Handle {
    async fn export_host_volume(&self, id: HostVolumeId, in_use: InUse) -> Result<ByteStream, Error> {
        let StoredVolume { name, path, .. } = self.complete_volume(id)?;
        let root = path.clone();
        blocking(move || Ok(archive::check_limits(&root).map_err(HostVolumeError::from)?)).await?;
        let work = if in_use == InUse::Pause { VolumeWork::PausingExport } else { VolumeWork::Export };
        let closed = (in_use != InUse::Live).then(|| self.close_volume(&name, work)).transpose()?;
        let users = self.users_of(&name);
        let paused = match in_use {
            InUse::Refuse => self.require_unused(&name, "use -pause or -live").map(|()| None)?,
            InUse::Pause if !users.is_empty() => {
                let watchdog = Watchdog::new(&self.context.config.state_dir);
                Some(PausedTasks::begin(&users, self.registry.clone(), watchdog, id.to_string()).await?)
            }
            InUse::Pause | InUse::Live => None,
        };
        let stall = if paused.is_some() { pipes::READER_STALL } else { pipes::SLOW_READER_STALL };
        Ok(pipes::written_by(stall, move |out| {
            let _closed = closed;
            let resumed = || orch_volumes::Error::Failed("a paused task has gone on or ended".into());
            let is_consistent = || paused.as_ref().is_none_or(PausedTasks::has_held).then_some(()).ok_or_else(resumed);
            let exported = archive::export(&path, out, &is_consistent);
            match &exported {
                Ok(()) => info!(volume_id = %id, volume = name, in_use = in_use.as_str(), "host volume exported"),
                Err(error) => {
                    warn!(volume_id = %id, volume = name, error = %ErrorChain(error), "export of a host volume failed")
                }
            }
            Ok(exported.map_err(HostVolumeError::from)?)
        }))
    }

    async fn import_host_volume(&self, id: HostVolumeId, input: ByteStream) -> Result<HostVolumeImportResponse, Error> {
        let name = self.context.storage.volumes.get(id)?.name;
        let closed = self.close_volume(&name, VolumeWork::Import)?;
        self.require_unused(&name, "an import needs an empty volume that nothing uses")?;
        let this = self.clone();
        let own = name.clone();
        let unpacked = pipes::read_by(input, move |input| {
            let _closed = closed;
            Ok(this.context.storage.volumes.import(id, input, &|| !this.users_of(&own).is_empty())?)
        });
        let archive::Unpacked { files, bytes, warnings } = unpacked.await?;
        info!(volume_id = %id, volume = name, files, bytes, "host volume imported");
        let warnings = warnings.iter().map(|(warning, path)| format!("{warning}, such as at {path:?}")).collect();
        Ok(HostVolumeImportResponse { files, bytes, warnings })
    }
}

impl Handle {
    /// A volume that has all its files.
    pub(super) fn complete_volume(&self, id: HostVolumeId) -> Result<StoredVolume, HostVolumeError> {
        let volume = self.context.storage.volumes.get(id)?;
        let partial = || HostVolumeError::Conflict(format!("an import into volume {} has not ended", volume.name));
        if volume.is_partial { Err(partial()) } else { Ok(volume) }
    }

    pub(super) fn require_unused(&self, name: &str, remedy: &str) -> Result<(), HostVolumeError> {
        let Some(user) = self.users_of(name).pop() else { return Ok(()) };
        let alloc = user.alloc.id.short();
        let job = user.alloc.job.id.as_str();
        Err(HostVolumeError::Conflict(format!(
            "volume {name} is in use by allocation {alloc} of job {job:?}: {remedy}"
        )))
    }
}
