use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use async_trait::async_trait;
use orch_driver::{
    Capabilities, Driver, Error, ExecSession, ExecSpec, ExitStatus, Fingerprint, FsIsolation, TaskHandle, TaskId,
    TaskMount, TaskSpec, TaskStats,
};
use parking_lot::{Mutex, MutexGuard};
use tokio_util::task::AbortOnDropHandle;

use crate::config::Config;
use crate::output::LogWriter;
use crate::signal;
use crate::task::Task;

const NAME: &str = orch_model::driver::MOCK.name;

/// The driver `mock_driver`.
///
/// Clones share their tasks, as successive agents share the processes of a host. A new value has none, so
/// [`recover`](Driver::recover) reports tasks of another value as gone.
#[derive(Debug, Clone, Default)]
pub struct MockDriver {
    tasks: Arc<Mutex<BTreeMap<TaskId, TaskSlot>>>,
    fs_isolation: FsIsolation,
    last_command: Arc<Mutex<Vec<String>>>,
}

/// The entry of a task in the driver's table.
#[derive(Debug)]
enum TaskSlot {
    Starting,
    Started {
        task: Arc<Task>,
        /// The volumes of its specification, for tests.
        mounts: Vec<TaskMount>,
        /// Background tasks that write repeated output.
        writers: Vec<AbortOnDropHandle<()>>,
    },
}

impl MockDriver {
    /// A driver without tasks.
    pub fn new() -> Self {
        Self::default()
    }

    /// A driver that claims this kind of file isolation. Unless that is `None`, it supports mounts.
    pub fn isolated(fs_isolation: FsIsolation) -> Self {
        Self { fs_isolation, ..Self::default() }
    }

    /// The volumes that a task was started with; empty for an unknown task.
    pub fn mounts(&self, id: &TaskId) -> Vec<TaskMount> {
        match self.lock().get(id) {
            Some(TaskSlot::Started { mounts, .. }) => mounts.clone(),
            Some(TaskSlot::Starting) | None => Vec::new(),
        }
    }

    /// The command line of the last [`exec`](Driver::exec) in any task, for tests.
    pub fn last_command(&self) -> Vec<String> {
        self.last_command.lock().clone()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<TaskId, TaskSlot>> {
        self.tasks.lock()
    }

    fn task(&self, id: &TaskId) -> Result<Arc<Task>, Error> {
        match self.lock().get(id) {
            Some(TaskSlot::Started { task, .. }) => Ok(Arc::clone(task)),
            Some(TaskSlot::Starting) | None => Err(Error::UnknownTask(id.clone())),
        }
    }

    /// Reserves the entry of `id` until the start is complete. Dropping the reservation removes the entry.
    fn reserve(&self, id: &TaskId) -> Result<Reservation<'_>, Error> {
        let mut tasks = self.lock();
        if tasks.contains_key(id) {
            return Err(Error::permanent(format_args!("task {id} was started already")));
        }
        tasks.insert(id.clone(), TaskSlot::Starting);
        Ok(Reservation { driver: self, id: id.clone() })
    }

    /// Waits until the task has ended and all its output is written.
    async fn finish(&self, id: &TaskId, task: &Task) {
        task.ended().await;
        let writers = match self.lock().get_mut(id) {
            Some(TaskSlot::Started { writers, .. }) => std::mem::take(writers),
            Some(TaskSlot::Starting) | None => Vec::new(),
        };
        for writer in writers {
            // The writer ends with the task. If it panicked, stopping continues.
            let _panicked = writer.await;
        }
    }
}

/// The reserved entry of a task that is being started.
struct Reservation<'d> {
    driver: &'d MockDriver,
    id: TaskId,
}

impl Reservation<'_> {
    fn fill(self, task: Arc<Task>, mounts: Vec<TaskMount>, writers: Vec<AbortOnDropHandle<()>>) {
        self.driver.lock().insert(self.id.clone(), TaskSlot::Started { task, mounts, writers });
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut tasks = self.driver.lock();
        if matches!(tasks.get(&self.id), Some(TaskSlot::Starting)) {
            tasks.remove(&self.id);
        }
    }
}

#[async_trait]
impl Driver for MockDriver {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        let mounts = match self.fs_isolation {
            FsIsolation::None => false,
            FsIsolation::Chroot | FsIsolation::Image => true,
        };
        Capabilities { signals: true, exec: true, mounts, devices: true, fs_isolation: self.fs_isolation, logs: true }
    }

    async fn fingerprint(&self) -> Fingerprint {
        Fingerprint::healthy(NAME, "Healthy")
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        Config::read(config).map(drop)
    }

    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        let config = Config::read(&spec.config)?;
        let reserved = self.reserve(&spec.id)?;
        tokio::time::sleep(config.start.block_for).await;
        if let Some(message) = &config.start.error {
            let message = message.clone();
            return Err(Error::StartFailed { message, recoverable: config.start.recoverable });
        }
        let streams = [("stdout", &config.stdout), ("stderr", &config.stderr)];
        let writers: Vec<LogWriter> = streams
            .into_iter()
            .filter_map(|(stream, output)| LogWriter::new(&spec.logs, &spec.id.task, stream, output))
            .collect();
        for writer in &writers {
            writer.write().await?;
        }
        let task = Arc::new(Task::new(SystemTime::now().into(), config));
        let handle = task.handle(&spec.id, NAME);
        let writers = writers.into_iter().filter_map(|writer| writer.repeat(Arc::clone(&task))).collect();
        reserved.fill(task, spec.mounts, writers);
        Ok(handle)
    }

    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        self.task(&handle.id).map(drop)
    }

    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        Ok(self.task(task)?.ended().await)
    }

    async fn stop(&self, id: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        let task = self.task(id)?;
        let signal = signal.map_or(Ok(signal::INTERRUPT), signal::number)?;
        task.stop(signal, timeout);
        self.finish(id, &task).await;
        Ok(())
    }

    async fn signal(&self, id: &TaskId, signal: &str) -> Result<(), Error> {
        let task = self.task(id)?;
        let signal = signal::number(signal)?;
        if let Some(message) = &task.signal_error {
            return Err(Error::Failed { message: message.clone(), source: None });
        }
        if signal == signal::KILL {
            task.kill();
        }
        Ok(())
    }

    async fn exec(&self, id: &TaskId, spec: ExecSpec) -> Result<ExecSession, Error> {
        let task = self.task(id)?;
        if task.has_ended() {
            return Err(Error::UnknownTask(id.clone()));
        }
        self.last_command.lock().clone_from(&spec.command);
        Ok(task.command.as_deref().cloned().unwrap_or_default().start(task, &spec))
    }

    async fn stats(&self, id: &TaskId) -> Result<TaskStats, Error> {
        let running = !self.task(id)?.has_ended();
        Ok(TaskStats { processes: u32::from(running), ..TaskStats::default() })
    }

    async fn destroy(&self, id: &TaskId) -> Result<(), Error> {
        let task = self.task(id)?;
        task.kill();
        self.finish(id, &task).await;
        self.lock().remove(id);
        Ok(())
    }

    async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        let tasks = self.lock();
        let started = tasks.iter().filter_map(|(id, slot)| match slot {
            TaskSlot::Starting => None,
            TaskSlot::Started { task, .. } => Some(task.handle(id, NAME)),
        });
        Ok(started.collect())
    }
}
