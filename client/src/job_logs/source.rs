//! One stream of one task, and how its bytes become lines.

use std::io;

use orch_api::Time;
use orch_api::job_logs::{JobLogLine, NodeLogLine};
use orch_model::Timestamp;
use orch_node_api::job_logs::LineFilter;

use crate::log_files::StreamFiles;

/// Bytes of a line that are searched and shown.
pub(super) const MAX_LINE_BYTES: usize = 16 << 10;
/// Bytes that are read at a time; more than [`MAX_LINE_BYTES`].
pub(super) const CHUNK: u64 = 64 << 10;

/// A position in a stream.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct LogPosition {
    /// Number of the file.
    pub(super) file: u64,
    pub(super) offset: u64,
}

#[derive(Debug)]
pub(super) struct LogSource {
    /// ID of the allocation.
    pub(super) alloc: String,
    pub(super) files: StreamFiles,
}

impl LogSource {
    /// The line of `bytes`, which lack the line feed, if `filter` wants it.
    pub(super) fn line(&self, bytes: &[u8], time: Option<Timestamp>, filter: &LineFilter) -> Option<JobLogLine> {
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
            ..JobLogLine::default()
        })
    }

    pub(super) fn error(&self, error: &io::Error) -> NodeLogLine {
        let StreamFiles { task, stream, .. } = &self.files;
        NodeLogLine::error(&self.alloc, format!("cannot read {stream} of task {task:?}: {error}"))
    }
}
