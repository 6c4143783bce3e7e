//! Errors of artifact downloads.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

/// Why an artifact could not be fetched.
///
/// Nothing was written to the destination, except maybe by an [`Error::Place`]. `source_text` is the artifact's source
/// without its query and password, which hold secrets.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request is invalid: retrying cannot succeed.
    #[error("invalid artifact {source_text}: {reason}")]
    Malformed { source_text: String, reason: String },
    #[error("artifact destination {path:?} is outside the allocation directory: use a path below the task directory")]
    Destination { path: String },
    /// The source was not found, denied access, was unreachable or closed the connection.
    #[error("cannot fetch {source_text}: {reason}")]
    Fetch { source_text: String, reason: String },
    #[error("checksum verification of {source_text} failed: {reason}")]
    Checksum { source_text: String, reason: String },
    /// The content is damaged, or would write outside the destination.
    #[error("invalid content in {source_text}: {reason}")]
    Content { source_text: String, reason: String },
    #[error("{source_text} is too large: {reason}")]
    TooLarge { source_text: String, reason: String },
    #[error("fetching {source_text} timed out after {limit:?}")]
    TooSlow { source_text: String, limit: Duration },
    #[error("cannot write {source_text} to {}", destination.display())]
    Place { source_text: String, destination: PathBuf, source: io::Error },
    /// The child process failed for a reason on this node, such as a full disk or a missing program.
    #[error("cannot fetch {source_text} on this node: {reason}")]
    Child { source_text: String, reason: String },
    /// The scratch directory or the netrc file.
    #[error("cannot access {}, which artifact downloads need", path.display())]
    Scratch { path: PathBuf, source: io::Error },
}

impl Error {
    /// Whether a retry may succeed, which the restart policy of the task then decides on.
    pub fn is_recoverable(&self) -> bool {
        match self {
            Self::Malformed { .. } | Self::Destination { .. } => false,
            Self::Fetch { .. }
            | Self::Checksum { .. }
            | Self::Content { .. }
            | Self::TooLarge { .. }
            | Self::TooSlow { .. }
            | Self::Place { .. }
            | Self::Child { .. }
            | Self::Scratch { .. } => true,
        }
    }
}
