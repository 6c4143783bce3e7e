//! Commands inside tasks, and connections to their ports.

use std::fmt;

use async_trait::async_trait;
use orch_model::AllocId;
use tokio::io::{AsyncRead, AsyncWrite};

use super::TerminalSize;
use crate::error::Error;

/// A part of [`LocalNode`](super::LocalNode).
#[async_trait]
pub trait InteractiveAccess {
    /// Runs a command inside a running task.
    ///
    /// Errors: `NotFound` for an unknown task, `Conflict` if it is not running, `NotImplemented` if its driver has no
    /// support, `Invalid` if the command cannot be started, `Forbidden` if the node has disabled this.
    async fn exec(&self, alloc: AllocId, request: ExecRequest) -> Result<ExecSession, Error>;

    /// Connects to a port of an allocation.
    ///
    /// Errors: `NotFound` for an unknown port or task, `Conflict` if no task is running, `Unavailable` if the port does
    /// not respond.
    async fn connect_port(&self, alloc: AllocId, request: PortRequest) -> Result<Connection, Error>;
}

/// A request to run a command inside a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExecRequest {
    /// Name of the task.
    pub task: String,
    /// The program and its arguments.
    pub command: Vec<String>,
    /// Whether to interpolate `${variable}` in `command` from the task's environment.
    pub fill: bool,
    /// Initial size of the command's terminal; `None` for no terminal.
    pub terminal: Option<TerminalSize>,
}

/// A command running inside a task. Dropping it kills the command.
pub struct ExecSession {
    /// Standard input. Shutting it down or dropping it signals its end to the command.
    pub stdin: Box<dyn AsyncWrite + Send + Unpin>,
    /// Standard output; with a terminal, all output.
    pub stdout: Box<dyn AsyncRead + Send + Unpin>,
    /// Standard error; with a terminal, empty.
    pub stderr: Box<dyn AsyncRead + Send + Unpin>,
    /// Control of the terminal, and the exit code.
    pub control: Box<dyn ExecControl>,
}

impl fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ExecSession").finish_non_exhaustive()
    }
}

/// Controls a command that runs inside a task. Dropping it kills the command.
#[async_trait]
pub trait ExecControl: Send {
    /// Resizes the terminal. Has no effect without one.
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error>;

    /// Waits for the command's exit and returns its exit code, which is 128 plus the signal if it was killed.
    /// Cancel-safe.
    async fn wait(&mut self) -> Result<i32, Error>;
}

/// A request to connect to a port of an allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PortRequest {
    /// The port's label, or its number on the host or inside the task. Other ports of the host are rejected.
    pub port: String,
    /// A task that must be running; `None` accepts any.
    pub task: Option<String>,
}

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A connection to a port of an allocation.
pub type Connection = Box<dyn Duplex>;
