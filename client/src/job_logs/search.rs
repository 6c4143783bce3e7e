//! Finds the newest matching lines of several streams. Each is read backwards, only as far as its lines can matter.

use std::io;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use orch_api::job_logs::{LogPosition, NodeLogLine, NodeLogQuery};
use orch_model::Timestamp;
use orch_node_api::job_logs::{LineFilter, NewestLines};

use super::source::{CHUNK, LogSource, MAX_LINE_BYTES};
use crate::log_files::LogFile;

/// Time after which a search returns what it has found.
const MAX_DURATION: Duration = Duration::from_secs(5);

pub(super) struct Search<'a> {
    query: &'a NodeLogQuery,
    /// Where the reader has left the present stream.
    resumed_at: Option<LogPosition>,
    filter: &'a LineFilter,
    newest: NewestLines,
    /// Falls with each line, so that lines with the same time keep their order.
    sequence: i64,
    /// The order of the line after the present one in its stream.
    later: Timestamp,
    errors: Vec<NodeLogLine>,
    deadline: Instant,
    is_timed_out: bool,
}

impl<'a> Search<'a> {
    pub(super) fn new(query: &'a NodeLogQuery, filter: &'a LineFilter) -> Self {
        Self {
            query,
            resumed_at: None,
            filter,
            newest: NewestLines::new(query),
            sequence: 0,
            later: Timestamp(i64::MAX),
            errors: Vec::new(),
            deadline: Instant::now() + MAX_DURATION,
            is_timed_out: false,
        }
    }

    /// Whether a line of this time can be part of the result.
    fn wants(&self, time: Timestamp) -> bool {
        let since = match &self.query.cursor {
            // The position decides, whatever the clock has done meanwhile.
            Some(_) if self.resumed_at.is_some() => Timestamp(i64::MIN),
            Some(cursor) => cursor.since.0.max(self.query.since.0),
            None => self.query.since.0,
        };
        !self.is_timed_out && time >= since && self.newest.wants((time.0, self.sequence))
    }

    /// Searches a stream up to `end`, or all of it. None of its lines is later than `latest`.
    pub(super) fn scan(&mut self, source: &LogSource, end: Option<LogPosition>, latest: Timestamp) {
        self.later = Timestamp(i64::MAX);
        self.resumed_at = source.resumed_at(self.query);
        if self.wants(latest)
            && let Err(error) = self.scan_files(source, end)
        {
            self.errors.push(source.error(&error));
        }
    }

    fn scan_files(&mut self, source: &LogSource, end: Option<LogPosition>) -> io::Result<()> {
        let numbers = source.files.sizes(0)?.into_iter().rev().map(|(number, _)| number);
        let mut oldest = None;
        for number in numbers.filter(|number| end.is_none_or(|end| *number <= end.file)) {
            let Some(file) = source.files.open(number)? else { continue };
            let size = end.filter(|end| end.file == number).map_or(file.size, |end| end.offset.min(file.size));
            if self.scan_file(source, &file, size)?.is_break() {
                return Ok(());
            }
            oldest = Some(source.position(number, 0));
        }
        if self.resumed_at.is_some() && oldest > self.resumed_at {
            self.errors.push(source.gap());
        }
        Ok(())
    }

    /// Searches the first `size` bytes of a file. Breaks if older lines do not matter.
    fn scan_file(&mut self, source: &LogSource, file: &LogFile, size: u64) -> io::Result<ControlFlow<()>> {
        // The bytes from `end` on of a line that begins before it.
        let mut end = size;
        let mut rest = Vec::new();
        while end > 0 {
            if Instant::now() >= self.deadline {
                self.is_timed_out = true;
                return Ok(ControlFlow::Break(()));
            }
            let start = end.saturating_sub(CHUNK);
            let mut bytes = file.read(start, end)?;
            let times = file.times(start, end);
            if end == size && bytes.ends_with(b"\n") {
                bytes.pop();
            }
            bytes.append(&mut rest);
            loop {
                let line_feed = bytes.iter().rposition(|byte| *byte == b'\n');
                let Some(begin) = line_feed.map(|at| at + 1).or((start == 0).then_some(0)) else { break };
                let offset = start + begin as u64;
                if self.take(source, &bytes[begin..], offset, times.at(offset), file).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
                let Some(line_feed) = line_feed else { break };
                bytes.truncate(line_feed);
            }
            // One more byte shows that the line is too long.
            bytes.truncate(MAX_LINE_BYTES + 1);
            (end, rest) = (start, bytes);
        }
        Ok(ControlFlow::Continue(()))
    }

    fn take(
        &mut self,
        source: &LogSource,
        bytes: &[u8],
        offset: u64,
        time: Option<Timestamp>,
        file: &LogFile,
    ) -> ControlFlow<()> {
        let start = source.position(file.number, offset);
        // A stream keeps its order even if the clock was set back.
        self.later = self.later.min(time.unwrap_or(file.modified));
        self.sequence -= 1;
        if Some(start) < self.resumed_at || !self.wants(self.later) {
            return ControlFlow::Break(());
        }
        if let Some(line) = source.line(bytes, start, time, self.filter) {
            self.newest.push((self.later.0, self.sequence), line);
        }
        ControlFlow::Continue(())
    }

    /// The errors of streams, where a gap would be, and then the lines, oldest first.
    pub(super) fn finish(self) -> Vec<NodeLogLine> {
        let message = format!("lines may be missing: a node stopped its search after {MAX_DURATION:?}; narrow it down");
        let timed_out = self.is_timed_out.then(|| NodeLogLine::error("", message));
        self.errors.into_iter().chain(self.newest.finish()).chain(timed_out).collect()
    }
}
