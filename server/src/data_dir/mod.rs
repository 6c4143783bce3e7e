//! The small files of the data directory: who this server is, and whether it must rejoin its cluster.
//!
//! The Raft log and the snapshots beside them belong to the module `consensus`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use orch_host::files::{self, Durability, Mode};
use orch_model::ids::ClusterId;

pub mod identity;
pub mod rejoin;

pub use identity::{Formation, Identity};

/// The layout of the data directory that this build writes, and the newest that it reads.
pub const LAYOUT: u32 = 1;

/// Advice in errors about damaged data.
///
/// An old copy of the directory lacks votes and acknowledgements that other servers have already counted.
pub(crate) const RECOVERY: &str = "Do not restore an old copy of this directory. If other servers are up, replace this one: \
     remove it with `orch operator raft remove-peer`, move its data directory away, and start it again. A single server \
     starts with an empty directory and gets its state back with `orch operator snapshot restore`";

/// An error of the data directory.
#[derive(Debug, thiserror::Error)]
pub enum DataDirError {
    #[error("cannot {action} {}", path.display())]
    Io {
        action: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("{} is damaged: {reason}. {RECOVERY}", path.display())]
    Damaged { path: PathBuf, reason: String },
    /// The file `raft-id` is damaged, or missing although there is a log.
    #[error(
        "{} {reason}: write into it the ID that `orch operator raft list-peers` shows for this server on another. {RECOVERY}",
        path.display()
    )]
    RaftId { path: PathBuf, reason: &'static str },
    #[error(
        "the data directory {} has layout {found}, but this build supports layouts up to {LAYOUT}: run a newer orch",
        path.display()
    )]
    NewerLayout { path: PathBuf, found: u32 },
    /// The server has already joined a cluster, or promised to form one.
    #[error("this server belongs to cluster {own}, not to {other}")]
    OtherCluster { own: ClusterId, other: ClusterId },
}

pub(crate) fn io_error(action: &'static str, path: &Path, source: io::Error) -> DataDirError {
    DataDirError::Io { action, path: path.to_owned(), source }
}

/// Reads a small file; `None` if it does not exist.
pub(crate) fn read_text(path: &Path) -> Result<Option<String>, DataDirError> {
    match fs::read(path) {
        // Invalid UTF-8 fails in the caller's parser, whose error gives advice.
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(source) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(source) => Err(io_error("read", path, source)),
    }
}

/// Replaces a small file atomically and durably: after a power loss it has either its old or its new content.
pub(crate) fn write_text(path: &Path, text: &str) -> Result<(), DataDirError> {
    write_with_mode(path, text, Mode::Ordinary)
}

/// Like [`write_text`], for a file that only its owner can read.
pub(crate) fn write_secret(path: &Path, text: &str) -> Result<(), DataDirError> {
    write_with_mode(path, text, Mode::OwnerOnly)
}

fn write_with_mode(path: &Path, text: &str, mode: Mode) -> Result<(), DataDirError> {
    files::replace(path, text.as_bytes(), mode, Durability::Synced).map_err(|source| io_error("write", path, source))
}

/// Refuses a directory of a newer layout, and marks a new one with the current layout.
fn check_layout(dir: &Path) -> Result<(), DataDirError> {
    let path = dir.join("layout");
    match read_text(&path)? {
        None => write_text(&path, &LAYOUT.to_string()),
        Some(text) => match text.trim().parse::<u32>() {
            Ok(found) if found > LAYOUT => Err(DataDirError::NewerLayout { path: dir.to_owned(), found }),
            Ok(_) => Ok(()),
            Err(error) => Err(DataDirError::Damaged { path, reason: error.to_string() }),
        },
    }
}

/// Whether `dir` contains a file whose name ends with `suffix`.
fn has_files(dir: &Path, suffix: &str) -> Result<bool, DataDirError> {
    let files = match fs::read_dir(dir) {
        Ok(files) => files,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(source) => return Err(io_error("list", dir, source)),
    };
    for file in files {
        let file = file.map_err(|source| io_error("list", dir, source))?;
        if file.file_name().to_string_lossy().ends_with(suffix) {
            return Ok(true);
        }
    }
    Ok(false)
}
