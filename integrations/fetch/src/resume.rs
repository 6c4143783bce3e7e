//! The checkpoint of a download, from which a later attempt goes on.

use std::fs;
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use nix::fcntl::OFlag;
use serde::{Deserialize, Serialize};

/// Path of a downloaded file, below the scratch directory.
pub(crate) const DOWNLOAD: &str = "download";
/// Path of its checkpoint.
pub(crate) const CHECKPOINT: &str = "checkpoint";

const MAX_BYTES: u64 = 4096;

/// How much of [`DOWNLOAD`] is safely on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Checkpoint {
    /// The ETag or the date by which the server tells whether it still has the same file.
    pub(crate) validator: String,
    pub(crate) length: u64,
}

impl Checkpoint {
    /// `None` if there is no checkpoint, or if it was only partly written.
    pub(crate) fn read(dir: &Path) -> Option<Self> {
        // The agent reads it too, and does not trust the child that has written it.
        let flags = OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK;
        let file = fs::OpenOptions::new().read(true).custom_flags(flags.bits()).open(dir.join(CHECKPOINT)).ok()?;
        serde_json::from_reader(io::BufReader::new(file.take(MAX_BYTES))).ok()
    }

    pub(crate) fn write(&self) -> io::Result<()> {
        let next = format!("{CHECKPOINT}.next");
        let file = fs::File::create(&next)?;
        serde_json::to_writer(&file, self)?;
        file.sync_data()?;
        fs::rename(next, CHECKPOINT)
    }
}
