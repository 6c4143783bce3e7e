//! Commands that users run inside a task.
//!
//! The agent starts its own program in the hidden mode [`MODE`] and sends it a request over a socket. That process
//! joins the task's namespaces, forks the command into the task's control groups, and stays as its parent: it reports
//! the exit code, and kills the command when the agent hangs up. `process` is this process; `session` and `terminal`
//! are the agent's side.

mod process;
mod session;
mod terminal;

use std::path::PathBuf;

use orch_driver::TerminalSize;
use orch_host::ProcessId;
use orch_host::cgroup::TaskCgroup;
use orch_host::limits::OriginalLimits;
use serde::{Deserialize, Serialize};

use crate::spec::TaskContext;

pub use process::main;
pub(crate) use session::{HelperProgram, open};

/// The first argument of a process that has to run [`main`].
pub const MODE: &str = "__enter";
/// The further argument for a command in a sandbox.
const SANDBOXED: &str = "--sandboxed";

/// The command to run, and the task to run it in.
///
/// Without a terminal, the ends of three pipes are sent along. With a terminal, the reply brings its master.
#[derive(Debug, Serialize, Deserialize)]
struct ExecRequest {
    /// The task's first process.
    process: ProcessId,
    cgroup: TaskCgroup,
    context: TaskContext,
    filter: Vec<u64>,
    command: Vec<String>,
    env: Vec<(String, String)>,
    terminal: Option<TerminalSize>,
    limits: OriginalLimits,
}

#[derive(Debug, Serialize, Deserialize)]
enum ExecReply {
    /// The command is running.
    Started,
    /// The command could not be started.
    Refused { action: String, path: Option<PathBuf>, errno: i32 },
    /// The command has ended, with this exit code or 128 plus the signal's number.
    Ended(i32),
}
