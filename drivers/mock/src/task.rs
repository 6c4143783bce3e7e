use std::time::Duration;

use orch_driver::{ExitStatus, TaskHandle, TaskId};
use orch_model::Timestamp;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::config::{CommandConfig, Config, ExitConfig};
use crate::signal::KILL;

/// A running or ended task. It has no background work: comparing times tells whether it has ended.
#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) started_at: Timestamp,
    pub(crate) signal_error: Option<String>,
    /// The behaviour of commands in the task.
    pub(crate) command: Option<Box<CommandConfig>>,
    exit: ExitConfig,
    kill_after: Duration,
    end: Mutex<Option<TaskEnd>>,
    /// Notified when the end moves to an earlier time.
    moved: Notify,
}

/// The time and cause of a task's end, as far as they are known.
#[derive(Debug, Clone, Copy)]
struct TaskEnd {
    at: Instant,
    by: EndCause,
}

#[derive(Debug, Clone, Copy)]
enum EndCause {
    /// The task ended by itself.
    Itself,
    Signal(i32),
}

impl Task {
    /// Starts a task now.
    pub(crate) fn new(started_at: Timestamp, config: Config) -> Self {
        let Config { start: _, run_for, exit, kill_after, signal_error, stdout: _, stderr: _, command } = config;
        let end = run_for.and_then(|run_for| Instant::now().checked_add(run_for));
        let end = end.map(|at| TaskEnd { at, by: EndCause::Itself });
        Self { started_at, signal_error, command, exit, kill_after, end: Mutex::new(end), moved: Notify::new() }
    }

    pub(crate) fn handle(&self, id: &TaskId, driver: &str) -> TaskHandle {
        TaskHandle {
            id: id.clone(),
            driver: driver.to_owned(),
            started_at: self.started_at,
            state: Vec::new(),
            warnings: Vec::new(),
        }
    }

    /// Waits until the task has ended.
    pub(crate) async fn ended(&self) -> ExitStatus {
        loop {
            let moved = self.moved.notified();
            tokio::pin!(moved);
            // Registered before the end is read, so that no notification is missed.
            moved.as_mut().enable();
            let end = *self.lock();
            match end {
                Some(TaskEnd { at, by }) if at <= Instant::now() => return self.status(by),
                Some(TaskEnd { at, .. }) => {
                    tokio::select! {
                        () = tokio::time::sleep_until(at) => {}
                        () = moved => {}
                    }
                }
                None => moved.await,
            }
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.lock().is_some_and(|end| end.at <= Instant::now())
    }

    /// Ends the task with `signal` after its `kill_after`, or with SIGKILL after `timeout` if that is earlier.
    pub(crate) fn stop(&self, signal: i32, timeout: Duration) {
        if signal == KILL || timeout < self.kill_after {
            self.end_in(if signal == KILL { Duration::ZERO } else { timeout }, KILL);
        } else {
            self.end_in(self.kill_after, signal);
        }
    }

    /// Ends the task now.
    pub(crate) fn kill(&self) {
        self.end_in(Duration::ZERO, KILL);
    }

    /// Sets a new end unless the present one is earlier.
    fn end_in(&self, after: Duration, signal: i32) {
        let Some(at) = Instant::now().checked_add(after) else { return };
        let mut end = self.lock();
        if end.is_none_or(|known| at < known.at) {
            *end = Some(TaskEnd { at, by: EndCause::Signal(signal) });
            drop(end);
            self.moved.notify_waiters();
        }
    }

    fn status(&self, by: EndCause) -> ExitStatus {
        let exit = &self.exit;
        match by {
            EndCause::Itself => ExitStatus {
                code: Some(exit.code),
                signal: exit.signal,
                message: exit.message.clone(),
                ..ExitStatus::default()
            },
            EndCause::Signal(signal) => {
                ExitStatus { code: Some(128 + signal), signal: Some(signal), ..ExitStatus::default() }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<TaskEnd>> {
        self.end.lock()
    }
}
