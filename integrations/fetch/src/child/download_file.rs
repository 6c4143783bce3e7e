//! Writes a download at a limited rate, with checkpoints.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

use tokio::time::Instant;

use crate::failure::Failure;
use crate::protocol::FetchSpec;
use crate::resume::{CHECKPOINT, Checkpoint, DOWNLOAD};

/// Time between two checkpoints, which bounds the progress that a power cut loses. Each syncs the file.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);

/// The checkpoint of an earlier attempt, if its file is still there.
pub(super) fn checkpoint() -> Option<Checkpoint> {
    let length = fs::metadata(DOWNLOAD).ok()?.len();
    Checkpoint::read(Path::new(".")).filter(|checkpoint| (1..=length).contains(&checkpoint.length))
}

/// Makes the next attempt begin at the start.
pub(super) fn discard_checkpoint() -> Result<(), Failure> {
    match fs::remove_file(CHECKPOINT) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(Failure::local("cannot remove a file")(error)),
        Ok(()) | Err(_) => Ok(()),
    }
}

/// The file [`DOWNLOAD`] while it is written.
pub(super) struct DownloadFile {
    file: File,
    length: u64,
    /// `None` if the download cannot be resumed.
    validator: Option<String>,
    saved_at: Instant,
    /// Bytes per second; 0 is unlimited.
    rate: u64,
    /// When the rate allows the next bytes.
    next_at: Instant,
}

impl DownloadFile {
    /// Opens the file, and keeps its first `length` bytes.
    pub(super) fn open(spec: &FetchSpec, length: u64, validator: Option<String>) -> Result<Self, Failure> {
        if length == 0 {
            discard_checkpoint()?;
        }
        let file = OpenOptions::new().append(true).create(true).open(DOWNLOAD);
        let file = file.and_then(|file| file.set_len(length).map(|()| file));
        let file = file.map_err(Failure::local("cannot create a file"))?;
        let now = Instant::now();
        Ok(Self { file, length, validator, saved_at: now, rate: spec.limits.rate, next_at: now })
    }

    pub(super) async fn write(&mut self, part: &[u8]) -> Result<(), Failure> {
        self.file.write_all(part).map_err(Failure::local("cannot write the download"))?;
        self.length += part.len() as u64;
        if self.saved_at.elapsed() >= CHECKPOINT_INTERVAL {
            self.save()?;
        }
        if let Some(micros) = (part.len() as u64 * 1_000_000).checked_div(self.rate) {
            // A stall earns no burst.
            self.next_at = (self.next_at + Duration::from_micros(micros)).max(Instant::now());
            tokio::time::sleep_until(self.next_at).await;
        }
        Ok(())
    }

    /// Ends the attempt. After a failure, the next attempt resumes from here.
    pub(super) fn finish(mut self, result: Result<(), Failure>) -> Result<(), Failure> {
        match result {
            // Whatever fails from here on would fail again with the same bytes.
            Ok(()) => discard_checkpoint(),
            Err(failure) => self.save().and(Err(failure)),
        }
    }

    fn save(&mut self) -> Result<(), Failure> {
        self.saved_at = Instant::now();
        let Some(validator) = self.validator.clone().filter(|_| self.length > 0) else { return Ok(()) };
        let saved = self.file.sync_data().and_then(|()| Checkpoint { validator, length: self.length }.write());
        saved.map_err(Failure::local("cannot write the download"))
    }
}
