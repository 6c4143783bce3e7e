//! The merged log of a job, and the messages with which servers gather it from nodes.

use std::collections::BTreeMap;

use orch_go_json::GoJson;

use crate::json::Time;

/// Maximum number of past lines that a request can ask for.
pub const MAX_TAIL: u32 = 100_000;

/// A line of a job's log. One with `Error` reports missing output instead; one without any field is a heartbeat.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct JobLogLine {
    /// When its first byte was written, by the node's clock; `null` if that was not recorded.
    pub time: Time,
    /// ID of the allocation; empty for an error that is not about one allocation.
    pub allocation: String,
    /// Name of the task.
    pub task: String,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// The line without its end. Invalid UTF-8 is replaced by U+FFFD.
    pub text: String,
    /// Whether the line was longer than 16 KiB, and its rest is left out.
    #[json(omit_empty)]
    pub truncated: bool,
    /// Whether the line has no end yet. The next line of its stream is the same line, as it is then.
    #[json(omit_empty)]
    pub unfinished: bool,
    /// Where the stream goes on after this line.
    #[json(omit_empty)]
    pub next: Option<LogPosition>,
    /// Why output is missing.
    #[json(omit_empty)]
    pub error: String,
    /// With an error: the name of the node, if the cause is that it does not answer.
    #[json(omit_empty)]
    pub silent_node: String,
    /// The name of a silent node that answers again. Its missing lines have been sent.
    #[json(omit_empty)]
    pub returned_node: String,
}

impl JobLogLine {
    /// The key of its stream in [`LogCursor::positions`].
    pub fn stream_key(&self) -> String {
        stream_key(&self.allocation, &self.task, &self.stream)
    }

    /// Whether the line is a heartbeat. The first heartbeat follows the past lines.
    pub fn is_heartbeat(&self) -> bool {
        self.allocation.is_empty() && self.error.is_empty() && self.returned_node.is_empty()
    }
}

/// The key of a stream in [`LogCursor::positions`].
pub fn stream_key(allocation: &str, task: &str, stream: &str) -> String {
    format!("{allocation}/{task}/{stream}")
}

/// A place in the files of one stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, GoJson)]
pub struct LogPosition {
    /// Number of the file.
    pub file: u64,
    /// Bytes from the start of the file.
    pub offset: u64,
}

/// How far a reader of a log has come.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct LogCursor {
    /// The `Next` of the last line of each stream, by `ALLOCATION/TASK/STREAM`.
    pub positions: BTreeMap<String, LogPosition>,
    /// The other streams are read from this time on; `null` for all their lines.
    pub since: Time,
}

impl LogCursor {
    /// Moves past a line.
    pub fn advance(&mut self, line: &JobLogLine) {
        if let Some(next) = line.next {
            self.positions.insert(line.stream_key(), next);
        }
    }
}

/// A line on its way from a node to a server.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeLogLine {
    /// Nanoseconds since 1970 to sort by. Lines without a time have an estimate.
    pub order: i64,
    /// The line, error or heartbeat.
    pub line: JobLogLine,
}

impl NodeLogLine {
    /// A report of missing output.
    pub fn error(allocation: &str, error: String) -> Self {
        Self { order: 0, line: JobLogLine { allocation: allocation.to_owned(), error, ..JobLogLine::default() } }
    }
}

/// A server's request for the part of a job's log that one node has. Empty texts select everything.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct NodeLogQuery {
    /// Namespace of the job.
    pub namespace: String,
    /// ID of the job. Its children are included.
    pub job: String,
    /// Jobs that were created before this index are earlier jobs with the same ID, or their children.
    pub job_created_from: u64,
    /// Children that were purged, each with the index of its purge.
    pub purged_children: BTreeMap<String, u64>,
    /// Only allocations that were created after this index.
    pub placed_after: u64,
    /// Only allocations that were created up to this index.
    pub placed_until: Option<u64>,
    /// Name of a group.
    pub group: String,
    /// Name of a task.
    pub task: String,
    /// Prefix of an allocation's ID.
    pub allocation: String,
    /// `stdout` or `stderr`.
    pub stream: String,
    /// Time of the oldest line.
    pub since: Time,
    /// A regular expression that lines must match.
    pub grep: String,
    /// Number of past lines.
    pub tail: u32,
    /// Whether new lines follow the past ones.
    pub follow: bool,
    /// Where an earlier request has ended.
    pub cursor: Option<LogCursor>,
}

impl NodeLogQuery {
    /// Whether the query is about output of `alloc`.
    pub fn includes(&self, alloc: &LoggedAllocation) -> bool {
        let job = &alloc.job;
        let is_purged = |id: &str| self.purged_children.get(id).is_some_and(|purge| job.create_index < *purge);
        job.namespace == self.namespace
            && job.lineage().any(|id| id == self.job)
            && job.create_index >= self.job_created_from
            && !job.lineage().any(is_purged)
            && alloc.create_index > self.placed_after
            && self.placed_until.is_none_or(|until| alloc.create_index <= until)
            && (self.group.is_empty() || self.group == alloc.group)
            && (self.task.is_empty() || alloc.tasks.contains(&self.task))
            && alloc.id.starts_with(&self.allocation)
    }
}

/// The job that a log belongs to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, GoJson)]
pub struct LoggedJob {
    /// Its namespace.
    pub namespace: String,
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// ID of the job that launched or dispatched it, if any.
    pub parent: String,
    /// Tells it from other jobs that had or will have its ID.
    pub create_index: u64,
}

impl LoggedJob {
    /// The ID of the job and the IDs of its ancestors. A job that is periodic and parameterized has grandchildren.
    pub fn lineage(&self) -> impl Iterator<Item = &str> {
        let grandparent = self.parent.rsplit_once("/dispatch-").map_or("", |(id, _)| id);
        [self.id.as_str(), self.parent.as_str(), grandparent].into_iter().filter(|id| !id.is_empty())
    }
}

/// The allocation that a log belongs to. Nodes store it with the logs that they keep.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct LoggedAllocation {
    /// Its ID.
    #[json(rename = "ID")]
    pub id: String,
    /// Its job.
    pub job: LoggedJob,
    /// Name of its group.
    pub group: String,
    /// Names of its tasks.
    pub tasks: Vec<String>,
    /// Index at which it was placed.
    pub create_index: u64,
}

impl From<&orch_model::Allocation> for LoggedAllocation {
    fn from(alloc: &orch_model::Allocation) -> Self {
        let job = &alloc.job;
        let group = alloc.task_group();
        Self {
            id: alloc.id.to_string(),
            job: LoggedJob {
                namespace: job.namespace.to_string(),
                id: job.id.to_string(),
                parent: job.parent_id.clone(),
                create_index: job.create_index.0,
            },
            group: group.map(|group| group.name.clone()).unwrap_or_default(),
            tasks: group.iter().flat_map(|group| &group.tasks).map(|task| task.name.clone()).collect(),
            create_index: alloc.create_index.0,
        }
    }
}

/// A node's jobs with kept logs; in the answer of a server, those of them that were purged.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct PurgeCheck {
    /// The jobs.
    pub jobs: Vec<LoggedJob>,
    /// In the answer: index of the newest purge. Earlier answers hold until it changes.
    pub last_purge: u64,
}
