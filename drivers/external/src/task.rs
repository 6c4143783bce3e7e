//! One started task: it is given to each new process of its plugin, until a process reports the task's exit.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use orch_driver::{Error, ExitStatus, TaskId, TaskStats};
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use tracing::warn;

use crate::connection::{Connection, DRIVER, TIMEOUT, excerpt, is_broken, next};
use crate::messages::{self as m, Empty};
use crate::output::Output;
use crate::plugin::Plugin;
use crate::records::{Records, TaskRecord};

const STATS_INTERVAL: m::Duration = m::Duration { seconds: 1, nanos: 0 };
/// Delay before a broken call is retried, if the plugin's process is still running.
const RETRY: Duration = Duration::from_secs(1);
const SIGKILL: i32 = 9;

#[derive(Debug, Clone)]
pub(crate) enum Phase {
    /// No process of the plugin has the task.
    Detached,
    Attached(Connection),
    Ended(ExitStatus),
    /// The plugin could not recover the task.
    Lost(ExitStatus),
}

impl Phase {
    pub(crate) const fn exit(&self) -> Option<&ExitStatus> {
        if let Self::Ended(exit) | Self::Lost(exit) = self { Some(exit) } else { None }
    }
}

#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) record: TaskRecord,
    pub(crate) output: Output,
    pub(crate) phase: watch::Sender<Phase>,
    /// `None` until the plugin has sent statistics.
    pub(crate) stats: watch::Sender<Option<TaskStats>>,
    is_stopping: AtomicBool,
    /// Each open call of `StopTask` holds a receiver.
    stop_calls: watch::Sender<()>,
    /// A call of `StopTask` has taken all of its timeout, or had none.
    is_overdue: AtomicBool,
}

impl Task {
    /// `connection` leads to the process that has just started the task.
    pub(crate) fn new(record: TaskRecord, output: Output, connection: Option<Connection>) -> Self {
        let phase =
            record.exit.clone().map(Phase::Ended).or(connection.map(Phase::Attached)).unwrap_or(Phase::Detached);
        Self {
            record,
            output,
            phase: watch::Sender::new(phase),
            stats: watch::Sender::default(),
            is_stopping: AtomicBool::new(false),
            stop_calls: watch::Sender::default(),
            is_overdue: AtomicBool::new(false),
        }
    }

    pub(crate) const fn id(&self) -> &TaskId {
        &self.record.handle.id
    }

    /// Returns when the task has ended.
    pub(crate) async fn follow(self: Arc<Self>, plugin: Arc<Plugin>, records: Records) {
        let end = loop {
            let phase = self.phase.borrow().clone();
            let outcome = match phase {
                Phase::Ended(_) | Phase::Lost(_) => return,
                Phase::Detached => self.attach(&plugin).await,
                Phase::Attached(connection) => tokio::select! {
                    ended = self.wait(&connection) => ended,
                    never = self.measure(&connection) => never,
                },
            };
            match outcome {
                Ok(phase) if phase.exit().is_some() => break phase,
                Ok(phase) => drop(self.phase.send_replace(phase)),
                // A broken call does not mean that the task has exited.
                Err(_) => {
                    let mut connections = plugin.connection.subscribe();
                    self.phase.send_replace(Phase::Detached);
                    let _either = tokio::time::timeout(RETRY, connections.changed()).await.is_ok();
                }
            }
        };
        if let Err(error) = records.put(&TaskRecord { exit: end.exit().cloned(), ..self.record.clone() }) {
            warn!(alloc_id = %self.id().alloc_id, task = self.id().task, %error, "cannot record the end of a task");
        }
        self.phase.send_replace(end);
    }

    async fn attach(&self, plugin: &Plugin) -> Result<Phase, Status> {
        let connection =
            plugin.connection.subscribe().wait_for(Option::is_some).await.ok().and_then(|value| value.clone());
        let connection = connection.ok_or_else(|| Status::unavailable("the plugin is not running"))?;
        let request =
            m::RecoverTask { id: self.id().to_string(), handle: self.record.plugin_handle.clone().unwrap_or_default() };
        match connection.ask::<Empty>(DRIVER, "RecoverTask", request).await {
            Ok(_) => Ok(Phase::Attached(connection)),
            Err(status) if is_broken(&status) => Err(status),
            Err(status) => Ok(Phase::Lost(unknown(&status))),
        }
    }

    async fn wait(&self, connection: &Connection) -> Result<Phase, Status> {
        let request = m::WatchTask { id: self.id().to_string(), interval: None };
        let m::Ended { exit, error } = match connection.call(DRIVER, "WaitTask", request).await {
            Err(status) if !is_broken(&status) => return Ok(Phase::Lost(unknown(&status))),
            answer => answer?,
        };
        // The plugin for Podman reports a success as soon as a container begins to stop. Only `StopTask` waits for its end.
        self.stop_calls.closed().await;
        let m::Exit { code, signal, oom_killed } = exit.unwrap_or_default();
        // Container engines report only the exit code.
        let is_killed = (code == 128 + SIGKILL && (oom_killed || self.is_stopping.load(Ordering::Relaxed)))
            || (code == 0 && self.is_overdue.load(Ordering::Relaxed));
        let signal = (signal > 0).then_some(signal).or(is_killed.then_some(SIGKILL));
        let code = signal.map(|signal| 128 + signal).or((code != 0 || error.is_empty()).then_some(code));
        Ok(Phase::Ended(ExitStatus { code, signal, oom_killed, is_node_oom: false, message: excerpt(&error) }))
    }

