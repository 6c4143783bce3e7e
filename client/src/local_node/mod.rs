//! The node as seen by the HTTP API: [`Handle`] implements [`LocalNode`].
//!
//! Each of its traits is implemented in the file that has the name of the trait's file in `api/node/src/local`.

use orch_node_api::LocalNode;

mod allocations;
mod dir_watch;
mod disks;
mod error;
mod files;
mod handle;
mod identity;
mod interactive;
mod leave;
mod logs;
mod mesh;
mod pause;
mod pipes;
mod port_forward;
mod relay;
mod servers;
mod usage;
mod volume_archives;
mod volume_moves;
mod volumes;

pub use self::handle::Handle;
pub(crate) use self::handle::HandleChannels;

impl LocalNode for Handle {}
