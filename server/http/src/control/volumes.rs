//! Creating and deleting dynamic host volumes.

use async_trait::async_trait;
use orch_api::volume::HostVolumeDeleteResponse;

use super::{DeleteHostVolume, HostVolumeWritten, PutHostVolume};
use crate::error::Error;

/// A part of [`ControlPlane`](super::ControlPlane).
#[async_trait]
pub trait VolumeManagement {
    /// Creates or registers a dynamic host volume on its node, and stores it.
    ///
    /// Errors: `NotFound` for an unknown node or volume; `Invalid` if no node is suitable, or the node refuses it;
    /// `Conflict` if the node has another volume of that name; `Unavailable` if the node does not respond.
    async fn put_host_volume(&self, request: PutHostVolume) -> Result<HostVolumeWritten, Error>;

    /// Deletes a dynamic host volume from its node and from the state.
    ///
    /// Errors: `NotFound`; `Conflict` while allocations use or claim it; `Unavailable` if the node does not respond,
    /// unless the deletion is forced.
    async fn delete_host_volume(&self, request: DeleteHostVolume) -> Result<HostVolumeDeleteResponse, Error>;
}
