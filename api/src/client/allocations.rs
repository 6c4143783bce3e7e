//! Allocations, their files and logs.

use bytes::Bytes;
use http::Method;

use super::jobs::bool_text;
use super::{Client, Error, Frames, NO_BODY, QueryMeta, QueryOptions, path};
use crate::allocation::{
    ActionResponse, AllocHoldRequest, AllocListStub, AllocPauseRequest, AllocPauseResponse, AllocRestartRequest,
    AllocSignalRequest, AllocStopResponse, Allocation,
};
use crate::fs::FileInfo;
use crate::stats::AllocResourceUsage;
use crate::why::AllocReasons;

impl Client {
    /// Lists the allocations.
    pub async fn allocations(&self, options: &QueryOptions) -> Result<(Vec<AllocListStub>, QueryMeta), Error> {
        self.get("/v1/allocations", options).await
    }

    /// An allocation; the id must be complete.
    pub async fn allocation(&self, id: &str, options: &QueryOptions) -> Result<(Allocation, QueryMeta), Error> {
        self.get(&path(["allocation", id]), options).await
    }

    /// Why an allocation is in its present state, and on its node.
    pub async fn allocation_reasons(&self, id: &str) -> Result<AllocReasons, Error> {
        let path = path(["orch", "allocation", id, "why"]);
        self.get(&path, &QueryOptions::default()).await.map(|(reasons, _)| reasons)
    }

    /// Stops an allocation so that it is replaced.
    pub async fn stop_allocation(&self, id: &str, no_shutdown_delay: bool) -> Result<AllocStopResponse, Error> {
        let params = [("no_shutdown_delay", bool_text(no_shutdown_delay))];
        self.write(Method::PUT, &path(["allocation", id, "stop"]), &params, NO_BODY).await
    }

    /// Stops an allocation so that it is replaced elsewhere, as if it had failed.
    pub async fn reschedule_allocation(&self, id: &str, no_shutdown_delay: bool) -> Result<AllocStopResponse, Error> {
        let params = [("no_shutdown_delay", bool_text(no_shutdown_delay)), ("reschedule", "true")];
        self.write(Method::PUT, &path(["allocation", id, "stop"]), &params, NO_BODY).await
    }

    /// Restarts tasks of an allocation.
    pub async fn restart_allocation(&self, id: &str, request: &AllocRestartRequest) -> Result<ActionResponse, Error> {
        self.write(Method::PUT, &path(["client", "allocation", id, "restart"]), &[], Some(request)).await
    }

    /// Overrides the schedule of a task.
    pub async fn pause_task(&self, id: &str, request: &AllocPauseRequest) -> Result<AllocPauseResponse, Error> {
        self.write(Method::PUT, &path(["client", "allocation", id, "pause"]), &[], Some(request)).await
    }

    /// Lets tasks hold off restarts and updates.
    pub async fn hold_tasks(&self, id: &str, request: &AllocHoldRequest) -> Result<ActionResponse, Error> {
        self.write(Method::PUT, &path(["client", "allocation", id, "hold"]), &[], Some(request)).await
    }

    /// Ends the hold of a task, or with an empty name the holds of all tasks.
    pub async fn release_tasks(&self, id: &str, task: &str) -> Result<ActionResponse, Error> {
        self.write(Method::DELETE, &path(["client", "allocation", id, "hold"]), &[("task", task)], None::<&()>).await
    }

    /// How the schedule of a task applies.
    pub async fn task_schedule(&self, id: &str, task: &str) -> Result<AllocPauseResponse, Error> {
        let path = path(["client", "allocation", id, "pause"]);
        self.get_with(&path, &QueryOptions::default(), &[("task", task)]).await.map(|(state, _)| state)
    }

    /// Sends a signal to tasks of an allocation.
    pub async fn signal_allocation(&self, id: &str, request: &AllocSignalRequest) -> Result<ActionResponse, Error> {
        self.write(Method::PUT, &path(["client", "allocation", id, "signal"]), &[], Some(request)).await
    }

    /// Resource usage of an allocation, or of one task if `task` is not empty.
    pub async fn allocation_stats(&self, id: &str, task: &str) -> Result<AllocResourceUsage, Error> {
        let params = if task.is_empty() { vec![] } else { vec![("task", task)] };
        let path = path(["client", "allocation", id, "stats"]);
        self.get_with(&path, &QueryOptions::default(), &params).await.map(|(usage, _)| usage)
    }

    /// Removes the directory of an allocation that has ended.
    pub async fn gc_allocation(&self, id: &str) -> Result<(), Error> {
        self.get_bytes(&path(["client", "allocation", id, "gc"]), &QueryOptions::default(), &[]).await.map(drop)
    }

    /// Lists a directory of an allocation.
    pub async fn list_files(&self, alloc: &str, file: &str) -> Result<Vec<FileInfo>, Error> {
        let path = path(["client", "fs", "ls", alloc]);
        self.get_with(&path, &QueryOptions::default(), &[("path", file)]).await.map(|(files, _)| files)
    }

    /// Metadata of a file or directory of an allocation.
    pub async fn stat_file(&self, alloc: &str, file: &str) -> Result<FileInfo, Error> {
        let path = path(["client", "fs", "stat", alloc]);
        self.get_with(&path, &QueryOptions::default(), &[("path", file)]).await.map(|(file, _)| file)
    }

    /// Contents of a file of an allocation.
    pub async fn cat_file(&self, alloc: &str, file: &str) -> Result<Bytes, Error> {
        let path = path(["client", "fs", "cat", alloc]);
        self.get_bytes(&path, &QueryOptions::default(), &[("path", file)]).await.map(|(bytes, _)| bytes)
    }

    /// At most `limit` bytes of a file from `offset` on.
    pub async fn read_file_at(&self, alloc: &str, file: &str, offset: u64, limit: u64) -> Result<Bytes, Error> {
        let path = path(["client", "fs", "readat", alloc]);
        let offset = offset.to_string();
        let limit = limit.to_string();
        let params = [("path", file), ("offset", &offset), ("limit", &limit)];
        self.get_bytes(&path, &QueryOptions::default(), &params).await.map(|(bytes, _)| bytes)
    }

    /// Streams a file from `offset` on, counted from `origin` (`start` or `end`). With `follow`, the stream continues
    /// as the file grows.
    pub async fn stream_file(
        &self,
        alloc: &str,
        file: &str,
        origin: &str,
        offset: u64,
        follow: bool,
    ) -> Result<Frames, Error> {
        let offset = offset.to_string();
        let params = [("path", file), ("origin", origin), ("offset", &offset), ("follow", bool_text(follow))];
        self.get_frames(&path(["client", "fs", "stream", alloc]), &params).await
    }

    /// Streams the logs of a task.
    pub async fn logs(&self, alloc: &str, log: &LogOptions) -> Result<Frames, Error> {
        let offset = log.offset.to_string();
        let params = [
            ("task", log.task.as_str()),
            ("type", log.kind.as_str()),
            ("origin", log.origin.as_str()),
            ("offset", &offset),
            ("follow", bool_text(log.follow)),
        ];
        self.get_frames(&path(["client", "fs", "logs", alloc]), &params).await
    }
}

/// The log to stream, and the position to start at.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct LogOptions {
    pub task: String,
    /// `stdout` or `stderr`.
    pub kind: String,
    /// The end of the log from which `offset` counts: `start` or `end`.
    pub origin: String,
    pub offset: u64,
    /// Whether the stream continues as the log grows.
    pub follow: bool,
}
