//! The parts of both nodes in the move of a host volume.

use async_trait::async_trait;
use bytes::Bytes;
use orch_model::{HostVolumeId, StateIndex};

use super::{ByteStream, HostVolumeInfo, HostVolumeRequest};
use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait VolumeMoves {
    /// Prepares this node to take a volume in the move with the ID `move_id`. Returns what it has of its files already.
    async fn prepare_volume_copy(&self, request: HostVolumeRequest, move_id: StateIndex) -> Result<Bytes, Error>;

    /// Streams how a volume differs from the copy that has answered `known`. The last round needs it to be unused.
    async fn volume_changes(&self, id: HostVolumeId, known: Bytes, round: CopyRound) -> Result<ByteStream, Error>;

    /// Brings a prepared copy up to date. After the last round, the node lists the volume.
    async fn update_volume_copy(
        &self,
        id: HostVolumeId,
        changes: ByteStream,
        round: CopyRound,
    ) -> Result<HostVolumeInfo, Error>;

    /// Gives up a volume that is on another node in the state with the index `seen`. A complete copy goes into the trash.
    async fn drop_volume_copy(&self, id: HostVolumeId, seen: StateIndex) -> Result<(), Error>;
}

/// One pass over the files of a volume that moves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyRound {
    /// ID of the move.
    pub move_id: StateIndex,
    /// Whether the users have stopped.
    pub is_last: bool,
}
