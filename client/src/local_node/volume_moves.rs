//! The parts of both nodes in the move of a host volume.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt as _, stream};
use orch_model::{HostVolumeId, StateIndex};
use orch_node_api::Error;
use orch_node_api::local::{ByteStream, CopyRound, HostVolumeInfo, HostVolumeRequest, VolumeMoves};
use orch_volumes::archive::{self, Stamps, Writers};

use super::error::RequestError;
use super::files::blocking;
use super::{Handle, pipes};
use crate::node::volumes::HostVolumeError;

#[async_trait]
impl VolumeMoves for Handle {
    async fn prepare_volume_copy(&self, request: HostVolumeRequest, move_id: StateIndex) -> Result<Bytes, Error> {
        Ok(self.change_volumes(move |volumes| volumes.prepare_copy(&request, move_id)).await?.into())
    }

    async fn volume_changes(&self, id: HostVolumeId, known: Bytes, round: CopyRound) -> Result<ByteStream, Error> {
        let volume = self.complete_volume(id)?;
        if !volume.made {
            let message =
                format!("volume {} is a registered directory, which cannot move: export and import it", volume.name);
            return Err(HostVolumeError::Conflict(message).into());
        }
        self.context.storage.volumes.note_departure(id);
        if round.is_last {
            self.wait_unused(&volume.name).await?;
        } else {
            // The stop of the users would end an export that has paused them.
            self.context.storage.volumes.gate.opened(&volume.name).await;
        }
        // Another name or a mount would stay behind, with files that differ from then on.
        let volumes = Arc::clone(&self.context.storage.volumes);
        let checked = volume.clone();
        blocking(move || Ok(volumes.require_sole_owner(id, &checked)?)).await?;
        let writers = if round.is_last { Writers::Stopped } else { Writers::Running };
        Ok(pipes::written_by(pipes::READER_STALL, move |out| {
            Ok(archive::send_changes(&volume.path, &Stamps::decode(&known), writers, out)
                .map_err(HostVolumeError::from)?)
        }))
    }

    async fn update_volume_copy(
        &self,
        id: HostVolumeId,
        changes: ByteStream,
        round: CopyRound,
    ) -> Result<HostVolumeInfo, Error> {
        let context = Arc::clone(&self.context);
        let description = self.channels.description.clone();
        let interrupt = context.storage.volumes.copy_interrupt(id);
        let changes = changes.take_until(interrupt.clone().cancelled_owned());
        let taken_over =
            async move { interrupt.is_cancelled().then(|| Err(Error::internal("another round has begun"))) };
        let changes = changes.chain(stream::once(taken_over).filter_map(std::future::ready));
        let applied = pipes::read_by(Box::pin(changes), move |changes| {
            let updated = context.storage.volumes.update_copy(id, changes, round);
            context.storage.volumes.publish(&description);
            Ok(updated?)
        });
        Ok(applied.await?)
    }

    async fn drop_volume_copy(&self, id: HostVolumeId, seen: StateIndex) -> Result<(), Error> {
        Ok(self.give_up_volume(id, move |volumes| volumes.drop_copy(id, seen)).await?)
    }
}

impl Handle {
    /// The servers take a lost allocation for ended, and hear of the end of others a moment before their runners have gone.
    pub(super) async fn wait_unused(&self, name: &str) -> Result<(), RequestError> {
        let mut changes = self.registry.subscribe();
        let ended = async { while !self.users_of(name).is_empty() && changes.changed().await.is_ok() {} };
        let _checked_below = tokio::time::timeout(self.context.config.max_kill_timeout, ended).await.is_ok();
        Ok(self.require_unused(name, "it has not stopped")?)
    }
}
