//! The state of tasks in the supervisor.

use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use orch_host::cgroup::TaskCgroup;
use orch_host::{PidFd, ProcessId, Warning};

use super::pump::OutputPipe;
use super::spawn::ChildReport;
use crate::spec::{LogSpec, ProcessExit, TaskContext, TaskEntry, TaskKey};

/// A task from its fork until it is forgotten.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) entry: TaskEntry,
    pub(super) phase: Phase,
    /// Its output pipes, shared with the pump.
    pub(super) outputs: Vec<Arc<OutputPipe>>,
    /// Receives the task's raw status if our child is process 1 of the task's namespace.
    pub(super) status: Option<OwnedFd>,
    /// Set if the task is not our child. Then we learn when it ends, but not how.
    pub(super) adopted: Option<PidFd>,
    /// Requests that get their reply when no process of the task is left.
    pub(super) waiting: Vec<Waiter>,
    /// Start of the kill that is in progress.
    pub(super) killed_at: Option<Instant>,
}

#[derive(Debug)]
pub(super) enum Phase {
    /// Forked, but the program is not executed yet.
    Starting(Box<Starting>),
    Running,
    /// Ended with this status. The last output is being written before the exit is reported.
    Flushing(ProcessExit),
    /// Ended, and reported.
    Ended,
    /// Not a task, but the control group that a task left behind. It is being removed.
    Leftover,
}

#[derive(Debug)]
pub(super) struct Starting {
    pub(super) report: OwnedFd,
    /// The epoll token of `report`.
    pub(super) token: u64,
    /// The connection and id of the start request.
    pub(super) connection: u64,
    pub(super) request: u64,
    pub(super) work_dir: PathBuf,
    /// The path of each sandbox step, for error messages.
    pub(super) steps: Vec<PathBuf>,
    pub(super) warnings: Vec<Warning>,
    pub(super) failure: Option<ChildReport>,
    /// The status of the child if it was reaped before its report was complete.
    pub(super) ended: Option<ProcessExit>,
}

/// A request that gets its reply when no process of the task is left.
#[derive(Debug, Clone, Copy)]
pub(super) struct Waiter {
    pub(super) connection: u64,
    pub(super) request: u64,
    /// Whether the task is forgotten then.
    pub(super) forget: bool,
}

impl Task {
    /// Whether the first process has ended. A child of ours has been reaped then.
    pub(super) fn has_ended(&self) -> bool {
        match &self.phase {
            Phase::Starting(starting) => starting.ended.is_some(),
            Phase::Running => false,
            Phase::Flushing(_) | Phase::Ended | Phase::Leftover => true,
        }
    }

    /// Whether the exit has been reported.
    pub(super) fn is_reported(&self) -> bool {
        matches!(self.phase, Phase::Ended | Phase::Leftover)
    }

    /// Whether the agent knows the task.
    pub(super) fn is_known(&self) -> bool {
        !matches!(self.phase, Phase::Starting(_) | Phase::Leftover)
    }

    /// The control group that a task of this name left behind.
    pub(super) fn leftover(key: TaskKey, cgroup: TaskCgroup) -> Self {
        let logs =
            LogSpec { dir: PathBuf::new(), task: String::new(), max_files: 1, max_file_bytes: 1, disabled: true };
        let entry = TaskEntry {
            key,
            process: ProcessId { boot_id: String::new(), pid: 0, start_time: 0 },
            started_at_ms: 0,
            exit: None,
            command: PathBuf::new(),
            logs,
            cgroup,
            context: TaskContext::default(),
        };
        Self {
            entry,
            phase: Phase::Leftover,
            outputs: Vec::new(),
            status: None,
            adopted: None,
            waiting: Vec::new(),
            killed_at: None,
        }
    }

    /// The task's status. `raw` is the wait status of our child.
    pub(super) fn status_of(&self, raw: i32) -> ProcessExit {
        let mut written = [0; size_of::<i32>()];
        let read = self.status.as_ref().map(|status| nix::unistd::read(status, &mut written));
        // If process 1 of the namespace wrote no status, it was killed, and the task with it.
        exit_status(if read == Some(Ok(written.len())) { i32::from_ne_bytes(written) } else { raw })
    }

    /// Duplicates the read ends of the output pipes for the agent.
    pub(super) fn pipes(&self) -> io::Result<Vec<OwnedFd>> {
        self.outputs.iter().map(|output| output.pipe.try_clone()).collect()
    }

    /// Sends `signal` to the task's process group. Returns false if the task has ended.
    pub(super) fn signal(&self, signal: i32) -> io::Result<bool> {
        let gone = match &self.adopted {
            Some(pidfd) => pidfd.has_exited()?,
            // A child that was not reaped keeps its pid, so this cannot hit another process.
            None => false,
        };
        if self.has_ended() || gone {
            return Ok(false);
        }
        // SAFETY: kill takes two integers. The group belongs to the task, which began with setsid.
        let group = unsafe { libc::kill(-self.entry.process.pid, signal) };
        if group == 0 {
            return Ok(true);
        }
        match io::Error::last_os_error() {
            // Before its setsid, the child has no process group.
            error if error.raw_os_error() == Some(libc::ESRCH) => {
                // SAFETY: as above, for a single process.
                Ok(unsafe { libc::kill(self.entry.process.pid, signal) } == 0)
            }
            error => Err(error),
        }
    }

    /// Sends SIGKILL to the first process only, if it has not ended.
    pub(super) fn kill_first(&self) {
        match &self.adopted {
            // This fails only if the process has ended.
            Some(pidfd) => drop(pidfd.signal(libc::SIGKILL)),
            None if !self.has_ended() => {
                // SAFETY: kill takes two integers, and a child that was not reaped keeps its pid.
                unsafe { libc::kill(self.entry.process.pid, libc::SIGKILL) };
            }
            None => {}
        }
    }
}

/// Converts a raw `wait` status.
pub(super) fn exit_status(raw: i32) -> ProcessExit {
    if libc::WIFSIGNALED(raw) {
        ProcessExit { signal: Some(libc::WTERMSIG(raw)), ..ProcessExit::default() }
    } else {
        ProcessExit { code: Some(libc::WEXITSTATUS(raw)), ..ProcessExit::default() }
    }
}

/// Milliseconds since the Unix epoch.
pub(super) fn now_ms() -> u64 {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX)
}

/// The source of an epoll event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum EventSource {
    Agent(u64),
    ChildReport(TaskKey),
    Adopted(TaskKey),
}
