//! The common part of drivers over the supervisor: everything in `orch_driver::Driver` except starting a task.

mod driver;
mod key;
mod limits;
mod programs;
mod shutdown;

use std::io;
use std::time::Duration;

use orch_driver::{ConfigReader, Error, ExecSession, ExecSpec, ExitStatus, TaskHandle, TaskId, TaskStats};
use orch_failure::ErrorChain;
use orch_host::cgroup::TaskCgroup;
use orch_host::signals;
use orch_host::users::IdRanges;
use orch_model::{Nanos, Timestamp};
use tracing::warn;

pub use driver::{PlannedTask, SupervisedDriver, TaskPlanner};
pub use limits::{limits_of, quota_of};
pub use programs::HostPrograms;
pub use shutdown::ShutdownRequest;

use crate::client::Handle;
use crate::error::StartError;
use crate::sandbox::Privileges;
use crate::spec::{ProcessExit, SpawnSpec, Started, TaskEntry, TaskKey, TaskUsage};

/// The signal of `stop` if none is given.
const DEFAULT_SIGNAL: &str = "SIGINT";
const EXIT_UNKNOWN: &str = "exit status is not known: the supervisor was lost while the task ran";

/// Reads `oom_score_adj` from a task's `config`.
pub fn oom_score_of(reader: &mut ConfigReader<'_>) -> Option<i32> {
    let score = reader.small_integer("oom_score_adj")?;
    if !orch_host::oom::RANGE.contains(&score) {
        reader.refuse("oom_score_adj", format_args!("must be between -1000 and 1000, not {score}"));
    }
    Some(score)
}

/// A set of user or group ids in a driver's configuration.
pub fn id_ranges_of(reader: &mut ConfigReader<'_>, key: &str) -> IdRanges {
    let text = reader.text(key).unwrap_or_default();
    text.parse().unwrap_or_else(|error| {
        reader.refuse(key, format_args!("is not valid: {error}"));
        IdRanges::default()
    })
}

/// The tasks of one driver. Cheap to clone.
///
/// The methods correspond to those of `orch_driver::Driver` and have the same contracts.
#[derive(Debug, Clone)]
pub struct DriverTasks {
    driver: &'static str,
    supervisor: Handle,
}

impl DriverTasks {
    /// The tasks of `driver`. Their keys begin with its name.
    pub fn new(driver: &'static str, supervisor: Handle) -> Self {
        Self { driver, supervisor }
    }

    /// The supervisor's key for a run of a task.
    pub fn key(driver: &str, id: &TaskId) -> TaskKey {
        key::task_key(driver, id)
    }

    /// Starts the process of task `id`. Its key must be [`Self::key`].
    pub async fn start(&self, id: TaskId, planned: SpawnSpec) -> Result<TaskHandle, Error> {
        let Started { process: _, warnings, entry } = self.spawn(planned).await.map_err(|error| not_started(&error))?;
        let warnings: Vec<String> = warnings.iter().map(ToString::to_string).collect();
        for warning in &warnings {
            warn!(alloc_id = %id.alloc_id, task = id.task, warning, "task started without a limit that the host refused");
        }
        handle_of(self.driver, id, &entry, warnings)
    }

    /// Repeats the start if the supervisor was lost: the outcome is unknown then, and a second start with the same key
    /// kills a task that runs.
    async fn spawn(&self, spec: SpawnSpec) -> Result<Started, StartError> {
        match self.supervisor.start(spec.clone()).await {
            Err(StartError::Lost) => self.supervisor.start(spec).await,
            result => result,
        }
    }

