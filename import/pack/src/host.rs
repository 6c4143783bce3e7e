//! What a pack gets from outside.

use std::io;
use std::path::{Path, PathBuf};

/// Of a pack together with its dependencies.
pub const MAX_FILES: usize = 1000;
/// Of those files together, and of all that they render.
pub const MAX_BYTES: usize = 16 << 20;

/// The machine on which a pack is rendered. An `Err` of text says why the answer is withheld.
pub trait Host: Sync {
    /// The content of a regular file, or somewhat more than [`MAX_BYTES`] of it.
    ///
    /// # Errors
    /// `NotFound` for a file that does not exist.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// The files below a directory, relative to it and sorted; or somewhat more than [`MAX_FILES`] of them.
    ///
    /// # Errors
    /// `NotFound` for a directory that does not exist.
    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>>;

    /// An environment variable; empty if it is not set.
    fn variable(&self, name: &str) -> Result<String, String>;

    fn now(&self) -> Result<jiff::Timestamp, String>;

    fn random_uuid(&self) -> Result<String, String>;
}
