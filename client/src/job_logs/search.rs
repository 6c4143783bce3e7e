//! Finds the newest matching lines of several streams. Each is read backwards, only as far as its lines can matter.

use std::io;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use orch_api::job_logs::{NodeLogLine, NodeLogQuery};
use orch_model::Timestamp;
use orch_node_api::job_logs::{LineFilter, NewestLines};

use super::source::{CHUNK, LogPosition, LogSource, MAX_LINE_BYTES};
use crate::log_files::LogFile;

/// Time after which a search returns what it has found.
const MAX_DURATION: Duration = Duration::from_secs(5);

pub(super) struct Search<'a> {
    since: Timestamp,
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
    pub(super) fn new(query: &NodeLogQuery, filter: &'a LineFilter) -> Self {
        Self {
            since: query.since.0,
            filter,
            newest: NewestLines::new(query.tail),
            sequence: 0,
            later: Timestamp(i64::MAX),
            errors: Vec::new(),
            deadline: Instant::now() + MAX_DURATION,
            is_timed_out: false,
        }
    }

    /// Whether a line of this time can be part of the result.
    pub(super) fn wants(&self, time: Timestamp) -> bool {
        !self.is_timed_out && time >= self.since && self.newest.wants((time.0, self.sequence))
    }

    /// Searches a stream up to `end`, or all of it.
    pub(super) fn scan(&mut self, source: &LogSource, end: Option<LogPosition>) {
        self.later = Timestamp(i64::MAX);
        if self.wants(self.later)
            && let Err(error) = self.scan_files(source, end)
        {
            self.errors.push(source.error(&error));
        }
    }

    fn scan_files(&mut self, source: &LogSource, end: Option<LogPosition>) -> io::Result<()> {
        let numbers = source.files.sizes(0)?.into_iter().rev().map(|(number, _)| number);
        for number in numbers.filter(|number| end.is_none_or(|end| *number <= end.file)) {
            let Some(file) = source.files.open(number)? else { continue };
            let size = end.filter(|end| end.file == number).map_or(file.size, |end| end.offset.min(file.size));
            if self.scan_file(source, &file, size)?.is_break() {
                break;
            }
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
                if self.take(source, &bytes[begin..], times.at(start + begin as u64), file).is_break() {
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

    fn take(&mut self, source: &LogSource, bytes: &[u8], time: Option<Timestamp>, file: &LogFile) -> ControlFlow<()> {
        // A stream keeps its order even if the clock was set back.
        self.later = self.later.min(time.unwrap_or(file.modified));
        self.sequence -= 1;
        if !self.wants(self.later) {
            return ControlFlow::Break(());
        }
        if let Some(line) = source.line(bytes, time, self.filter) {
            self.newest.push((self.later.0, self.sequence), line);
        }
        ControlFlow::Continue(())
    }

    /// The lines, oldest first, followed by errors.
    pub(super) fn finish(self) -> Vec<NodeLogLine> {
        let message = format!("lines may be missing: a node stopped its search after {MAX_DURATION:?}; narrow it down");
        let timed_out = self.is_timed_out.then(|| NodeLogLine::error("", message));
        self.newest.finish().into_iter().chain(self.errors).chain(timed_out).collect()
    }
}
