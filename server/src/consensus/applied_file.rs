//! The file `applied`: how far this server has applied its log, so that a restart returns to that state without a leader.
//!
//! The position is written before each state is published, but not synced, which would double the syncs of a write. So it is
//! exact after a crash of the process and after an orderly stop. After a power failure it may be too low.

use std::io;
use std::sync::Arc;

use openraft::alias::LogIdOf;
use orch_model::document;
use orch_wal::{LogDisk, SlotFile};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::types::TypeConfig;

const FILE: &str = "applied";

/// The content of the file. The default stands for a missing file, as in the directories of 0.4.0.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct AppliedRecord {
    /// The log is committed at least up to here.
    pub(super) applied: Option<LogIdOf<TypeConfig>>,
    pub(super) writer: WriterState,
}

/// The state of the server that has written an [`AppliedRecord`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum WriterState {
    /// It was behind a state that it may have shown before, or had not caught up since it joined.
    #[default]
    CatchingUp,
    /// It was serving, in this boot of the machine.
    Serving { boot_id: String },
    /// It has stopped in order, and synced the record.
    Stopped,
}

impl AppliedRecord {
    /// Whether the server has shown no state beyond `applied`. Its log ends at `last`.
    pub(super) fn is_exact(&self, last: Option<LogIdOf<TypeConfig>>, this_boot: &str) -> bool {
        match &self.writer {
            WriterState::CatchingUp => false,
            // Only entries that are durable in the log are applied, so a lost write hides nothing beyond its end.
            WriterState::Serving { boot_id } => boot_id == this_boot || self.applied >= last,
            WriterState::Stopped => true,
        }
    }
}

/// Handle to the file.
#[derive(Debug, Clone)]
pub(super) struct AppliedFile {
    /// `None` once it is closed.
    open: Arc<Mutex<Option<OpenFile>>>,
}

#[derive(Debug)]
struct OpenFile {
    file: SlotFile,
    record: AppliedRecord,
}

impl AppliedFile {
    /// Opens or creates the file, and returns its record. Blocks.
    pub(super) fn open(disk: &dyn LogDisk) -> io::Result<(Self, AppliedRecord)> {
        let file = SlotFile::open_or_replace(disk, FILE).map_err(|error| error.to_io())?;
        let record: AppliedRecord = file.value().and_then(|bytes| document::decode(bytes).ok()).unwrap_or_default();
        let open = OpenFile { file, record: record.clone() };
        Ok((Self { open: Arc::new(Mutex::new(Some(open))) }, record))
    }

    /// Replaces the record durably. A start must do so before it applies further entries, which would make the record of an
    /// orderly stop untrue. Blocks.
    pub(super) fn begin(&self, record: AppliedRecord) -> io::Result<()> {
        self.with_file(|open| {
            open.record = record;
            open.file.write(encode(&open.record)?).map_err(|error| error.to_io())
        })
    }

    /// Records that the entries up to `applied` are about to be applied.
    pub(super) fn advance(&self, applied: LogIdOf<TypeConfig>) -> io::Result<()> {
        self.update(|record| record.applied = Some(applied))
    }

    /// Records that the server has caught up with the leader.
    pub(super) fn caught_up(&self, boot_id: &str) -> io::Result<()> {
        self.update(|record| record.writer = WriterState::Serving { boot_id: boot_id.to_owned() })
    }

    /// Records an orderly stop. Nothing can be applied afterwards. Blocks.
    pub(super) fn close(&self) -> io::Result<()> {
        let Some(OpenFile { mut file, mut record }) = self.open.lock().take() else { return Ok(()) };
        if record.writer != WriterState::CatchingUp {
            record.writer = WriterState::Stopped;
        }
        file.write(encode(&record)?).map_err(|error| error.to_io())
    }

    fn update(&self, change: impl FnOnce(&mut AppliedRecord)) -> io::Result<()> {
        self.with_file(|open| {
            change(&mut open.record);
            open.file.write_unsynced(encode(&open.record)?).map_err(|error| error.to_io())
        })
    }

    fn with_file(&self, write: impl FnOnce(&mut OpenFile) -> io::Result<()>) -> io::Result<()> {
        match &mut *self.open.lock() {
            Some(open) => write(open),
            None => Err(io::Error::other("the server has stopped")),
        }
    }
}

fn encode(record: &AppliedRecord) -> io::Result<Arc<[u8]>> {
    document::encode(record).map(Arc::from).map_err(io::Error::other)
}

#[cfg(test)]
mod tests {
    use openraft::testing::log_id;
    use orch_wal::RealDisk;

    use super::*;

    fn at(index: u64) -> LogIdOf<TypeConfig> {
        log_id::<TypeConfig>(1, 1, index)
    }

    /// Applies entries up to 5, ends as `end` does, and returns the record that the next start finds.
    fn record_after(end: impl FnOnce(&AppliedFile)) -> AppliedRecord {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(dir.path().join("raft")).unwrap();
        let (file, _) = AppliedFile::open(&disk).unwrap();
        file.advance(at(5)).unwrap();
        end(&file);
        AppliedFile::open(&disk).unwrap().1
    }

    #[test]
    fn the_position_is_exact_after_a_crash_of_the_process_but_not_after_a_power_failure() {
        let record = record_after(|file| file.caught_up("first boot").unwrap());
        assert_eq!(record.applied, Some(at(5)));
        assert!(record.is_exact(Some(at(7)), "first boot"));
        assert!(!record.is_exact(Some(at(7)), "second boot"));
        assert!(record.is_exact(Some(at(5)), "second boot"), "the log has nothing further");
    }

    #[test]
    fn the_position_is_exact_after_an_orderly_stop_and_a_reboot() {
        let record = record_after(|file| {
            file.caught_up("first boot").unwrap();
            file.close().unwrap();
            file.advance(at(6)).unwrap_err();
        });
        assert_eq!(record.applied, Some(at(5)));
        assert!(record.is_exact(Some(at(7)), "second boot"));
    }

    #[test]
    fn a_restart_does_not_replace_catching_up() {
        let record = record_after(|file| file.close().unwrap());
        assert!(!record.is_exact(Some(at(5)), "first boot"));
    }
}
