//! Requests that change the host volumes of the node.

use std::sync::Arc;

use async_trait::async_trait;
use orch_model::HostVolumeId;
use orch_model::csi::calls::{CsiFailure, CsiReply, CsiRequest};
use orch_node_api::Error;
use orch_node_api::local::{
    DeletedVolumeData, Disposal, HostVolumeInfo, HostVolumeReport, HostVolumeRequest, NodeTrashQuery, NodeVolumes,
    TrashListing,
};
use orch_volumes::plugins::Use;

use super::Handle;
use super::error::RequestError;
use super::files::blocking;
use crate::alloc::registry::AllocView;
use crate::node::volumes::{ClosedVolume, HostVolumeError, HostVolumes, VolumeWork};

#[async_trait]
impl NodeVolumes for Handle {
    async fn create_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        // Growing may unmount it for a moment.
        let closed = self.close_volume(&request.name, VolumeWork::Update)?;
        let usage = if self.users_of(&request.name).is_empty() { Use::Idle } else { Use::Mounted };
        let created = self.change_volumes(move |volumes| {
            let _closed = closed;
            volumes.create(&request, usage)
        });
        Ok(created.await?)
    }

    async fn delete_host_volume(
        &self,
        id: HostVolumeId,
        definition: Option<HostVolumeRequest>,
        disposal: Disposal,
    ) -> Result<DeletedVolumeData, Error> {
        if let Some(name) = self.context.storage.volumes.name_of(id) {
            self.wait_unused(&name).await?;
        }
        Ok(self.give_up_volume(id, move |volumes| volumes.delete(id, definition, disposal)).await?)
    }

    async fn report_host_volume(&self, id: HostVolumeId) -> Result<HostVolumeReport, Error> {
        let volumes = Arc::clone(&self.context.storage.volumes);
        Ok(blocking(move || Ok(volumes.report(id)?)).await?)
    }

    async fn list_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error> {
        Ok(self.context.storage.volumes.list_trash(&query))
    }

    async fn empty_trash(&self, query: NodeTrashQuery) -> Result<TrashListing, Error> {
        Ok(self.change_volumes(move |volumes| Ok(volumes.empty_trash(&query))).await?)
    }

    async fn restore_host_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, Error> {
        Ok(self.change_volumes(move |volumes| volumes.restore_from_trash(&request)).await?)
    }

    async fn call_csi(&self, request: CsiRequest) -> Result<CsiReply, CsiFailure> {
        self.context.storage.csi.answer(request).await
    }
}

impl Handle {
    /// Runs `change` while no task uses the volume or can start on it, whatever the servers know.
    pub(super) async fn give_up_volume<T: Send + 'static>(
        &self,
        id: HostVolumeId,
        change: impl FnOnce(&HostVolumes) -> Result<T, HostVolumeError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let name = self.context.storage.volumes.name_of(id);
        let closed = name.as_ref().map(|name| self.close_volume(name, VolumeWork::Deletion)).transpose()?;
        name.map(|name| self.require_unused(&name, "it has not stopped")).transpose()?;
        self.change_volumes(move |volumes| {
            let _closed = closed;
            change(volumes)
        })
        .await
    }

    /// Changes the dynamic host volumes, then updates the node's description, also if the caller has gone.
    pub(super) async fn change_volumes<T: Send + 'static>(
        &self,
        change: impl FnOnce(&HostVolumes) -> Result<T, HostVolumeError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let context = Arc::clone(&self.context);
        let description = self.channels.description.clone();
        blocking(move || {
            let changed = change(&context.storage.volumes);
            // Also after an error: a failed change may have had effects.
            context.storage.volumes.publish(&description);
            Ok(changed?)
        })
        .await
    }

    /// Lets no further task start on a volume.
    pub(super) fn close_volume(&self, name: &str, work: VolumeWork) -> Result<ClosedVolume, HostVolumeError> {
        let busy =
            |other| HostVolumeError::Conflict(format!("{other} of volume {name} is under way: try again after it"));
        self.context.storage.volumes.gate.close(name, work).map_err(busy)
    }

    /// The allocations that ask for a volume, and have not ended.
    pub(super) fn users_of(&self, name: &str) -> Vec<AllocView> {
        self.registry.select(|view| view.runner.is_some() && view.alloc.host_volumes().any(|ask| ask.source == name))
    }
}
