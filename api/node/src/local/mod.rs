//! [`LocalNode`]: what the HTTP API needs of the client agent, with its request types.

use std::pin::Pin;

use bytes::Bytes;
use futures::Stream;

mod allocations;
mod files;
mod identity;
mod interactive;
mod mesh;
mod servers;
mod usage;
mod volume_archives;
mod volume_moves;
mod volumes;

pub use allocations::{AllocControl, RestartTarget};
pub use files::{FileAccess, FrameStream, LogKind, LogRequest, Origin, Position};
pub use identity::NodeIdentity;
pub use interactive::{Connection, Duplex, ExecControl, ExecRequest, ExecSession, InteractiveAccess, PortRequest};
pub use mesh::MeshRelay;
pub use orch_api::volume::{
    DeletedVolumeData, HostVolumeImportResponse, HostVolumeInfo, HostVolumeReport, HostVolumeRequest, InUse,
};
pub use orch_api::volume_trash::{NodeTrashQuery, TrashListing};
pub use orch_model::units::TerminalSize;
pub use servers::ServerLink;
pub use usage::UsageReports;
pub use volume_archives::VolumeArchives;
pub use volume_moves::{CopyRound, VolumeMoves};
pub use volumes::{Disposal, NodeVolumes};

use crate::error::Error;

/// The contents of a file, in chunks.
pub type ByteStream = Pin<Box<dyn Stream<Item = Result<Bytes, Error>> + Send>>;

/// The node of this agent.
///
/// Each subject is a trait of its own. A `dyn LocalNode` has their methods without importing them.
///
/// Methods with an allocation that is not on this node fail with `NotFound` and the message `Unknown allocation "…"`.
pub trait LocalNode:
    NodeIdentity
    + ServerLink
    + AllocControl
    + FileAccess
    + InteractiveAccess
    + UsageReports
    + MeshRelay
    + NodeVolumes
    + VolumeArchives
    + VolumeMoves
    + Send
    + Sync
    + 'static
{
}
