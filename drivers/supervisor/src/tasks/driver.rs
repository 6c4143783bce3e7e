use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_driver::{
    Capabilities, Driver, Error, ExecSession, ExecSpec, ExitStatus, Fingerprint, Health, TaskHandle, TaskId, TaskSpec,
    TaskStats, start_step,
};
use orch_host::cgroup::TaskCgroup;
use orch_model::driver::Permission;
use tokio::task::spawn_blocking;

use super::{DriverTasks, ShutdownRequest};
use crate::client::Handle;
use crate::sandbox::Privileges;
use crate::spec::SpawnSpec;

/// The driver-specific part of a supervised driver: its features, and the process that runs a task.
///
/// A driver implements it for its node configuration; [`SupervisedDriver`] adds the rest of [`Driver`].
pub trait TaskPlanner: fmt::Debug + Send + Sync + 'static {
    /// The driver's name in job files. The keys of its tasks begin with it, so it must never change.
    const NAME: &'static str;

    /// The message that asks a task to shut down before it gets its stop signal.
    const SHUTDOWN: Option<ShutdownRequest> = None;

    /// The features that the driver supports.
    fn capabilities(&self) -> Capabilities;

    /// What the node's configuration permits to tasks beyond their isolation.
    fn permissions(&self) -> BTreeSet<Permission> {
        BTreeSet::new()
    }

    /// Whether the driver works on this host. May block for up to a second.
    fn fingerprint(&self) -> Fingerprint;

    /// Checks a task's `config`. Must not block.
    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error>;

    /// Decides which process runs `spec`. May block on the disk.
    fn plan(&self, spec: TaskSpec) -> Result<PlannedTask, Error>;

    /// The system call filter for commands that `exec` runs in a sandboxed task with these privileges; empty for none.
    ///
    /// It must refuse every call that the task's own filter refuses. Otherwise the command could bypass that filter.
    fn exec_filter(&self, privileges: Privileges) -> Vec<u64> {
        let _unused = privileges;
        Vec::new()
    }
}

/// The process that runs a task.
#[derive(Debug)]
pub struct PlannedTask {
    /// Its `key` is [`DriverTasks::key`] of the task.
    pub spawn: SpawnSpec,
    /// Requested features that this host cannot provide, one sentence each. They end up in the task's events.
    pub warnings: Vec<String>,
}

/// A driver whose tasks are children of the node's supervisor.
#[derive(Debug)]
pub struct SupervisedDriver<P> {
    planner: Arc<P>,
    tasks: DriverTasks,
}

impl<P: TaskPlanner> SupervisedDriver<P> {
    /// Creates the driver over the node's supervisor.
    ///
    /// The program in [`Options::exe`](crate::Options::exe) has to run [`enter::main`](crate::enter::main) when its
    /// first argument is [`enter::MODE`](crate::enter::MODE).
    pub fn new(planner: P, supervisor: Handle) -> Self {
        Self { planner: Arc::new(planner), tasks: DriverTasks::new(P::NAME, supervisor) }
    }
}

#[async_trait]
impl<P: TaskPlanner> Driver for SupervisedDriver<P> {
    fn name(&self) -> &'static str {
        P::NAME
    }

    fn capabilities(&self) -> Capabilities {
        self.planner.capabilities()
    }

    fn permissions(&self) -> BTreeSet<Permission> {
        self.planner.permissions()
    }

    async fn fingerprint(&self) -> Fingerprint {
        let planner = Arc::clone(&self.planner);
        spawn_blocking(move || planner.fingerprint()).await.unwrap_or_else(|error| Fingerprint {
            health: Health::Unhealthy,
            description: format!("fingerprinting failed: {error}"),
            ..Fingerprint::default()
        })
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        self.planner.validate(config)
    }

    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        let id = spec.id.clone();
        let planner = Arc::clone(&self.planner);
        let planned = start_step(move || planner.plan(spec)).await;
        let PlannedTask { spawn, warnings } =
            planned.unwrap_or_else(|error| Err(Error::failed("preparing the task failed", error)))?;
        let mut handle = self.tasks.start(id, spawn).await?;
        handle.warnings.extend(warnings);
        Ok(handle)
    }

    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        self.tasks.recover(handle).await
    }

    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        self.tasks.wait(task).await
    }

    async fn stop(&self, task: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        let timeout = match P::SHUTDOWN {
            Some(request) => self.tasks.request_shutdown(task, request, timeout).await,
            None => timeout,
        };
        self.tasks.stop(task, signal, timeout).await
    }

    async fn signal(&self, task: &TaskId, signal: &str) -> Result<(), Error> {
        if !self.capabilities().signals {
            return Err(Error::Unsupported { driver: P::NAME, operation: "signals" });
        }
        self.tasks.signal(task, signal).await
    }

    async fn exec(&self, task: &TaskId, spec: ExecSpec) -> Result<ExecSession, Error> {
        if !self.capabilities().exec {
            return Err(Error::Unsupported { driver: P::NAME, operation: "commands inside tasks" });
        }
        self.tasks.exec(task, spec, |privileges| self.planner.exec_filter(privileges)).await
    }

    async fn confine(&self, task: &TaskId, cores: &[u16]) -> Result<(), Error> {
        self.tasks.confine(task, cores).await
    }

    async fn cgroup(&self, task: &TaskId) -> Result<TaskCgroup, Error> {
        self.tasks.cgroup(task).await
    }

    async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error> {
        self.tasks.stats(task).await
    }

    async fn destroy(&self, task: &TaskId) -> Result<(), Error> {
        self.tasks.destroy(task).await
    }

    async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        self.tasks.list().await
    }

    async fn sweep(&self) -> Result<Vec<String>, Error> {
        self.tasks.sweep().await
    }
}
