//! [`Driver`] over a plugin.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_driver::{
    Capabilities, Driver, Error, ExecSession, ExecSpec, ExitStatus, Fingerprint, TaskHandle, TaskId, TaskSpec,
    TaskStats,
};
use orch_host::signals;
use orch_model::driver::{Description, Permission};
use orch_model::{Nanos, Timestamp};
use orch_supervisor::Handle;
use parking_lot::Mutex;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use crate::connection::{Connection, DRIVER, TIMEOUT, excerpt, is_broken};
use crate::messages::{self as m, Empty};
use crate::output::Output;
use crate::plugin::Plugin;
use crate::process::{NodeFacts, PluginProgram};
use crate::records::{Records, TaskRecord};
use crate::task::{Phase, Task};
use crate::{exec, request, schema};

/// Timeout for the first fingerprint, and for the first statistics of a task.
const FINGERPRINT_WAIT: Duration = Duration::from_millis(900);
const STATS_WAIT: Duration = Duration::from_secs(5);

/// A plugin's mark, in the details of an error, for a start that may succeed later.
const RECOVERABLE: &[u8] = b"RecoverableError\x12\x02\x08\x01";

type FollowedTask = (Arc<Task>, AbortOnDropHandle<()>);

/// A driver whose tasks a plugin runs.
#[derive(Debug)]
pub struct ExternalDriver {
    name: &'static str,
    plugin: Arc<Plugin>,
    records: Records,
    tasks: Mutex<BTreeMap<TaskId, FollowedTask>>,
    _keeper: AbortOnDropHandle<()>,
}

impl ExternalDriver {
    /// Starts the plugin unless it is running, configures it, and gives it the tasks of earlier agents. The error is
    /// the end of a sentence.
    pub async fn load(program: PluginProgram, node: NodeFacts, supervisor: Handle) -> Result<Self, String> {
        let records = Records::below(&program.dir);
        let known = records.all();
        if known.is_empty() {
            program.forget_ended(&supervisor).await;
        }
        let (plugin, entry) = Plugin::load(program, node, supervisor).await?;
        let name = plugin.description.name.clone().leak();
        let plugin = Arc::new(plugin);
        let kept = Arc::clone(&plugin);
        let keeper = AbortOnDropHandle::new(tokio::spawn(async move { kept.keep(entry).await }));
        let driver = Self { name, plugin, records, tasks: Mutex::default(), _keeper: keeper };
        for record in known {
            match record.plugin_handle {
                Some(_) => driver.add(Task::new(record, Output::default(), None)),
                // The agent has died in the middle of the task's start.
                None => driver.remove(&record.handle.id, &Output::default()).await,
            }
        }
        Ok(driver)
    }

    fn add(&self, task: Task) {
        let task = Arc::new(task);
        let following = tokio::spawn(Arc::clone(&task).follow(Arc::clone(&self.plugin), self.records.clone()));
        self.tasks.lock().insert(task.id().clone(), (task, AbortOnDropHandle::new(following)));
    }

    fn task(&self, id: &TaskId) -> Result<Arc<Task>, Error> {
        self.tasks.lock().get(id).map(|(task, _)| Arc::clone(task)).ok_or_else(|| Error::UnknownTask(id.clone()))
    }

    async fn running(&self, id: &TaskId) -> Result<Connection, Error> {
        self.task(id)?
            .connection()
            .await?
            .ok_or_else(|| Error::Failed { message: format!("task {id} has ended"), source: None })
    }

    async fn connection(&self) -> Option<Connection> {
        timeout(TIMEOUT, self.plugin.connection.subscribe().wait_for(Option::is_some)).await.ok()?.ok()?.clone()
    }

    /// Has the plugin remove a task. Its record stays.
    async fn release(&self, id: &TaskId) {
        if let Some(connection) = self.connection().await {
            let request = m::DestroyTask { id: id.to_string(), force: true };
            let _may_not_know_it = connection.ask::<Empty>(DRIVER, "DestroyTask", request).await;
        }
    }

    /// Plugins give all runs of a task one name, because Nomad destroys a run before it starts the next.
    async fn release_earlier_runs(&self, next: &TaskId) {
        let is_earlier = |(id, (task, _)): &(&TaskId, &FollowedTask)| {
            (id.alloc_id, &id.task) == (next.alloc_id, &next.task) && task.phase.borrow().exit().is_some()
        };
        let earlier: Vec<_> = self.tasks.lock().iter().filter(is_earlier).map(|(id, _)| id.clone()).collect();
        for id in earlier {
            self.release(&id).await;
        }
    }

    /// Removes all traces of a task that has ended, or has not started.
    async fn remove(&self, id: &TaskId, output: &Output) {
        self.release(id).await;
        output.close(&self.plugin.supervisor, id).await;
        self.records.remove(id);
        self.tasks.lock().remove(id);
        self.plugin.listeners.lock().remove(&id.to_string());
    }

