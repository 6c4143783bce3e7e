//! One stream of one task, and how its bytes become lines.

use std::io;

use orch_api::Time;
use orch_api::job_logs::{JobLogLine, LogPosition, NodeLogLine, NodeLogQuery, stream_key};
use orch_model::Timestamp;
use orch_node_api::job_logs::LineFilter;

use crate::log_files::StreamFiles;

/// Bytes of a line that are searched and shown.
pub(super) const MAX_LINE_BYTES: usize = 16 << 10;
/// Bytes that are read at a time; more than [`MAX_LINE_BYTES`].
pub(super) const CHUNK: u64 = 64 << 10;

#[derive(Debug)]
pub(super) struct LogSource {
    /// ID of the allocation.
    pub(super) alloc: String,
    pub(super) files: StreamFiles,
    /// The position of the first byte in the archive, which may lack the beginning of its oldest file.
    pub(super) first_kept: LogPosition,
}

impl LogSource {
    pub(super) fn key(&self) -> String {
        stream_key(&self.alloc, &self.files.task, &self.files.stream.to_string())
    }

    /// Where the reader has left this stream.
    pub(super) fn resumed_at(&self, query: &NodeLogQuery) -> Option<LogPosition> {
        query.cursor.as_ref()?.positions.get(&self.key()).copied()
    }

    /// The position that a byte of a file had when it was written.
    pub(super) const fn position(&self, file: u64, offset: u64) -> LogPosition {
        let dropped = if file == self.first_kept.file { self.first_kept.offset } else { 0 };
        LogPosition { file, offset: offset + dropped }
    }

    /// The line of `bytes`, which begin at `start` and lack the line feed, if `filter` wants it.
    pub(super) fn line(
        &self,
        bytes: &[u8],
        start: LogPosition,
        time: Option<Timestamp>,
        filter: &LineFilter,
    ) -> Option<JobLogLine> {
        let truncated = bytes.len() > MAX_LINE_BYTES;
        let shown = if truncated {
            let starts_character = |end: &usize| bytes[*end] & 0xc0 != 0x80;
            &bytes[..(MAX_LINE_BYTES - 3..=MAX_LINE_BYTES).rfind(starts_character).unwrap_or(MAX_LINE_BYTES)]
        } else {
            bytes.strip_suffix(b"\r").unwrap_or(bytes)
        };
        let text = String::from_utf8_lossy(shown);
        filter(&text).then(|| JobLogLine {
            time: Time(time.unwrap_or_default()),
            allocation: self.alloc.clone(),
            task: self.files.task.clone(),
            stream: self.files.stream.to_string(),
            text: text.into_owned(),
            truncated,
            // Not the line's end, which is unknown while a line that is too long is still being written.
            next: Some(LogPosition { offset: start.offset + 1, ..start }),
            ..JobLogLine::default()
        })
    }

    /// The report of output that was deleted before the reader got it.
    pub(super) fn gap(&self) -> NodeLogLine {
        let StreamFiles { task, stream, .. } = &self.files;
        NodeLogLine::error(&self.alloc, format!("some {stream} of task {task:?} was deleted before it was read"))
    }

    pub(super) fn error(&self, error: &io::Error) -> NodeLogLine {
        let StreamFiles { task, stream, .. } = &self.files;
        NodeLogLine::error(&self.alloc, format!("cannot read {stream} of task {task:?}: {error}"))
    }
}
