//! The merged log of a job.

use bytes::Bytes;
use http::Method;
use orch_go_json::Layout;

use super::jobs::bool_text;
use super::{Client, Error, Frames};
use crate::job_logs::{JobLogLine, LogCursor};

/// Selects lines of a job's log. Empty texts select everything.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct JobLogOptions {
    pub group: String,
    pub task: String,
    /// An allocation's ID, or a prefix of it.
    pub allocation: String,
    /// `stdout` or `stderr`.
    pub kind: String,
    /// A duration such as `10m`, or a time in RFC 3339.
    pub since: String,
    /// A regular expression in Go's syntax.
    pub grep: String,
    /// Number of past lines; by default 1,000.
    pub tail: Option<u32>,
    /// Whether the stream continues with new lines.
    pub follow: bool,
}

/// A stream of lines of a job's log.
#[derive(Debug)]
pub struct JobLogLines(Frames);

impl JobLogLines {
    /// The next line, errors and heartbeats included; `None` at the end of the stream. It is cancel-safe.
    pub async fn next(&mut self) -> Result<Option<JobLogLine>, Error> {
        self.0.next_value().await
    }
}

impl Client {
    /// Streams the output of all allocations of a job and of its children, oldest first.
    pub async fn job_logs(&self, job: &str, options: &JobLogOptions) -> Result<JobLogLines, Error> {
        self.open_job_logs(Method::GET, job, options, Bytes::new()).await
    }

    /// Like [`Self::job_logs`], from where an earlier stream with these options has ended. It is safe to repeat.
    pub async fn resume_job_logs(
        &self,
        job: &str,
        options: &JobLogOptions,
        cursor: &LogCursor,
    ) -> Result<JobLogLines, Error> {
        let body = orch_go_json::to_vec(cursor, Layout::Compact).map_err(Error::Encode)?;
        self.open_job_logs(Method::PUT, job, options, body.into()).await
    }

    async fn open_job_logs(
        &self,
        method: Method,
        job: &str,
        options: &JobLogOptions,
        body: Bytes,
    ) -> Result<JobLogLines, Error> {
        let tail = options.tail.map(|tail| tail.to_string()).unwrap_or_default();
        let params = [
            ("job", job),
            ("group", options.group.as_str()),
            ("task", options.task.as_str()),
            ("alloc", options.allocation.as_str()),
            ("type", options.kind.as_str()),
            ("since", options.since.as_str()),
            ("grep", options.grep.as_str()),
            ("tail", tail.as_str()),
            ("follow", bool_text(options.follow)),
        ];
        self.frames(method, "/v1/orch/job-logs", &params, body).await.map(JobLogLines)
    }
}