    /// Returns the connection to the plugin process that has started the task.
    async fn start_recorded(&self, record: &mut TaskRecord, task: m::Task) -> Result<Connection, Error> {
        let failed = |message, recoverable| Error::StartFailed { message, recoverable };
        let put = |record: &TaskRecord| {
            self.records.put(record).map_err(|error| failed(format!("cannot record the task: {error}"), true))
        };
        let connection =
            self.connection().await.ok_or_else(|| failed("the driver's plugin is not running".into(), true))?;
        put(record)?;
        let started: m::Started =
            connection.call(DRIVER, "StartTask", m::StartTask { task: Some(task) }).await.map_err(|status| {
                let is_marked = status.details().windows(RECOVERABLE.len()).any(|part| part == RECOVERABLE);
                failed(excerpt(status.message()), is_marked || is_broken(&status))
            })?;
        if started.result != 0 {
            return Err(failed(excerpt(&started.error), started.result == 1));
        }
        record.handle.started_at =
            Timestamp::NONE.plus(Nanos::from(std::time::UNIX_EPOCH.elapsed().unwrap_or_default()));
        (record.plugin_handle, record.address) = (Some(started.handle), started.address.unwrap_or_default().ip);
        put(record).map(|()| connection)
    }
}

#[async_trait]
impl Driver for ExternalDriver {
    fn name(&self) -> &'static str {
        self.name
    }

    fn capabilities(&self) -> Capabilities {
        self.plugin.description.driver_capabilities()
    }

    /// A plugin that replaces a built-in driver has its own configuration, and decides by itself.
    fn permissions(&self) -> BTreeSet<Permission> {
        if Description::of(self.name).is_some() { Permission::all().collect() } else { BTreeSet::new() }
    }

    async fn fingerprint(&self) -> Fingerprint {
        let mut all = self.plugin.fingerprint.subscribe();
        let first =
            timeout(FINGERPRINT_WAIT, all.wait_for(Option::is_some)).await.ok().and_then(|value| value.ok()?.clone());
        first.unwrap_or_else(|| Fingerprint::undetected("its plugin has not answered yet"))
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        schema::encode(&self.plugin.description.task_schema, config)
            .map(drop)
            .map_err(|message| Error::InvalidConfig { message })
    }

    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        let task = request::task(&self.plugin, &spec)?;
        let id = &spec.id;
        if self.task(id).is_ok() {
            return Err(Error::permanent(format!("task {id} has been started already")));
        }
        self.release_earlier_runs(id).await;
        let (output, [stdout_path, stderr_path]) = Output::open(&self.plugin.supervisor, &spec).await?;
        self.plugin.listeners.lock().insert(id.to_string(), spec.progress.clone());
        let handle = TaskHandle {
            id: id.clone(),
            driver: self.name.into(),
            started_at: Timestamp::NONE,
            state: Vec::new(),
            warnings: Vec::new(),
        };
        let mut record = TaskRecord { handle, plugin_handle: None, address: String::new(), exit: None };
        match self.start_recorded(&mut record, m::Task { stdout_path, stderr_path, ..task }).await {
            Ok(connection) => {
                let handle = record.handle.clone();
                self.add(Task::new(record, output, Some(connection)));
                Ok(handle)
            }
            Err(error) => {
                self.remove(id, &output).await;
                Err(error)
            }
        }
    }

    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        let task = self.task(&handle.id)?;
        task.connection().await?;
        if !matches!(*task.phase.borrow(), Phase::Lost(_)) {
            return Ok(());
        }
        self.remove(&handle.id, &task.output).await;
        Err(Error::UnknownTask(handle.id.clone()))
    }

    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        Ok(self.task(task)?.ended().await)
    }

    async fn stop(&self, task: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        // Without a signal, the plugin chooses.
        self.task(task)?.stop(&signal.map(signal_name).transpose()?.unwrap_or_default(), timeout).await
    }

    async fn signal(&self, task: &TaskId, signal: &str) -> Result<(), Error> {
        let connection = self.running(task).await?;
        if !self.capabilities().signals {
            return Err(Error::Unsupported { driver: self.name, operation: "signals" });
        }
        let request = m::SignalTask { id: task.to_string(), signal: signal_name(signal)? };
        let failed = |status: Status| Error::Failed {
            message: format!("signalling task {task}: {}", excerpt(status.message())),
            source: None,
        };
        connection.ask::<Empty>(DRIVER, "SignalTask", request).await.map(drop).map_err(failed)
    }

    async fn exec(&self, task: &TaskId, spec: ExecSpec) -> Result<ExecSession, Error> {
        if !self.capabilities().exec {
            return Err(Error::Unsupported { driver: self.name, operation: "commands inside tasks" });
        }
        Ok(exec::start(self.running(task).await?, task, spec))
    }

    async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error> {
        let task = self.task(task)?;
        let mut all = task.stats.subscribe();
        let first =
            async { timeout(STATS_WAIT, all.wait_for(Option::is_some)).await.ok().and_then(|value| *value.ok()?) };
        Ok(tokio::select! {
            stats = first => stats.unwrap_or_default(),
            _ = task.ended() => TaskStats::default(),
        })
    }

    async fn address(&self, task: &TaskId) -> Result<Option<IpAddr>, Error> {
        Ok(self.task(task)?.record.address.parse().ok())
    }

    async fn destroy(&self, id: &TaskId) -> Result<(), Error> {
        let task = self.task(id)?;
        task.stop("SIGKILL", Duration::ZERO).await?;
        self.remove(id, &task.output).await;
        Ok(())
    }

    async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        Ok(self.tasks.lock().values().map(|(task, _)| task.record.handle.clone()).collect())
    }
}

/// The canonical name of a signal, such as `SIGHUP`, for any of its spellings.
fn signal_name(given: &str) -> Result<String, Error> {
    let unknown = || Error::Failed { message: format!("there is no signal {given:?}"), source: None };
    signals::number(given).and_then(signals::name).ok_or_else(unknown)
}
