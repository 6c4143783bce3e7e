//! Reads the new lines of one stream. Blocking.

use std::io;

use orch_api::job_logs::{LogPosition, NodeLogLine, NodeLogQuery};
use orch_node_api::job_logs::LineFilter;

use super::source::{CHUNK, LogSource, MAX_LINE_BYTES};
use crate::log_files::LogFile;

/// Ticks without new bytes after which a line is sent without its end.
pub(super) const PARTIAL_LINE_TICKS: u32 = 5;

#[derive(Debug)]
pub(super) struct Follower {
    pub(super) source: LogSource,
    /// The first byte that was not sent as part of a complete line.
    pub(super) position: LogPosition,
    /// The reader has got the lines before this from an earlier request.
    resumed_at: LogPosition,
    /// Whether the bytes up to the next line feed are the rest of a line that was too long.
    is_skipping: bool,
    /// Length of the line at `position` when it was last sent without its end.
    unfinished_bytes: usize,
    /// The order of the last line. A stream keeps its order even if the clock was set back.
    order: i64,
    /// Size of the file at the last poll.
    size: u64,
    /// Ticks since the size changed, and since the allocation ended.
    idle_ticks: u32,
    ended_ticks: u32,
}

impl Follower {
    pub(super) fn at_start(source: LogSource, query: &NodeLogQuery) -> Self {
        let resumed_at = source.resumed_at(query).unwrap_or_default();
        Self {
            source,
            position: LogPosition { file: resumed_at.file, offset: 0 },
            resumed_at,
            is_skipping: false,
            unfinished_bytes: 0,
            order: 0,
            size: 0,
            idle_ticks: 0,
            ended_ticks: 0,
        }
    }

    /// Begins after the last complete line.
    pub(super) fn at_end(source: LogSource, query: &NodeLogQuery) -> Self {
        let mut follower = Self::at_start(source, query);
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
                self.is_skipping = true;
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
            lines.push(self.source.gap());
            self.begin_file(number);
        }
        // Docker's log copier cuts a file after a crash, and writes the same bytes again.
        let has_unread = size > self.position.offset;
        let is_rotated = sizes.len() > 1;
        if std::mem::replace(&mut self.size, size) != size {
            self.idle_ticks = 0;
        }
        if has_unread {
            // The next poll reports a file that is gone.
            let Some(file) = self.source.files.open(number)? else { return Ok(true) };
            if self.read(&file, is_rotated, filter, lines)? < file.size {
                self.idle_ticks = 0;
                return Ok(true);
            }
        }
        if is_rotated {
            self.begin_file(number.saturating_add(1));
        }
        Ok(is_rotated)
    }

    fn begin_file(&mut self, file: u64) {
        self.position = LogPosition { file, offset: 0 };
        (self.is_skipping, self.unfinished_bytes, self.idle_ticks) = (false, 0, 0);
    }

    /// Reads a chunk, and returns where it ends. A line also ends with a rotated file, and with its allocation.
    fn read(
        &mut self,
        file: &LogFile,
        is_rotated: bool,
        filter: &LineFilter,
        lines: &mut Vec<NodeLogLine>,
    ) -> io::Result<u64> {
        let start = self.position.offset;
        let end = file.size.min(self.position.offset + CHUNK);
        let bytes = file.read(start, end)?;
        let times = file.times(start, end);
        for piece in bytes.split_inclusive(|byte| *byte == b'\n') {
            let text = piece.strip_suffix(b"\n").unwrap_or(piece);
            let has_paused = self.idle_ticks >= PARTIAL_LINE_TICKS && end == self.size;
            let is_last_output = has_paused && self.ended_ticks >= PARTIAL_LINE_TICKS;
            let has_end = text.len() < piece.len() || (is_rotated && end == file.size) || is_last_output;
            let is_complete = has_end || self.is_skipping || piece.len() > MAX_LINE_BYTES;
            if !is_complete && (!has_paused || piece.len() == self.unfinished_bytes) {
                break;
            }
            let time = times.at(self.position.offset);
            if !self.is_skipping
                && self.position >= self.resumed_at
                && let Some(mut line) = self.source.line(text, self.position, time, filter)
            {
                if !is_complete {
                    (line.unfinished, line.next) = (true, Some(self.position));
                }
                self.order = self.order.max(time.unwrap_or(file.modified).0);
                lines.push(NodeLogLine { order: self.order, line });
            }
            if !is_complete {
                self.unfinished_bytes = piece.len();
                break;
            }
            (self.is_skipping, self.unfinished_bytes) = (!has_end, 0);
            self.position.offset += piece.len() as u64;
        }
        Ok(end)
    }
}
