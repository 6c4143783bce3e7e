//! Requests that change the host volumes of the node.

use std::sync::Arc;

use orch_node_api::local::{HostVolumeInfo, HostVolumeRequest};
use orch_volumes::plugins::Use;

use super::Handle;
use super::error::RequestError;
use super::files::blocking;
use crate::alloc::registry::AllocView;
use crate::node::volumes::{ClosedVolume, HostVolumeError, HostVolumes, VolumeWork};

impl Handle {
    pub(super) async fn create_volume(&self, request: HostVolumeRequest) -> Result<HostVolumeInfo, RequestError> {
        // Growing may unmount it for a moment.
        let closed = self.close_volume(&request.name, VolumeWork::Update)?;
        let usage = if self.users_of(&request.name).is_empty() { Use::Idle } else { Use::Mounted };
        self.change_volumes(move |volumes| {
            let _closed = closed;
            volumes.create(&request, usage)
        })
        .await
    }

    /// Changes the dynamic host volumes, then updates the node's description, also if the caller has gone.
    pub(super) async fn change_volumes<T: Send + 'static>(
        &self,
        change: impl FnOnce(&HostVolumes) -> Result<T, HostVolumeError> + Send + 'static,
    ) -> Result<T, RequestError> {
        let (context, description) = (Arc::clone(&self.context), self.channels.description.clone());
        blocking(move || {
            let changed = change(&context.volumes);
            // Also after an error: a failed change may have had effects.
            context.volumes.publish(&description);
            Ok(changed?)
        })
        .await
    }

    /// Lets no further task start on a volume.
    pub(super) fn close_volume(&self, name: &str, work: VolumeWork) -> Result<ClosedVolume, HostVolumeError> {
        let busy =
            |other| HostVolumeError::Conflict(format!("{other} of volume {name} is under way: try again after it"));
        self.context.volumes.gate.close(name, work).map_err(busy)
    }

    /// The allocations that ask for a volume, and have not ended.
    pub(super) fn users_of(&self, name: &str) -> Vec<AllocView> {
        self.registry.select(|view| view.runner.is_some() && view.alloc.host_volumes().any(|ask| ask.source == name))
    }
}
