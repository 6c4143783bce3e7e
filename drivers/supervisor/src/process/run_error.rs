//! The error of the supervisor process.

use std::io;

/// The reason why a supervisor could not start or continue.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A system call failed.
    #[error("the supervisor cannot run: {action} failed: {source}")]
    System { action: String, source: io::Error },
    /// Threads exist already, which a fork would not copy.
    #[error("the supervisor must be started before any thread, but there are {threads}")]
    Threads { threads: usize },
    /// The error text of the process that should have become the supervisor.
    #[error("{0}")]
    Reported(String),
}

/// For `map_err`: a system call failed during `action`.
pub(super) fn doing(action: impl Into<String>) -> impl FnOnce(io::Error) -> RunError {
    let action = action.into();
    move |source| RunError::System { action, source }
}