    /// Finds a task again, and adopts it if the supervisor was replaced.
    pub async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        let unknown = || Error::UnknownTask(handle.id.clone());
        let key = self.key_of(&handle.id);
        if self.supervisor.find(&key).await.map_err(|error| failed("looking for a task", error))?.is_some() {
            return Ok(());
        }
        // Agent and supervisor have both died. A running task is adopted, the remains of an ended one are removed.
        let entry: TaskEntry = serde_json::from_slice(&handle.state)
            .map_err(|error| Error::failed(format!("the stored state of task {} is invalid", handle.id), error))?;
        if entry.key != key {
            return Err(unknown());
        }
        if self.supervisor.adopt(entry).await.map_err(|error| failed("adopting a task", error))? {
            return Ok(());
        }
        self.supervisor.forget(&key).await.map_err(|error| failed("removing the remains of a task", error))?;
        Err(unknown())
    }

    /// Waits for the end of the task.
    pub async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        let status = self.supervisor.wait(&self.key_of(task)).await;
        let status = exit_status(status.map_err(|error| about(task, "waiting for", error))?);
        if status.oom_killed && self.cgroup(task).await.is_ok_and(|cgroup| cgroup.has_stayed_below_memory_limit()) {
            return Ok(status.of_node_oom());
        }
        Ok(status)
    }

    /// Signals the task and kills what is left of it after `timeout`.
    pub async fn stop(&self, task: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        let signal = signal_number(signal.unwrap_or(DEFAULT_SIGNAL))?;
        let key = self.key_of(task);
        match self.supervisor.signal(&key, signal).await {
            Ok(()) | Err(crate::Error::NotRunning(_)) => {}
            Err(error) => return Err(about(task, "signalling", error)),
        }
        if let Ok(Err(error)) = tokio::time::timeout(timeout, self.supervisor.wait(&key)).await {
            return Err(about(task, "waiting for", error));
        }
        // Even if the task ended in time, because it may have left daemons.
        self.supervisor.kill(&key).await.map_err(|error| about(task, "killing", error))?;
        self.supervisor.wait(&key).await.map(drop).map_err(|error| about(task, "waiting for", error))
    }

    /// Sends `request`, and waits for the task's end for nine tenths of `timeout`. Returns the time that is left for
    /// [`Self::stop`], in which a signal lets the task save its data.
    async fn request_shutdown(&self, task: &TaskId, request: ShutdownRequest, timeout: Duration) -> Duration {
        let key = self.key_of(task);
        // `stop` reports the errors of the supervisor.
        let Ok(Some(entry @ TaskEntry { exit: None, .. })) = self.supervisor.find(&key).await else { return timeout };
        let began = tokio::time::Instant::now();
        let ended = tokio::time::timeout(timeout - timeout / 10, async {
            let _connection = request.send(&entry).await?;
            self.supervisor.wait(&key).await.map_err(io::Error::other)
        });
        if let Ok(Err(error)) = ended.await
            && error.kind() != io::ErrorKind::NotFound
        {
            warn!(alloc_id = %task.alloc_id, task = task.task, %error, "cannot request a graceful shutdown, sending a signal");
        }
        timeout.saturating_sub(began.elapsed())
    }

    /// Sends a signal by name.
    pub async fn signal(&self, task: &TaskId, signal: &str) -> Result<(), Error> {
        let signal = signal_number(signal)?;
        let sent = self.supervisor.signal(&self.key_of(task), signal).await;
        sent.map_err(|error| about(task, "signalling", error))
    }

    /// Runs a command inside of a task. `filter` makes its system call filter from the privileges of a task that has a
    /// sandbox.
    pub async fn exec(
        &self,
        task: &TaskId,
        mut spec: ExecSpec,
        filter: impl FnOnce(Privileges) -> Vec<u64> + Send,
    ) -> Result<ExecSession, Error> {
        let found =
            self.supervisor.find(&self.key_of(task)).await.map_err(|error| failed("looking for a task", error))?;
        let entry = found.ok_or_else(|| Error::UnknownTask(task.clone()))?;
        let refused = |message: String| Err(Error::Failed { message, source: None });
        if entry.exit.is_some() {
            return refused(format!("task {task} has ended: no command can be run in it"));
        }
        if spec.command.is_empty() {
            return refused("there is no command to run".to_owned());
        }
        if !spec.env.iter().any(|(name, _)| name == "HOME") {
            spec.env.push(("HOME".to_owned(), orch_host::users::home(entry.context.user.as_ref())));
        }
        let filter = entry.context.confinement.map(|(_, privileges)| filter(privileges)).unwrap_or_default();
        self.supervisor.enter(&entry, spec, filter).await
    }

    /// Restricts the task to these CPUs.
    pub async fn confine(&self, task: &TaskId, cores: &[u16]) -> Result<(), Error> {
        let Some(cpus) = limits::cpuset(cores) else { return Ok(()) };
        let confined = self.supervisor.confine(&self.key_of(task), cpus).await;
        confined.map_err(|error| about(task, "confining", error))
    }

    /// The control group of the task.
    pub async fn cgroup(&self, task: &TaskId) -> Result<TaskCgroup, Error> {
        let found = self.supervisor.find(&self.key_of(task)).await.map_err(|error| about(task, "finding", error))?;
        found.map(|entry| entry.cgroup).ok_or_else(|| Error::UnknownTask(task.clone()))
    }

    /// The present resource usage of the task.
    pub async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error> {
        let stats = self.supervisor.stats(&self.key_of(task)).await.map_err(|error| about(task, "measuring", error))?;
        Ok(task_stats(&stats))
    }

    /// Forgets the task, and kills it first if it is running.
    pub async fn destroy(&self, task: &TaskId) -> Result<(), Error> {
        let forgotten = self.supervisor.forget(&self.key_of(task)).await;
        if forgotten.map_err(|error| about(task, "forgetting", error))? {
            Ok(())
        } else {
            Err(Error::UnknownTask(task.clone()))
        }
    }

    /// All tasks of the driver.
    pub async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        let entries = self.supervisor.list().await.map_err(|error| failed("listing the tasks", error))?;
        let ours = entries.iter().filter_map(|entry| Some((key::id_of(self.driver, entry)?, entry)));
        ours.map(|(id, entry)| handle_of(self.driver, id, entry, Vec::new())).collect()
    }

    /// Removes control groups that belong to no task of any driver. Returns a description of each.
    pub async fn sweep(&self) -> Result<Vec<String>, Error> {
        let groups = self.supervisor.sweep().await.map_err(|error| failed("sweeping control groups", error))?;
        Ok(groups.into_iter().map(|name| format!("control group {name}")).collect())
    }

    fn key_of(&self, task: &TaskId) -> TaskKey {
        key::task_key(self.driver, task)
    }
}