    /// Plugins report the current CPU usage, which this sums up to CPU time. Never returns.
    async fn measure<T>(&self, connection: &Connection) -> T {
        let request = m::WatchTask { id: self.id().to_string(), interval: Some(STATS_INTERVAL) };
        if let Ok(mut all) = connection.watch(DRIVER, "TaskStats", request).await {
            let mut last = Instant::now();
            while let Ok(Some(m::StatsResponse { stats })) = next(&mut all).await {
                let elapsed = std::mem::replace(&mut last, Instant::now()).elapsed();
                self.stats.send_modify(|known| add(known.get_or_insert_default(), stats.unwrap_or_default(), elapsed));
            }
        }
        self.stats.send_modify(|known| *known = Some(known.unwrap_or_default()));
        std::future::pending().await
    }

    /// The process that has the task; `None` once the task has ended. Waits while the plugin restarts.
    pub(crate) async fn connection(&self) -> Result<Option<Connection>, Error> {
        let mut phases = self.phase.subscribe();
        let settled = tokio::time::timeout(TIMEOUT, phases.wait_for(|phase| !matches!(phase, Phase::Detached))).await;
        let absent =
            || Error::Failed { message: format!("the plugin of task {} is not running", self.id()), source: None };
        Ok(if let Phase::Attached(connection) = &*settled.ok().and_then(Result::ok).ok_or_else(absent)? {
            Some(connection.clone())
        } else {
            None
        })
    }

    pub(crate) async fn ended(&self) -> ExitStatus {
        let mut phases = self.phase.subscribe();
        let ended = phases.wait_for(|phase| phase.exit().is_some()).await;
        ended.ok().and_then(|phase| phase.exit().cloned()).unwrap_or_default()
    }

    /// Asks the plugin to stop the task, again after a restart of the plugin, and returns when the task has ended.
    pub(crate) async fn stop(&self, signal: &str, timeout: Duration) -> Result<(), Error> {
        self.is_stopping.store(true, Ordering::Relaxed);
        let deadline = Instant::now() + timeout.min(Duration::from_secs(1 << 30));
        let requests = async {
            let mut failure = String::new();
            while Instant::now() < deadline + TIMEOUT {
                let Some(connection) = self.connection().await? else { return Ok(()) };
                // Plugins truncate the timeout to whole seconds.
                let left = deadline.saturating_duration_since(Instant::now());
                let seconds = i64::try_from(left.as_millis().div_ceil(1000)).unwrap_or(i64::MAX);
                let signal = if left.is_zero() && !timeout.is_zero() { "SIGKILL" } else { signal };
                let request = m::StopTask {
                    id: self.id().to_string(),
                    timeout: Some(m::Duration { seconds, nanos: 0 }),
                    signal: signal.into(),
                };
                let open_call = self.stop_calls.subscribe();
                match tokio::time::timeout(left + TIMEOUT, connection.call::<Empty>(DRIVER, "StopTask", request)).await
                {
                    Ok(Err(status)) => failure = format!(": {}", excerpt(status.message())),
                    Err(_) => {
                        warn!(alloc_id = %self.id().alloc_id, task = self.id().task, "driver plugin does not answer StopTask")
                    }
                    Ok(Ok(_)) => {
                        self.is_overdue.fetch_or(Instant::now() >= deadline, Ordering::Relaxed);
                    }
                }
                drop(open_call);
                tokio::time::sleep(RETRY).await;
            }
            Err(Error::Failed {
                message: format!("the plugin has not stopped task {}{failure}", self.id()),
                source: None,
            })
        };
        tokio::select! {
            _ = self.ended() => Ok(()),
            result = requests => result,
        }
    }
}

fn unknown(status: &Status) -> ExitStatus {
    ExitStatus {
        message: format!("the plugin has lost the task: {}", excerpt(status.message())),
        ..ExitStatus::default()
    }
}

fn add(total: &mut TaskStats, m::Stats { usage, processes }: m::Stats, elapsed: Duration) {
    let usage = usage.unwrap_or_default();
    let cpu = usage.cpu.unwrap_or_default();
    let memory = usage.memory.unwrap_or_default();
    let nanos = |percent: f64| {
        Duration::try_from_secs_f64(elapsed.as_secs_f64() * percent / 100.0)
            .ok()
            .and_then(|time| u64::try_from(time.as_nanos()).ok())
    };
    for (sum, percent) in [
        (&mut total.cpu_nanos, cpu.percent),
        (&mut total.cpu_user_nanos, cpu.user),
        (&mut total.cpu_system_nanos, cpu.system),
    ] {
        *sum = sum.saturating_add(nanos(percent).unwrap_or(0));
    }
    (total.throttled_periods, total.throttled_nanos) = (cpu.throttled_periods, cpu.throttled_nanos);
    (total.memory_rss, total.memory_cache, total.memory_swap) = (memory.rss, memory.cache, memory.swap);
    (total.memory_usage, total.memory_max_usage) = (memory.usage.max(memory.rss), memory.max_usage);
    total.processes = processes.len().max(1).try_into().unwrap_or(1);
}
