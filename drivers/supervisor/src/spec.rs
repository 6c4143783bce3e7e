use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

use orch_host::cgroup::{CgroupStats, Limits, TaskCgroup};
use orch_host::users::UserIds;
use orch_host::{ProcessId, Warning};
use serde::{Deserialize, Serialize};

use crate::sandbox::{Namespaces, Privileges, Sandbox};
use crate::scratch::ScratchDir;

/// Identifies one run of a task permanently: callers put allocation, task and run number into it.
///
/// It is also the name of the run's control group.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskKey(String);

impl TaskKey {
    /// Makes a key of `text`: replaces characters outside of `A-Z a-z 0-9 . _ -` with `_` and keeps at most 200 bytes.
    pub fn new(text: &str) -> Self {
        let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        let clean: String = text.chars().map(|c| if allowed(c) { c } else { '_' }).take(200).collect();
        // Keys are directory names, which "." and ".." cannot be.
        Self(if clean.starts_with('.') || clean.is_empty() { format!("_{clean}") } else { clean })
    }

    /// The key as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for TaskKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The process to start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpawnSpec {
    pub key: TaskKey,
    /// A path, relative to `work_dir` unless it is absolute, or a name that is searched in the `PATH` of `env`.
    pub command: PathBuf,
    /// The arguments after the program's name.
    pub args: Vec<String>,
    /// The whole environment. Nothing is inherited.
    pub env: Vec<(String, String)>,
    /// The working directory inside the task. It must exist.
    pub work_dir: PathBuf,
    /// The user to run as; `None` keeps the supervisor's.
    pub user: Option<UserIds>,
    /// The control group. Without one, the processes of the task are found by session, descent and a mark in their
    /// environment.
    pub cgroup: Option<CgroupSpec>,
    pub logs: LogSpec,
    /// The value for `oom_score_adj`, clamped to the valid range; `None` keeps the supervisor's.
    pub oom_score_adj: Option<i32>,
    /// The network; `None` is the host's.
    pub network: Option<NetworkSpec>,
    /// The isolation from the host; `None` runs the task among the host's files and processes.
    pub sandbox: Option<Box<Sandbox>>,
}

/// A network separate from the host's network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkSpec {
    /// The file of the network namespace.
    pub namespace: PathBuf,
    /// The hostname that the task sees.
    pub hostname: Option<String>,
    /// Take the place of the files with their names in `/etc`, for tasks that see the host's files.
    pub etc_files: Vec<PathBuf>,
}

impl NetworkSpec {
    /// The network of a task with a sandbox, which has files of its own.
    pub fn of_sandbox(network: &orch_driver::TaskNetwork) -> Self {
        let orch_driver::TaskNetwork { namespace, hostname, address: _, gateway: _, full_name: _, task_names: _ } =
            network.clone();
        Self { namespace, hostname, etc_files: Vec::new() }
    }

    /// The network of a task that sees the host's files, if it has its own. Blocks on the disk.
    pub fn of_task(spec: &orch_driver::TaskSpec) -> Result<Option<Self>, orch_driver::Error> {
        let Some(network) = &spec.network else { return Ok(None) };
        let resolv_conf = spec.dns.as_ref().map(|dns| orch_driver::resolver::write(dns, &spec.dirs)).transpose()?;
        let etc_files = resolv_conf.into_iter().chain(orch_driver::resolver::write_hosts(spec)?).collect();
        Ok(Some(Self { etc_files, ..Self::of_sandbox(network) }))
    }
}

/// The control group of a task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CgroupSpec {
    /// A new control group with these limits. It is removed when the task is forgotten.
    Own(Limits),
    /// Existing directories of an administrator, which the task joins. They get no limits and are never removed.
    ///
    /// Other processes may run in them, so the task is killed as if it had no group.
    Existing(Vec<PathBuf>),
}

