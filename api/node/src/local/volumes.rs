//! Dynamic host volumes, the node's trash, and CSI plugins.

use async_trait::async_trait;
use orch_model::HostVolumeId;
use orch_model::csi::calls::{CsiFailure, CsiReply, CsiRequest};

use super::{DeletedVolumeData, HostVolumeInfo, HostVolumeReport, HostVolumeRequest, NodeTrashQuery, TrashListing};
use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait NodeVolumes {
    /// Creates a dynamic host volume, or registers the existing directory `request.host_path` as one. The node lists it
    /// from then on.
    ///
    /// Idempotent by volume ID. Errors: `Invalid` for an unknown plugin, invalid parameters or a missing directory;
    /// `Conflict` if the node has another volume of that name.
    async fn create_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error>;

    /// Deletes a dynamic host volume. The directory of a registered volume is kept. Unknown volumes count as deleted.
    ///
    /// The trash keeps `definition` for a restore. Errors: `Conflict` if the directory is in use, has a mount in it, or
    /// serves another volume.
    async fn delete_host_volume(
        &self,
        id: HostVolumeId,
        definition: Option<HostVolumeRequest>,
        disposal: Disposal,
    ) -> Result<DeletedVolumeData, Error>;

    /// Describes a dynamic host volume to servers that have forgotten it. `Conflict` if this node does not have it.
    async fn report_host_volume(&self, id: HostVolumeId) -> Result<HostVolumeReport, Error>;

    /// Lists entries of the node's trash.
    async fn list_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error>;

    /// Erases entries of the node's trash, and returns them.
    async fn empty_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error>;

    /// Makes the entry of the trash with the request's ID a volume. Idempotent.
    ///
    /// Errors: `Conflict` if there is no such entry, or if the node has another volume of that name.
    async fn restore_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error>;

    /// Makes a call to a CSI plugin of this node.
    async fn call_csi(&self, request: CsiRequest) -> Result<CsiReply, CsiFailure>;
}

/// Where the data of a deleted volume goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposal {
    /// Into the trash, if its plugin has one.
    Trash,
    /// It is erased, with the copies that moves have left.
    Erase,
}
