//! Finding allocations, controlling their tasks, and collecting their directories.

use std::sync::Arc;

use async_trait::async_trait;
use orch_api::allocation::AllocHoldRequest;
use orch_api::service::CheckResult;
use orch_model::allocation::{ScheduleOverride, SchedulePause};
use orch_model::{AllocId, Allocation};

use super::ByteStream;
use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait AllocControl {
    /// Whether the allocation has a directory on this node.
    fn has_alloc(&self, alloc: AllocId) -> bool;

    /// An allocation that has a directory on this node.
    fn alloc(&self, id: AllocId) -> Option<Arc<Allocation>>;

    /// The latest results of the allocation's health checks. Empty once it has ended.
    async fn checks(&self, alloc: AllocId) -> Result<Vec<CheckResult>, Error>;

    /// Restarts tasks.
    async fn restart(&self, alloc: AllocId, which: RestartTarget) -> Result<(), Error>;

    /// Sends a signal such as `SIGHUP` to a task, or to all running ones.
    async fn signal(&self, alloc: AllocId, task: Option<&str>, signal: &str) -> Result<(), Error>;

    /// Overrides the schedule of a task, if `wanted` says how. Returns whether the task is paused.
    ///
    /// Errors: `NotFound` for an unknown task, `Invalid` if it has no schedule, `Conflict` if it has ended.
    async fn schedule(
        &self,
        alloc: AllocId,
        task: &str,
        wanted: Option<ScheduleOverride>,
    ) -> Result<SchedulePause, Error>;

    /// Lets a task, or all running ones, hold off restarts and updates. Without a request, ends their holds.
    ///
    /// Errors: `Invalid` for a bad request, `NotFound` for an unknown task, `Conflict` if it is not running.
    async fn hold(&self, alloc: AllocId, task: Option<&str>, request: Option<&AllocHoldRequest>) -> Result<(), Error>;

    /// Archives the data that a replacement on another node takes over: `alloc/data`, and `local` of each task, as a
    /// tar archive with paths relative to the allocation directory.
    ///
    /// Errors: `Conflict` while the allocation is running. If archiving fails later, the stream ends with an error.
    async fn snapshot(&self, alloc: AllocId) -> Result<ByteStream, Error>;

    /// Removes the directory of a terminal allocation. `Conflict` if it is still running.
    async fn gc_alloc(&self, alloc: AllocId) -> Result<(), Error>;

    /// Removes the directories of all terminal allocations.
    async fn gc(&self) -> Result<(), Error>;
}

/// Which tasks to restart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestartTarget {
    /// The task of this name.
    Task(String),
    /// All running tasks.
    Running,
    /// All tasks, including those that have ended.
    All,
}