/// Destination and rotation of a task's output.
///
/// A log file is created when its first byte arrives.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogSpec {
    /// The directory of the files `<task>.<stdout|stderr>.<N>`. It must exist.
    pub dir: PathBuf,
    pub task: String,
    /// Files kept per stream.
    pub max_files: u32,
    /// Size in bytes at which the next file is begun.
    pub max_file_bytes: u64,
    /// Redirects both streams to `/dev/null`.
    pub disabled: bool,
}

impl LogSpec {
    /// The logs of `task` as a driver is given them.
    pub fn of_task(task: String, logs: orch_driver::LogSpec) -> Self {
        let orch_driver::LogSpec { dir, max_files, max_file_bytes, disabled } = logs;
        Self { dir, task, max_files, max_file_bytes, disabled }
    }
}

/// The result of a successful start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Started {
    pub process: ProcessId,
    /// Limits that the host refused. The task runs without them.
    pub warnings: Vec<Warning>,
    /// The task as `Handle::adopt` takes it. Store it: if agent and supervisor die together, it is all that leads back
    /// to the task.
    pub entry: TaskEntry,
}

/// How a process ended, as the kernel reports it.
///
/// [`orch_driver::ExitStatus`] is derived from it and shown to users. There, a signal has an exit code too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessExit {
    pub code: Option<i32>,
    pub signal: Option<i32>,
    /// Whether the kernel killed a process of the task for lack of memory.
    pub oom_killed: bool,
    /// Whether the status was lost with the supervisor. Code and signal are `None` then.
    pub unknown: bool,
}

impl ProcessExit {
    /// The status of a task that ended without its supervisor.
    pub const UNKNOWN: Self = Self { code: None, signal: None, oom_killed: false, unknown: true };

    /// Whether the exit code is known to be 0.
    pub fn success(&self) -> bool {
        self.code == Some(0)
    }
}

/// The supervisor's record of a task. The agent stores a copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskEntry {
    pub key: TaskKey,
    pub process: ProcessId,
    /// Start time in milliseconds since the Unix epoch.
    pub started_at_ms: u64,
    /// Set when the task has ended.
    pub exit: Option<ProcessExit>,
    pub command: PathBuf,
    pub logs: LogSpec,
    /// The task's control group, which may have no directory.
    pub cgroup: TaskCgroup,
    /// The user and sandbox of the task, for commands that join it.
    // Agents store entries as JSON, in which this field is called `place`.
    #[serde(default, rename = "place")]
    pub context: TaskContext,
}

/// The user, directory and sandbox in which a task was started.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskContext {
    pub user: Option<UserIds>,
    pub work_dir: PathBuf,
    /// The namespaces and privileges of a sandboxed task.
    pub confinement: Option<(Namespaces, Privileges)>,
}

impl TaskContext {
    pub(crate) fn of(spec: &SpawnSpec) -> Self {
        let confinement = spec.sandbox.as_ref().map(|sandbox| (sandbox.namespaces, sandbox.privileges));
        Self { user: spec.user.clone(), work_dir: spec.work_dir.clone(), confinement }
    }
}

/// The resource usage of a task.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskUsage {
    /// The usage of its control group. Without a group, the usage of its running processes.
    pub usage: CgroupStats,
    /// Bytes of output that are not in the log, because the disk was full or did not respond. Counted since this
    /// supervisor has the task.
    pub log_bytes_dropped: u64,
}

/// What happens to supervisor and tasks when the agent ends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Lifetime {
    /// Tasks continue. The supervisor ends after a minute without agent and tasks.
    Outlives,
    /// Everything ends `grace` after the agent has disconnected: tasks are killed, their control groups are removed, and
    /// `remove_dir` is [cleaned up](ScratchDir::clean_up).
    StopsWithAgent { grace: Duration, remove_dir: Option<ScratchDir> },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_always_a_valid_directory_name() {
        for (text, key) in [("a/b c", "a_b_c"), ("..", "_.."), ("", "_"), ("0123-web.1", "0123-web.1"), ("ä", "_")] {
            assert_eq!(TaskKey::new(text).as_str(), key);
        }
        assert_eq!(TaskKey::new(&"x".repeat(500)).as_str().len(), 200);
    }
}
