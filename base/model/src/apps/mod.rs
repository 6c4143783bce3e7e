//! Applications: jobs that are owned, ordered and pruned together, whether they come from git, Compose or a pack.

mod app;
mod data;
mod key;
mod managed;
mod record;

pub use app::{App, Folder, Grant, Revision, SyncRequest};
pub use data::{DataStore, DataUse, DataWriter, HOME_ATTRIBUTE, LeftData, volume_alias};
pub use key::{AppKey, AppKind, marks};
pub use managed::{AppliedJob, Departure, ManagedJob, NeededItems, Obstacle, Removal, Rendering, Resize, WantedVolume};

/// Of one revision.
pub const MAX_JOBS: usize = 1000;
/// How many revisions of an application are kept.
pub const MAX_REVISIONS: usize = 10;
