//! Commands that users run inside a task.

use std::fmt;

use async_trait::async_trait;
pub use orch_model::units::TerminalSize;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::error::Error;

/// A command to run inside a task: as the task's user, with its files and limits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecSpec {
    /// The program and its arguments. Never empty.
    pub command: Vec<String>,
    /// The initial size of its terminal; `None` runs it with pipes.
    pub terminal: Option<TerminalSize>,
    /// The task's environment.
    pub env: Vec<(String, String)>,
}

/// A running command inside a task. Dropping the session kills the command.
pub struct ExecSession {
    /// The command's input. Shut it down or drop it to end the input.
    pub stdin: Box<dyn AsyncWrite + Send + Unpin>,
    /// The command's output. A terminal has only this stream.
    pub stdout: Box<dyn AsyncRead + Send + Unpin>,
    /// The command's error output; ends immediately for a terminal.
    pub stderr: Box<dyn AsyncRead + Send + Unpin>,
    pub control: Box<dyn ExecControl>,
}

impl fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecSession").finish_non_exhaustive()
    }
}

/// The terminal and exit code of a command. Dropping it kills the command.
#[async_trait]
pub trait ExecControl: Send {
    /// Resizes the terminal; does nothing without one.
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error>;

    /// Waits for the command and returns its exit code, 128 plus the signal's number if a signal ended it. Cancel-safe.
    async fn wait(&mut self) -> Result<i32, Error>;
}
