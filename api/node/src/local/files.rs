//! Reading the files and logs of allocations.

use std::pin::Pin;

use async_trait::async_trait;
use futures::Stream;
use orch_api::job_logs::NodeLogQuery;
use orch_api::{FileInfo, StreamFrame};
use orch_model::AllocId;

use super::ByteStream;
use crate::error::Error;
use crate::job_logs::{LineFilter, LogLineStream};

/// A part of [`LocalNode`](super::LocalNode).
///
/// Paths are relative to the allocation directory, with or without a leading slash. Methods with a path fail with
/// `NotFound` if it does not exist, `Invalid` if it leads out of the directory, and `Forbidden` for a task's `secrets`
/// and `private` directories.
#[async_trait]
pub trait FileAccess {
    /// Lists a directory, sorted by name.
    async fn list(&self, alloc: AllocId, path: &str) -> Result<Vec<FileInfo>, Error>;

    /// Describes a file or directory.
    async fn stat(&self, alloc: AllocId, path: &str) -> Result<FileInfo, Error>;

    /// Reads a file from `offset` to its end, or at most `limit` bytes.
    async fn read(&self, alloc: AllocId, path: &str, offset: u64, limit: Option<u64>) -> Result<ByteStream, Error>;

    /// Streams a file in frames of at most 64 KiB, each with the offset after it. With `follow`, the stream continues
    /// when the file grows.
    async fn stream(&self, alloc: AllocId, path: &str, from: Position, follow: bool) -> Result<FrameStream, Error>;

    /// Streams the log of a task across its rotated files, in frames of at most 64 KiB.
    ///
    /// With `Origin::End`, the offset counts backwards from the end of the latest file. Without `follow`, the stream
    /// ends at the current end of the log; with it, once the task has ended and everything was read.
    async fn logs(&self, alloc: AllocId, request: LogRequest) -> Result<FrameStream, Error>;

    /// Streams this node's part of the merged log of a job, kept logs included. `filter` stands for `query.grep`.
    fn job_logs(&self, query: NodeLogQuery, filter: LineFilter) -> LogLineStream;
}

/// Frames of a file or log. The HTTP API adds heartbeats.
pub type FrameStream = Pin<Box<dyn Stream<Item = Result<StreamFrame, Error>> + Send>>;

/// Reference point of an offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Origin {
    /// The start; the offset counts forwards.
    #[default]
    Start,
    /// The end; the offset counts backwards.
    End,
}

/// A position in a file or log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Position {
    /// Reference point of `offset`.
    pub origin: Origin,
    /// Offset in bytes.
    pub offset: u64,
}

/// An output stream of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogKind {
    /// Standard output.
    Stdout,
    /// Standard error.
    Stderr,
}

impl LogKind {
    /// Its name in the API and in file names.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Stdout => "stdout",
            Self::Stderr => "stderr",
        }
    }
}

/// A request for the log of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogRequest {
    /// Name of the task.
    pub task: String,
    /// The output stream.
    pub kind: LogKind,
    /// Where to start reading.
    pub from: Position,
    /// Whether to continue when the log grows.
    pub follow: bool,
}
