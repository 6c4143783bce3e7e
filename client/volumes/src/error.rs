//! The errors of this crate.

use std::io;
use std::path::{Path, PathBuf};

/// Why a volume could not be created, changed or copied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The request or the archive is wrong.
    #[error("{0}")]
    Invalid(String),
    /// A program or the other node has failed.
    #[error("{0}")]
    Failed(String),
    /// The stream of an archive has broken.
    #[error("the transfer broke off: {0}")]
    Interrupted(String),
    #[error("cannot {action} {}", path.display())]
    Io { action: &'static str, path: PathBuf, source: io::Error },
}

/// Names the action and the path of a failure.
pub(crate) fn cannot<E: Into<io::Error>>(action: &'static str, path: &Path) -> impl Fn(E) -> Error {
    move |source| Error::Io { action, path: path.to_owned(), source: source.into() }
}

/// For calls that remove something: a missing path counts as removed.
pub(crate) fn unless_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