fn handle_of(driver: &str, id: TaskId, entry: &TaskEntry, warnings: Vec<String>) -> Result<TaskHandle, Error> {
    let state = serde_json::to_vec(entry)
        .map_err(|error| Error::failed(format!("the state of task {id} cannot be stored"), error))?;
    let started_at = Timestamp::NONE.plus(Nanos::from(Duration::from_millis(entry.started_at_ms)));
    Ok(TaskHandle { id, driver: driver.to_owned(), started_at, state, warnings })
}

fn not_started(error: &StartError) -> Error {
    Error::StartFailed { message: ErrorChain(error).to_string(), recoverable: error.is_recoverable() }
}

fn about(task: &TaskId, doing: &str, error: crate::Error) -> Error {
    match error {
        crate::Error::UnknownTask(_) => Error::UnknownTask(task.clone()),
        error => failed(&format!("{doing} task {task}"), error),
    }
}

fn failed(doing: &str, error: crate::Error) -> Error {
    Error::failed(format!("{doing} failed"), error)
}

fn signal_number(name: &str) -> Result<i32, Error> {
    signals::number(name).ok_or_else(|| Error::Failed {
        message: format!("there is no signal {name:?}: write a name such as SIGTERM"),
        source: None,
    })
}

fn exit_status(status: ProcessExit) -> ExitStatus {
    let ProcessExit { code, signal, oom_killed, unknown } = status;
    let message = match (unknown, oom_killed) {
        (true, _) => EXIT_UNKNOWN,
        (false, true) => ExitStatus::OOM_KILLED,
        (false, false) => "",
    };
    let code = code.or(signal.map(|signal| 128 + signal));
    ExitStatus { code, signal, oom_killed, is_node_oom: false, message: message.to_owned() }
}

fn task_stats(stats: &TaskUsage) -> TaskStats {
    let TaskUsage { usage, log_bytes_dropped } = stats;
    let memory_usage = usage.memory.unwrap_or(0);
    TaskStats {
        cpu_nanos: usage.cpu_ns.unwrap_or(0),
        cpu_user_nanos: usage.cpu_user_ns.unwrap_or(0),
        cpu_system_nanos: usage.cpu_system_ns.unwrap_or(0),
        throttled_periods: usage.throttled_periods.unwrap_or(0),
        throttled_nanos: usage.throttled_ns.unwrap_or(0),
        memory_rss: usage.memory_anonymous.unwrap_or(memory_usage),
        memory_cache: usage.memory_cache.unwrap_or(0),
        memory_mapped_file: usage.memory_mapped.unwrap_or(0),
        memory_swap: usage.memory_swap.unwrap_or(0),
        memory_usage,
        memory_max_usage: usage.memory_peak.unwrap_or(memory_usage),
        memory_kernel_usage: usage.memory_kernel.unwrap_or(0),
        memory_kernel_max_usage: usage.memory_kernel_peak.unwrap_or(0),
        io_read_bytes: usage.io_read_bytes.unwrap_or(0),
        io_write_bytes: usage.io_write_bytes.unwrap_or(0),
        // These tasks use the host's network.
        network_received_bytes: 0,
        network_sent_bytes: 0,
        oom_kills: usage.oom_kills,
        log_bytes_dropped: *log_bytes_dropped,
        requests: None,
        processes: u32::try_from(usage.processes.unwrap_or(0)).unwrap_or(u32::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signal_becomes_the_exit_code_of_a_shell() {
        let killed = ProcessExit { signal: Some(9), ..ProcessExit::default() };
        let status = exit_status(killed);
        assert_eq!((status.code, status.signal, status.message.as_str()), (Some(137), Some(9), ""));
        let greedy = ProcessExit { signal: Some(9), oom_killed: true, ..ProcessExit::default() };
        assert_eq!(exit_status(greedy).message, "OOM Killed");
    }

    #[test]
    fn a_lost_exit_status_has_no_code() {
        let status = exit_status(ProcessExit::UNKNOWN);
        assert_eq!((status.code, status.signal), (None, None));
        assert_eq!(status.message, EXIT_UNKNOWN);
        assert!(!status.success());
    }
}
