//! Applications: jobs that are owned, ordered and pruned together, whether they come from git, Compose or a pack.

mod app;
mod commit;
mod data;
mod key;
mod managed;
mod record;
mod services;

pub use crate::data_store::DataStore;
pub use app::{App, Folder, Grant, Revision, SyncRequest};
pub use commit::{RenderRequest, RenderedCommit};
pub use data::{DataUse, DataWriter, HOME_ATTRIBUTE, LeftData, volume_alias, volume_name_in_files};
pub use key::{AppKey, AppKind};
pub use managed::{AppliedJob, Departure, ManagedJob, NeededItems, Obstacle, Removal, Rendering, Resize, WantedVolume};
pub use services::{ManagedService, ServiceRendering};

/// Of one revision.
pub const MAX_JOBS: usize = 1000;
/// The mounts of an application that its tasks can write to.
pub const MAX_DATA_USES: usize = 2000;
/// Of all standalone services of one revision, which one entry of the log carries beside its jobs.
pub const MAX_SERVICE_BYTES: usize = 512 << 10;
/// How many revisions of an application are kept.
pub const MAX_REVISIONS: usize = 10;
