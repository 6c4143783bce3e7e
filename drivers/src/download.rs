//! Downloads and checks that a driver makes before the start of a task.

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

/// The result of [`Driver::check_program`](crate::Driver::check_program).
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProgramCheck {
    Passed,
    /// The program is not there, for this reason. A later step, such as a template, may still provide it.
    Missing(String),
}
