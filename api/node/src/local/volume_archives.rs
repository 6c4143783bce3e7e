//! Exports and imports of host volumes.

use async_trait::async_trait;
use orch_model::HostVolumeId;

use super::{ByteStream, HostVolumeImportResponse, InUse};
use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait VolumeArchives {
    /// Archives the files of a dynamic host volume. If that fails later, the stream ends with an error.
    ///
    /// Errors: `Conflict` if this node does not have it, or if it is in use and `in_use` refuses that.
    async fn export_host_volume(&self, id: HostVolumeId, in_use: InUse) -> Result<ByteStream, Error>;

    /// Fills a dynamic host volume from an archive. After an error, it is empty again.
    ///
    /// Errors: `Conflict` if it is in use or not empty; `Invalid` for a wrong archive.
    async fn import_host_volume(
        &self,
        id: HostVolumeId,
        archive: ByteStream,
    ) -> Result<HostVolumeImportResponse, Error>;
}
