//! Downloads that a driver makes before the start of a task.

use std::fmt::Debug;

/// Where [`Driver::prefetch`](crate::Driver::prefetch) looks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchFrom {
    /// On this node only.
    Cache,
    /// On this node, or else wherever the task names.
    Network,
}

/// Keeps a download on the node until it is dropped.
pub type DownloadGuard = Box<dyn Debug + Send + Sync>;
