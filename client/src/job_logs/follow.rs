//! Reads the new lines of one stream. Blocking.

use std::io;

use orch_api::job_logs::NodeLogLine;
use orch_node_api::job_logs::LineFilter;

use super::source::{CHUNK, LogPosition, LogSource, MAX_LINE_BYTES};
use crate::log_files::LogFile;

/// Ticks without new bytes after which a line is sent without its end.
pub(super) const PARTIAL_LINE_TICKS: u32 = 5;

#[derive(Debug)]
pub(super) struct Follower {
    pub(super) source: LogSource,
    /// The first byte that was not sent.
    pub(super) position: LogPosition,
    line_rest: LineRest,
    /// Size of the file at the last poll.
    size: u64,
    /// Ticks since the size changed, and since the allocation ended.
    idle_ticks: u32,
    ended_ticks: u32,
}

/// What the next bytes are, up to a line feed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LineRest {
    NewLine,
    /// The rest of a line that was sent without its end. It is shown unless it is empty.
    Continued,
    /// The rest of a line that was too long.
    Skipped,
}

impl Follower {
    pub(super) fn at_start(source: LogSource) -> Self {
        let position = LogPosition::default();
        Self { source, position, line_rest: LineRest::NewLine, size: 0, idle_ticks: 0, ended_ticks: 0 }
    }

    /// Begins after the last complete line.
    pub(super) fn at_end(source: LogSource) -> Self {
        let mut follower = Self::at_start(source);
        // The first poll reports an error that lasts.
        let _at_start = follower.seek_end();
        follower
    }

    fn seek_end(&mut self) -> io::Result<()> {
        let Some((number, _)) = self.source.files.sizes(0)?.pop() else { return Ok(()) };
        let Some(file) = self.source.files.open(number)? else { return Ok(()) };
        let start = file.size.saturating_sub(MAX_LINE_BYTES as u64 + 1);
        let offset = match file.read(start, file.size)?.iter().rposition(|byte| *byte == b'\n') {
            Some(line_feed) => start + line_feed as u64 + 1,
            None if start == 0 => 0,
            None => {
                self.line_rest = LineRest::Skipped;
                file.size
            }
        };
        self.position = LogPosition { file: number, offset };
        Ok(())
    }

    /// Notes that a poll interval has passed. Polls themselves are no measure: a flood makes them follow at once.
    pub(super) fn tick(&mut self, has_alloc_ended: bool) {
        self.idle_ticks = self.idle_ticks.saturating_add(1);
        self.ended_ticks = if has_alloc_ended { self.ended_ticks.saturating_add(1) } else { 0 };
    }

    /// Whether everything was sent. The last output may be written shortly after the allocation's end is known.
    pub(super) fn is_finished(&self) -> bool {
        self.idle_ticks.min(self.ended_ticks) > PARTIAL_LINE_TICKS
    }

    /// Adds the lines of the next chunk to `lines`. Returns whether more can be read at once.
    pub(super) fn poll(&mut self, filter: &LineFilter, lines: &mut Vec<NodeLogLine>) -> io::Result<bool> {
        let sizes = self.source.files.sizes(self.position.file)?;
        let (number, size) = sizes.first().copied().unwrap_or((self.position.file, self.position.offset));
        if number != self.position.file {
            self.position = LogPosition { file: number, offset: 0 };
        }
        // Docker's log copier cuts a file after a crash, and writes the same bytes again.
        let has_unread = size > self.position.offset;
        let is_rotated = sizes.len() > 1;
        if std::mem::replace(&mut self.size, size) != size {
            self.idle_ticks = 0;
        }
        if has_unread && let Some(file) = self.source.files.open(number)? {
            let is_final = is_rotated || (self.idle_ticks >= PARTIAL_LINE_TICKS && file.size == size);
            if self.read(&file, is_final, filter, lines)? < file.size {
                self.idle_ticks = 0;
                return Ok(true);
            }
        }
        if is_rotated {
            (self.position, self.idle_ticks) = (LogPosition { file: number.saturating_add(1), offset: 0 }, 0);
        }
        Ok(is_rotated)
    }

    /// Reads a chunk, and returns where it ends. With `is_final`, the end of the file ends a line.
    fn read(
        &mut self,
        file: &LogFile,
        is_final: bool,
        filter: &LineFilter,
        lines: &mut Vec<NodeLogLine>,
    ) -> io::Result<u64> {
        let start = self.position.offset;
        let end = file.size.min(self.position.offset + CHUNK);
        let bytes = file.read(start, end)?;
        let times = file.times(start, end);
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let (text, next) = match piece.strip_suffix(b"\n") {
                Some(text) => (text, LineRest::NewLine),
                None if piece.len() > MAX_LINE_BYTES || self.line_rest == LineRest::Skipped => {
                    (piece, LineRest::Skipped)
                }
                None if is_final && end == file.size => (piece, LineRest::Continued),
                None => break,
            };
            let is_shown = match self.line_rest {
                LineRest::NewLine => true,
                LineRest::Continued => !text.is_empty(),
                LineRest::Skipped => false,
            };
            let time = times.at(self.position.offset);
            if is_shown && let Some(line) = self.source.line(text, time, filter) {
                lines.push(NodeLogLine { order: time.unwrap_or(file.modified).0, line });
            }
            self.line_rest = next;
            self.position.offset += piece.len() as u64;
        }
        Ok(end)
    }
}
