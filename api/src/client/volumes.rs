//! Host volumes and the claims on them.

use http::Method;

use super::{Client, Error, NO_BODY, QueryMeta, QueryOptions, path};
use crate::volume::{
    HostVolume, HostVolumeDeleteResponse, HostVolumeMoveRequest, HostVolumeMoveResponse, HostVolumeStub,
    HostVolumeWriteRequest, HostVolumeWriteResponse, TaskGroupHostVolumeClaim,
};
use crate::volume_trash::{TrashListing, TrashRestoreRequest};

impl Client {
    /// The host volumes; filter by `node_id`, `node_pool` and `plugin_id` in `params`.
    pub async fn host_volumes(
        &self,
        options: &QueryOptions,
        params: &[(&str, &str)],
    ) -> Result<(Vec<HostVolumeStub>, QueryMeta), Error> {
        let params: Vec<_> = [("type", "host")].into_iter().chain(params.iter().copied()).collect();
        self.get_with("/v1/volumes", options, &params).await
    }

    /// A host volume; the id must be complete.
    pub async fn host_volume(&self, id: &str, options: &QueryOptions) -> Result<(HostVolume, QueryMeta), Error> {
        self.get(&path(["volume", "host", id]), options).await
    }

    /// Creates a host volume. Repeating the call creates another volume, unless the volume has an ID.
    pub async fn create_host_volume(&self, volume: HostVolume) -> Result<HostVolumeWriteResponse, Error> {
        let request = HostVolumeWriteRequest { volume: Some(volume), policy_override: false };
        self.write(Method::PUT, "/v1/volume/host/create", &[], Some(&request)).await
    }

    /// Creates a host volume that stays pending until [`Self::import_host_volume`] has filled it.
    pub async fn create_host_volume_for_import(&self, volume: HostVolume) -> Result<HostVolumeWriteResponse, Error> {
        let request = HostVolumeWriteRequest { volume: Some(volume), policy_override: false };
        self.write(Method::PUT, "/v1/volumes/create-for-import", &[], Some(&request)).await
    }

    /// Registers an existing directory of a node as a host volume.
    pub async fn register_host_volume(&self, volume: HostVolume) -> Result<HostVolumeWriteResponse, Error> {
        let request = HostVolumeWriteRequest { volume: Some(volume), policy_override: false };
        self.write(Method::PUT, "/v1/volume/host/register", &[], Some(&request)).await
    }

    /// Deletes a host volume. The data of a built-in plugin goes into the trash of its node.
    pub async fn delete_host_volume(&self, id: &str, force: bool) -> Result<HostVolumeDeleteResponse, Error> {
        let params = [("force", "true")];
        let params = if force { &params[..] } else { &[] };
        self.write(Method::DELETE, &path(["volume", "host", id]), params, NO_BODY).await
    }

    /// Like [`Self::delete_host_volume`], but erases the data at once, with the copies that moves have left.
    pub async fn erase_host_volume(&self, id: &str, force: bool) -> Result<HostVolumeDeleteResponse, Error> {
        let params = [("now", "true"), ("force", if force { "true" } else { "false" })];
        self.write(Method::DELETE, &path(["volume", "host", id]), &params, NO_BODY).await
    }

    /// The trash of all nodes; filter by `volume`, a name or the beginning of an ID, and by `node_id` in `params`.
    pub async fn volume_trash(&self, params: &[(&str, &str)]) -> Result<TrashListing, Error> {
        Ok(self.get_with("/v1/volumes/trash", &QueryOptions::default(), params).await?.0)
    }

    /// Makes an entry of the trash a host volume on its node.
    pub async fn restore_from_trash(&self, request: &TrashRestoreRequest) -> Result<HostVolumeWriteResponse, Error> {
        self.write(Method::PUT, "/v1/volumes/trash/restore", &[], Some(request)).await
    }

    /// Erases the namespace's entries of the trash, and returns them; filter by a complete `id` and by `node_id` in `params`.
    pub async fn empty_volume_trash(&self, params: &[(&str, &str)]) -> Result<TrashListing, Error> {
        self.write(Method::DELETE, "/v1/volumes/trash", params, NO_BODY).await
    }

    /// Begins to move a host volume to the node with this ID, or to any if it is empty. [`Self::host_volume`] shows the progress.
    pub async fn move_host_volume(&self, id: &str, node_id: &str) -> Result<HostVolumeMoveResponse, Error> {
        let request = HostVolumeMoveRequest { node_id: node_id.to_owned() };
        self.write(Method::PUT, &path(["volume", "host", id, "move"]), &[], Some(&request)).await
    }

    /// Ends the move of a host volume, which stays on its node.
    pub async fn cancel_host_volume_move(&self, id: &str) -> Result<(), Error> {
        self.write_bytes(Method::DELETE, &path(["volume", "host", id, "move"]), &[], NO_BODY).await.map(drop)
    }

    /// The claims on host volumes; filter by `job_id`, `task_group` and `volume_name` in `params`.
    pub async fn volume_claims(
        &self,
        options: &QueryOptions,
        params: &[(&str, &str)],
    ) -> Result<(Vec<TaskGroupHostVolumeClaim>, QueryMeta), Error> {
        self.get_with("/v1/volumes/claims", options, params).await
    }

    /// Deletes a claim on a host volume.
    pub async fn delete_volume_claim(&self, id: &str) -> Result<(), Error> {
        self.write(Method::DELETE, &path(["volumes", "claim", id]), &[], NO_BODY).await
    }
}
