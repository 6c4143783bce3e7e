use std::fs::{File, OpenOptions};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::time::SystemTime;

use orch_driver::log_times::{LoggedStream, TimeWriter};
use orch_host::logs::{self, LogDir, Stream};

use crate::spec::LogSpec;

/// The present log file of one stream.
///
/// Written at an offset that is tracked here, because splice does not support append mode. The first offset is the size
/// of the file, so a new supervisor continues where the previous one stopped.
#[derive(Debug)]
pub(super) struct LogFile {
    /// Shared with the task's other stream.
    spec: Arc<LogSpec>,
    stream: Stream,
    index: u64,
    open: Option<OpenLog>,
    times: TimeWriter,
}

#[derive(Debug)]
struct OpenLog {
    file: File,
    offset: u64,
    /// Whether the last written byte is known to be a line end.
    ends_line: bool,
}

/// The end of a file that is filled with complete lines only.
const RESERVE: u64 = 16 << 10;

/// The position of the next write, and the bytes that fit before the file is full.
pub(super) struct WritePosition<'a> {
    pub(super) file: BorrowedFd<'a>,
    pub(super) offset: u64,
    pub(super) room: u64,
}

impl LogFile {
    /// Opens no file: that happens in the first call of [`Self::position`].
    pub(super) fn new(spec: Arc<LogSpec>, stream: Stream) -> Self {
        Self { spec, stream, index: 0, open: None, times: TimeWriter::default() }
    }

    /// Opens or rotates the file if necessary, and returns the position of the next write.
    pub(super) fn position(&mut self) -> io::Result<WritePosition<'_>> {
        let limit = self.spec.max_file_bytes.max(1);
        let open = match self.open.take() {
            Some(open) => open,
            None => {
                let dir = LogDir::open(&self.spec.dir)?;
                self.index = dir.indexes(&self.spec.task, self.stream)?.last().copied().unwrap_or(0);
                self.open_index(&dir)?
            }
        };
        let open = if open.offset < limit {
            open
        } else {
            // So that its descriptor is free for the next file.
            drop(open);
            let dir = LogDir::open(&self.spec.dir)?;
            self.index += 1;
            let next = self.open_index(&dir)?;
            // If an old file cannot be removed, it only takes space.
            let _kept = dir.prune(&self.spec.task, self.stream, self.spec.max_files);
            next
        };
        let OpenLog { file, offset, .. } = &*self.open.insert(open);
        Ok(WritePosition { file: file.as_fd(), offset: *offset, room: limit.saturating_sub(*offset).max(1) })
    }

    /// The part of `room` that can be written without looking for line ends.
    pub(super) fn unwatched(&self, room: u64) -> u64 {
        room.saturating_sub(RESERVE.min(self.spec.max_file_bytes / 8))
    }

    /// How many of the `next` bytes go to this file, in which `room` is left; `None` if all of them belong to the next
    /// file.
    ///
    /// A line that may have begun in this file continues in it, and is split only if it is longer than `room`.
    pub(super) fn whole_lines(&self, next: &[u8], room: u64) -> Option<usize> {
        let fitting = next.len().min(usize::try_from(room).unwrap_or(usize::MAX));
        match next.get(..fitting)?.iter().rposition(|byte| *byte == b'\n') {
            Some(end) => Some(end + 1),
            None => self.open.as_ref().is_none_or(|open| !open.ends_line).then_some(fitting),
        }
    }

    /// Makes the next bytes go to a new file.
    pub(super) fn start_new_file(&mut self) {
        if let Some(open) = &mut self.open {
            open.offset = open.offset.max(self.spec.max_file_bytes.max(1));
        }
    }

    /// Whether the next bytes would open a file.
    pub(super) fn needs_file(&self) -> bool {
        self.open.as_ref().is_none_or(|open| open.offset >= self.spec.max_file_bytes.max(1))
    }

    /// Dates the bytes that are written next.
    pub(super) fn mark_time(&mut self) {
        if let Some(open) = &self.open {
            let LogSpec { dir, task, max_files, .. } = &*self.spec;
            let target = LoggedStream { logs: dir, task, stream: self.stream, max_files: *max_files };
            self.times.mark(target, self.index, open.offset, SystemTime::now().into());
        }
    }

    /// Records a write of `bytes`, and whether they are known to end a line.
    pub(super) fn advance(&mut self, bytes: u64, ends_line: bool) {
        if let Some(open) = &mut self.open {
            open.offset += bytes;
            open.ends_line = ends_line;
        }
    }

    fn open_index(&self, dir: &LogDir) -> io::Result<OpenLog> {
        let name = logs::name(&self.spec.task, self.stream, self.index);
        let file = dir.file_or_new(&name, OpenOptions::new().write(true), 0o644)?;
        let offset = file.metadata()?.len();
        Ok(OpenLog { file, offset, ends_line: false })
    }
}
