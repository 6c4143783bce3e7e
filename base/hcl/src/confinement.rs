//! The files that an untrusted document may read.

use std::io;
use std::path::{Path, PathBuf};

/// Access to the files below some directories.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confinement {
    /// Relative paths begin here.
    pub base: PathBuf,
    /// The readable directories and files, as canonical paths.
    pub roots: Vec<PathBuf>,
    /// Completes "it is outside …" in the refusal of another path.
    pub description: &'static str,
    /// Whether the same files must give the same result on any machine, so that `uuidv4` and `abspath` fail.
    pub is_repeatable: bool,
}

impl Confinement {
    /// `path` below the base, if it leads to a readable place. The file need not exist.
    ///
    /// # Errors
    ///
    /// `PermissionDenied` if the path, or a link in it, leads elsewhere.
    pub fn locate(&self, path: &Path) -> io::Result<PathBuf> {
        let path = self.base.join(path);
        // A missing file is judged by its directory, so that the error does not tell which files exist outside.
        let existing = path.ancestors().find_map(|ancestor| Path::new(".").join(ancestor).canonicalize().ok());
        if existing.is_some_and(|target| self.roots.iter().any(|root| target.starts_with(root))) {
            return Ok(path);
        }
        Err(io::Error::new(io::ErrorKind::PermissionDenied, format!("it is outside {}", self.description)))
    }
}
