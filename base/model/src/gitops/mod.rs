//! GitOps: sources, which fetch the revisions of an [application](crate::apps) from a folder of a git repository.

mod source;
mod url;

pub use source::{GitSource, SourceSettings, check_reference};
pub(crate) use url::is_same_repository;
pub use url::{RepositoryUrl, is_allowed_url, is_link_local};

/// Of a namespace.
pub const MAX_SOURCES: usize = 100;
