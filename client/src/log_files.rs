//! The log files of one stream with their time indexes, in an allocation's directory or in the archive. Blocking.

use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use orch_driver::log_times::{self, TimeEntry, TimeIndex};
use orch_host::logs::{self, LogDir, Stream};
use orch_model::Timestamp;

/// The rotated files of one stream.
#[derive(Debug, Clone)]
pub(crate) struct StreamFiles {
    logs: PathBuf,
    pub(crate) task: String,
    pub(crate) stream: Stream,
}

impl StreamFiles {
    /// The files in `logs`, which is the log directory of an allocation or its directory in the archive.
    pub(crate) fn new(logs: &Path, task: &str, stream: Stream) -> Self {
        Self { logs: logs.to_owned(), task: task.to_owned(), stream }
    }

    /// Numbers and sizes of the files from the number `first` on, oldest first.
    pub(crate) fn sizes(&self, first: u64) -> io::Result<Vec<(u64, u64)>> {
        let Some(dir) = if_found(LogDir::open(&self.logs))? else { return Ok(Vec::new()) };
        let numbers = dir.indexes(&self.task, self.stream)?.into_iter().filter(|number| *number >= first);
        // Files that have just been rotated away are skipped.
        Ok(numbers.filter_map(|number| Some((number, dir.size(&self.name(number)).ok()?))).collect())
    }

    /// Opens a file; `None` if it is gone.
    pub(crate) fn open(&self, number: u64) -> io::Result<Option<LogFile>> {
        let opened =
            LogDir::open(&self.logs).and_then(|dir| dir.file(&self.name(number), OpenOptions::new().read(true)));
        let Some(file) = if_found(opened)? else { return Ok(None) };
        let found = file.metadata()?;
        let modified = Timestamp(found.mtime().saturating_mul(1_000_000_000).saturating_add(found.mtime_nsec()));
        // After the size was read: an entry is written before the bytes that it dates.
        let dir = log_times::directory(&self.logs, &self.task);
        let index = TimeIndex::open(dir.as_deref().unwrap_or(&self.logs), &self.task, self.stream, number).ok();
        Ok(Some(LogFile { file, number, size: found.len(), modified, index }))
    }

    pub(crate) fn name(&self, number: u64) -> String {
        logs::name(&self.task, self.stream, number)
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// An open log file, with its size and modification time when it was opened.
#[derive(Debug)]
pub(crate) struct LogFile {
    file: File,
    pub(crate) number: u64,
    pub(crate) size: u64,
    pub(crate) modified: Timestamp,
    index: Option<TimeIndex>,
}

impl LogFile {
    /// The bytes from `start` to `end`.
    pub(crate) fn read(&self, start: u64, end: u64) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(end.saturating_sub(start)).map_err(io::Error::other)?];
        self.file.read_exact_at(&mut bytes, start).map(|()| bytes)
    }

    /// The times of the offsets from `first` to `last`. An index that cannot be read counts as missing.
    pub(crate) fn times(&self, first: u64, last: u64) -> LogTimes {
        LogTimes(self.index.as_ref().and_then(|index| index.entries(first, last).ok()).unwrap_or_default())
    }
}

/// A part of a time index.
#[derive(Debug)]
pub(crate) struct LogTimes(pub(crate) Vec<TimeEntry>);

impl LogTimes {
    /// When the byte at `offset` was written, if that was recorded.
    pub(crate) fn at(&self, offset: u64) -> Option<Timestamp> {
        let position = self.0.partition_point(|entry| entry.offset <= offset).checked_sub(1)?;
        self.0.get(position).map(|entry| entry.time)
    }
}
