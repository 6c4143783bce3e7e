//! GitOps: sources, which are folders of git repositories, and the jobs that they manage.

mod managed;
mod source;
mod url;

pub use managed::{AppliedJob, Departure, ManagedJob, NeededItems, Obstacle, Rendering, Resize, WantedVolume};
pub use source::{GitSource, Grant, SourceKey, SourceSettings, SyncRequest, check_reference};
pub use url::{RepositoryUrl, is_allowed_url, is_link_local};

/// Of a namespace.
pub const MAX_SOURCES: usize = 100;
/// Of one commit of a source.
pub const MAX_JOBS: usize = 1000;
