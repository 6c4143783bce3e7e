use std::collections::{BTreeMap, BTreeSet, HashMap};
mod dangling;

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use async_trait::async_trait;
use bollard::Docker;
use bollard::errors::Error as EngineError;
use bollard::models::ContainerUpdateBody;
use bollard::query_parameters::{
    InspectContainerOptions, KillContainerOptions, ListContainersOptions, RenameContainerOptions, StatsOptions,
};
use futures::StreamExt;
use orch_driver::{
    Capabilities, DownloadGuard, Driver, Error, ExecSession, ExecSpec, ExitStatus, FetchFrom, Fingerprint, FsIsolation,
    Health, TaskHandle, TaskId, TaskSpec, TaskStats,
};
use orch_host::cgroup::{Quota, TaskCgroup};
use orch_model::AllocId;
use orch_model::driver::Permission;
use orch_thread_safe::ThreadSafe;
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::config::Config;
use crate::dialect::Dialect;
use crate::engine::{self, Engine, signal_number};
use crate::images::Images;
use crate::launch::{force_removal, launch};
use crate::listing::{FORGOTTEN_PREFIX, ListedContainer};
use crate::logs::LogFileWatcher;
use crate::plan::{self, NODE_ID_LABEL, NodeContext};
use crate::planning::plan_container;
use crate::selinux;
use crate::table::TaskTable;
use crate::task::{Task, TaskContainer};
use crate::task_config::TaskConfig;
use crate::{NodeIdentity, copy_image, exec, fingerprint, image_volumes, libpod, network, pin, podman, stats};

/// Stop signal if neither the request nor the image specifies one.
const DEFAULT_STOP_SIGNAL: &str = "SIGTERM";
/// First API version with the MAC address in the endpoint's settings. Older ones take it in a field that bollard no
/// longer has.
const MAC_ADDRESS_SINCE: (u32, u32) = (1, 44);
/// Timeout for a container to exit after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// The driver `docker` or `podman`, as its [`Config::dialect`] says. Cheap to clone; clones share their tasks.
#[derive(Debug, Clone)]
pub struct DockerDriver(Arc<DriverCore>);

#[derive(Debug, ThreadSafe)]
struct DriverCore {
    config: Arc<Config>,
    identity: NodeIdentity,
    /// See [`Dialect::owner`].
    owner: String,
    engine: Arc<Engine>,
    log_watcher: Arc<LogFileWatcher>,
    images: Images,
    tasks: TaskTable,
    /// Whether the engine was available at any time since the agent started.
    was_available: AtomicBool,
    fingerprinter: fingerprint::Fingerprinter,
    /// Removes dangling containers periodically.
    sweeper: OnceLock<AbortOnDropHandle<()>>,
}

impl DockerDriver {
    /// Creates the driver. It connects to the engine on first use.
    pub fn new(config: Config, identity: NodeIdentity) -> Self {
        let engine = Arc::new(Engine::new(&config));
        let config = Arc::new(config);
        let images =
            Images::new(Arc::clone(&engine), Arc::clone(&config), identity.dirs.as_ref().map(|dirs| &*dirs.state));
        Self(Arc::new(DriverCore {
            owner: config.dialect.owner(&identity.node_id),
            config,
            identity,
            engine,
            log_watcher: Arc::default(),
            images,
            tasks: TaskTable::default(),
            was_available: AtomicBool::new(false),
            fingerprinter: fingerprint::Fingerprinter::default(),
            sweeper: OnceLock::new(),
        }))
    }
}

impl DriverCore {
    /// The engine's client; an error names the `operation` that needs it.
    fn docker(&self, operation: &str) -> Result<Docker, Error> {
        self.engine.client().map_err(|error| engine::failed(operation, &error))
    }

    fn read_task(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<TaskConfig, Error> {
        match self.config.dialect {
            Dialect::Docker => TaskConfig::read(config),
            Dialect::Podman => podman::read_task(config, &self.config),
        }
    }

    /// Whether this host has no engine, which is not an error: most nodes need none.
    fn has_no_engine(&self) -> bool {
        !self.was_available.load(Ordering::Relaxed)
            && matches!(self.engine.client(), Err(EngineError::SocketNotFoundError(_)))
    }

    /// Finds a task in the table or, if it was started by an earlier agent, in the engine.
    async fn task(&self, id: &TaskId) -> Result<Arc<Task>, Error> {
        if let Some(task) = self.tasks.find(id) {
            return Ok(task);
        }
        let containers = self.containers(Some(id)).await?;
        let found = containers.into_iter().find(|found| found.container.label.id == *id && !found.is_unstarted());
        let found = found.ok_or_else(|| Error::UnknownTask(id.clone()))?;
        Ok(self.watch(found.container))
    }

    fn watch(&self, container: TaskContainer) -> Arc<Task> {
        let id = container.label.id.clone();
        let image = self.images.acquire(container.image.clone(), &id);
        self.tasks.insert(id, Task::watch(&self.engine, &self.log_watcher, container, image))
    }

    /// Lists this node's containers, or those of the allocation of `task`. Omits containers that are kept after their
    /// task was destroyed.
    async fn containers(&self, task: Option<&TaskId>) -> Result<Vec<ListedContainer>, Error> {
        let mut labels = vec![format!("{NODE_ID_LABEL}={}", self.owner)];
        labels.extend(task.map(|id| format!("com.hashicorp.nomad.alloc_id={}", id.alloc_id)));
        let filters = HashMap::from([("label".to_owned(), labels)]);
        let options = ListContainersOptions { all: true, filters: Some(filters), ..ListContainersOptions::default() };
        let docker = self.docker("listing containers")?;
        let listed = engine::settled(|| docker.list_containers(Some(options.clone()))).await;
        let listed = listed.map_err(|error| engine::failed("listing containers", &error))?;
        Ok(listed.into_iter().filter_map(|container| ListedContainer::of(container, &self.owner)).collect())
    }

    /// Sends a signal. Succeeds if the container has exited already.
    async fn send_signal(&self, task: &Task, signal: &str) -> Result<(), Error> {
        let options = KillContainerOptions { signal: signal.to_owned() };
        match self.docker("signalling a container")?.kill_container(&task.container.id, Some(options)).await {
            Ok(()) => Ok(()),
            Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => Ok(()),
            Err(error) => Err(engine::failed(format_args!("signalling task {}", task.id()), &error)),
        }
    }

    /// Kills the container if it is still running, and waits for its exit.
    async fn kill(&self, task: &Task) -> Result<(), Error> {
        if task.status().is_none() {
            self.send_signal(task, "SIGKILL").await?;
        }
        match tokio::time::timeout(KILL_TIMEOUT, task.wait()).await {
            Ok(_status) => Ok(()),
            Err(_elapsed) => Err(Error::Failed {
                message: format!("task {} did not exit within {} s after SIGKILL", task.id(), KILL_TIMEOUT.as_secs()),
                source: None,
            }),
        }
    }

    /// Pulls the image, then creates and starts the container.
    async fn launch(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        let mut task = self.read_task(&spec.config)?;
        // Before the slow steps, so that a second start is refused, and the sweeper leaves the new container alone.
        let reservation = self.tasks.reserve(&spec.id)?;
        let config = self.config.for_task(&spec.admitted);
        let may_join_others = config.allow_privileged;
        let identity = self.identity.clone();
        let cores = Quota::processors();
        let prepared = spawn_blocking(move || {
            let node = NodeContext { config: &config, identity: &identity, cores };
            let plan = plan_container(&spec, &mut task, node)?;
            Ok::<_, Error>((spec, task, plan))
        });
        let (spec, task, mut plan) =
            prepared.await.unwrap_or_else(|error| Err(Error::failed("preparing the task failed", error)))?;
        let docker = self.engine.client();
        let docker =
            docker.map_err(|error| Error::StartFailed { message: engine::describe(&error), recoverable: true })?;
        if task.network.mac_address.is_some() {
            engine::require_api(&docker, MAC_ADDRESS_SINCE, "mac_address").await?;
        }
        if !may_join_others {
            network::check_joined(&docker, &spec, &task.network, self.config.dialect.name()).await?;
        }
        let image = self.images.ensure(&spec, &task).await?;
        // An image that was loaded from an archive without a name is only known by its ID.
        if task.image.is_empty() {
            plan.body.image = Some(image.id().to_owned());
        }
        image_volumes::keep(&docker, &self.owner, &spec, image.id(), &mut plan).await?;
        copy_image::fill_volumes(&docker, self.config.dialect, &plan, &spec.mounts).await?;
        // Checked again, because the other tasks of the group have run while the image was pulled.
        let dirs = spec.dirs.clone();
        let volumes = spec.mounts.clone();
        let own_dirs = self.identity.dirs.clone().map(|dirs| [dirs.allocs, dirs.volumes]);
        let pinned = spawn_blocking(move || {
            let container = plan.body.host_config.get_or_insert_default();
            // Before the sources are pinned, which hides whose they are.
            let own = match own_dirs {
                Some(dirs) if selinux::is_enabled() => Some(selinux::own_targets(container, &dirs)),
                Some(_) | None => None,
            };
            let pinned = pin::pin_sources(container, &plan.confined_sources, &volumes, &dirs);
            if let Some(targets) = own {
                selinux::label(container, &targets);
            }
            pinned.map(|pinned| (plan, pinned))
        });
        let pinned = pinned.await.map_err(|error| Error::failed("checking the task's mounts failed", error))?;
        let (plan, pinned) = pinned.map_err(Error::permanent)?;
        let attempts = task.container_exists_attempts.unwrap_or(self.config.container_exists_attempts);
        let launched = launch(&docker, &spec.id, &self.owner, plan, attempts).await?;
        if let Some(pinned) = pinned {
            // `release` logs its own failure.
            drop(spawn_blocking(move || pinned.release()).await);
        }
        let container = TaskContainer::of(&launched.container, &self.owner);
        let container = container.ok_or_else(|| Error::Failed {
            message: format!("the engine reports no label or start time for the container of task {}", spec.id),
            source: None,
        })?;
        let task = Task::watch(&self.engine, &self.log_watcher, container, image);
        let handle = self.handle(&task.container, launched.warnings)?;
        reservation.complete(task);
        Ok(handle)
    }
}

#[async_trait]
impl Driver for DockerDriver {
    fn name(&self) -> &'static str {
        self.0.config.dialect.name()
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            signals: true,
            exec: true,
            mounts: true,
            devices: true,
            fs_isolation: FsIsolation::Image,
            logs: true,
        }
    }

    fn permissions(&self) -> BTreeSet<Permission> {
        self.0.config.permissions()
    }

    async fn fingerprint(&self) -> Fingerprint {
        let DriverCore { engine, config, was_available, fingerprinter, .. } = &*self.0;
        let engine = Arc::clone(engine);
        let config = Arc::clone(config);
        let is_known = was_available.load(Ordering::Relaxed);
        let query = async move { fingerprint::collect(&engine, &config, is_known).await };
        let fingerprint = fingerprinter.current(self.0.config.dialect, query).await;
        if fingerprint.health == Health::Healthy {
            was_available.store(true, Ordering::Relaxed);
        }
        fingerprint
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        self.0.read_task(config).map(drop)
    }

    fn gives_up_starts(&self) -> bool {
        true
    }

    fn downloads(&self) -> bool {
        true
    }

    async fn prefetch(&self, spec: &TaskSpec, from: FetchFrom) -> Result<Option<DownloadGuard>, Error> {
        self.0.images.prefetch(spec, &self.0.read_task(&spec.config)?, from).await
    }

    fn set_cut_off(&self, is_cut_off: bool) {
        self.0.images.set_cut_off(is_cut_off);
    }

    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        Box::pin(self.0.launch(spec)).await
    }

    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        if self.0.tasks.find(&handle.id).is_some() {
            return Ok(());
        }
        let stored: TaskContainer = serde_json::from_slice(&handle.state)
            .map_err(|error| Error::failed(format!("cannot decode the handle of task {}", handle.id), error))?;
        let unknown = || Error::UnknownTask(handle.id.clone());
        if stored.label.id != handle.id {
            return Err(unknown());
        }
        let found = match self.0.engine.client() {
            Ok(docker) => engine::inspect(&docker, &stored.id).await,
            Err(error) => Err(error),
        };
        match found {
            Ok(found) => {
                let found = TaskContainer::of(&found, &self.0.owner);
                self.0.watch(found.filter(|found| found.label.id == handle.id).ok_or_else(unknown)?);
                Ok(())
            }
            Err(error) if engine::is_missing(&error) => Err(unknown()),
            // The task may still be running: its watcher retries until the engine reports its state.
            Err(error) => {
                let error = engine::describe(&error);
                warn!(alloc_id = %handle.id.alloc_id, task = handle.id.task, error, "cannot inspect the container of a recovered task, retrying");
                self.0.watch(TaskContainer { started_at: handle.started_at, ..stored });
                Ok(())
            }
        }
    }

    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        Ok(self.0.task(task).await?.wait().await)
    }

    async fn stop(&self, task: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        let signal = signal.map(signal_number).transpose()?;
        let task = self.0.task(task).await?;
        if task.status().is_some() {
            return Ok(());
        }
        let signal = match signal {
            Some(signal) => signal,
            None => self.0.stop_signal(&task).await?,
        };
        self.0.send_signal(&task, &signal).await?;
        if tokio::time::timeout(timeout, task.wait()).await.is_err() {
            self.0.kill(&task).await?;
        }
        Ok(())
    }

    async fn signal(&self, task: &TaskId, signal: &str) -> Result<(), Error> {
        let task = self.0.task(task).await?;
        let signal = signal_number(signal)?;
        if task.status().is_some() {
            return Err(Error::Failed { message: format!("task {} has ended", task.id()), source: None });
        }
        self.0.send_signal(&task, &signal).await
    }

    async fn exec(&self, task: &TaskId, spec: ExecSpec) -> Result<ExecSession, Error> {
        let task = self.0.task(task).await?;
        if task.status().is_some() {
            return Err(Error::Failed { message: format!("task {} has ended", task.id()), source: None });
        }
        exec::run(self.0.docker("running a command in the container")?, &task.container.id, spec).await
    }

    async fn confine(&self, task: &TaskId, cores: &[u16]) -> Result<(), Error> {
        let task = self.0.task(task).await?;
        if task.container.label.pinned || task.status().is_some() {
            return Ok(());
        }
        let docker = self.0.docker("changing the cpuset of a container")?;
        let container = &task.container.id;
        let cpus = plan::cpuset(cores);
        let updated = match self.0.config.dialect {
            Dialect::Docker => {
                let update = ContainerUpdateBody { cpuset_cpus: Some(cpus), ..ContainerUpdateBody::default() };
                docker.update_container(container, update).await
            }
            Dialect::Podman => libpod::set_cpuset(docker, container, cpus).await,
        };
        match updated {
            Ok(()) => Ok(()),
            Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => Ok(()),
            Err(error) => Err(engine::failed(format_args!("changing the cpuset of task {}", task.id()), &error)),
        }
    }

    async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error> {
        let task = self.0.task(task).await?;
        let docker = self.0.docker("reading the statistics of a container")?;
        let options = StatsOptions { stream: false, one_shot: true };
        let measured = Box::pin(docker.stats(&task.container.id, Some(options))).next().await;
        let failed =
            |error: EngineError| engine::failed(format_args!("reading the statistics of task {}", task.id()), &error);
        Ok(measured.transpose().map_err(failed)?.map(stats::convert).unwrap_or_default())
    }

    async fn cgroup(&self, task: &TaskId) -> Result<TaskCgroup, Error> {
        let task = self.0.task(task).await?;
        let docker = self.0.docker("inspecting a container")?;
        let found = engine::inspect(&docker, &task.container.id).await;
        let found = found.map_err(|error| engine::failed(format_args!("inspecting task {}", task.id()), &error))?;
        let pid = found.state.and_then(|state| state.pid).unwrap_or_default();
        // The process does not exist if the container has ended, or if the engine is on another machine.
        Ok(TaskCgroup::of_container(pid, &task.container.id).unwrap_or_default())
    }

    async fn address(&self, task: &TaskId) -> Result<Option<IpAddr>, Error> {
        let task = self.0.task(task).await?;
        let docker = self.0.docker("inspecting a container")?;
        let found = engine::inspect(&docker, &task.container.id).await;
        let found = found.map_err(|error| engine::failed(format_args!("inspecting task {}", task.id()), &error))?;
        let networks = found.network_settings.and_then(|settings| settings.networks).unwrap_or_default();
        let mut addresses = networks.values().filter_map(|network| network.ip_address.as_deref()?.parse().ok());
        Ok(addresses.find(|address: &IpAddr| !address.is_unspecified()))
    }

    async fn health_command(&self, task: &TaskId) -> Result<Option<Vec<String>>, Error> {
        let task = self.0.task(task).await?;
        let docker = self.0.docker("inspecting a container")?;
        let found = engine::inspect(&docker, &task.container.id).await;
        let found = found.map_err(|error| engine::failed(format_args!("inspecting task {}", task.id()), &error))?;
        let Some(config) = found.config else { return Ok(None) };
        let test = config.healthcheck.and_then(|check| check.test).unwrap_or_default();
        let shell = config.shell.unwrap_or_else(|| vec!["/bin/sh".to_owned(), "-c".to_owned()]);
        Ok(match test.split_first() {
            Some((kind, words)) if kind == "CMD" => Some(words.to_vec()),
            Some((kind, words)) if kind == "CMD-SHELL" => Some([&shell, words].concat()),
            Some(_) | None => None,
        })
    }

    async fn create_network(&self, alloc: AllocId, hostname: Option<&str>) -> Result<Option<PathBuf>, Error> {
        // Podman can enter the network namespace that the agent creates.
        if self.0.config.dialect == Dialect::Podman {
            return Ok(None);
        }
        let docker = self.0.docker("creating a network")?;
        network::create(&docker, &self.0.owner, alloc, hostname).await.map(Some)
    }

    async fn remove_network(&self, alloc: AllocId) -> Result<(), Error> {
        if self.0.config.dialect == Dialect::Podman || self.0.has_no_engine() {
            return Ok(());
        }
        network::remove(&self.0.docker("removing a network")?, alloc).await
    }

    async fn remove_storage(&self, alloc: AllocId) -> Result<(), Error> {
        if self.0.has_no_engine() {
            return Ok(());
        }
        image_volumes::remove_of(&self.0.docker("removing volumes")?, &self.0.owner, alloc).await
    }

    async fn disk_usage(&self, task: &TaskId) -> Result<u64, Error> {
        let task = self.0.task(task).await?;
        let docker = self.0.docker("measuring the size of a container")?;
        let inspect = || docker.inspect_container(&task.container.id, Some(InspectContainerOptions { size: true }));
        let failed =
            |error: EngineError| engine::failed(format_args!("measuring the size of task {}", task.id()), &error);
        let found = engine::settled(inspect).await.map_err(failed)?;
        Ok(found.size_rw.and_then(|bytes| u64::try_from(bytes).ok()).unwrap_or(0))
    }

    async fn destroy(&self, id: &TaskId) -> Result<(), Error> {
        let task = self.0.task(id).await?;
        self.0.kill(&task).await?;
        let docker = self.0.docker("removing a container")?;
        let removed = if self.0.config.gc.container {
            docker.remove_container(&task.container.id, Some(force_removal())).await
        } else {
            let name = format!("{FORGOTTEN_PREFIX}{}.{}", plan::name(id), id.run);
            docker.rename_container(&task.container.id, RenameContainerOptions { name }).await
        };
        match removed {
            Ok(()) => {}
            Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => {}
            Err(error) => return Err(engine::failed(format_args!("removing the container of task {id}"), &error)),
        }
        self.0.tasks.remove(id);
        Ok(())
    }

    async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        if self.0.has_no_engine() {
            return Ok(Vec::new());
        }
        let found = self.0.containers(None).await?;
        let started = found.into_iter().filter(|container| !container.is_unstarted());
        started
            .map(|found| match self.0.tasks.find(&found.container.label.id) {
                Some(task) => self.0.handle(&task.container, Vec::new()),
                None => self.0.handle(&found.container, Vec::new()),
            })
            .collect()
    }

    async fn sweep(&self) -> Result<Vec<String>, Error> {
        self.0.images.release_unused();
        if !self.0.config.gc.dangling {
            return Ok(Vec::new());
        }
        let removed = self.0.remove_dangling(false).await?;
        // The agent sweeps after it has recovered its tasks, so from now on started containers without a task are
        // dangling, too.
        self.0.sweeper.get_or_init(|| {
            // Weak, because the driver owns this task: a strong reference would keep both alive for ever.
            let driver = Arc::downgrade(&self.0);
            let period = self.0.config.gc.dangling_period;
            AbortOnDropHandle::new(tokio::spawn(dangling::sweep_periodically(driver, period)))
        });
        Ok(removed)
    }
}

impl DriverCore {
    fn handle(&self, container: &TaskContainer, warnings: Vec<String>) -> Result<TaskHandle, Error> {
        let id = container.label.id.clone();
        let state = serde_json::to_vec(container)
            .map_err(|error| Error::failed(format!("cannot encode the handle of task {id}"), error))?;
        Ok(TaskHandle {
            id,
            driver: self.config.dialect.name().to_owned(),
            started_at: container.started_at,
            state,
            warnings,
        })
    }

    /// The `STOPSIGNAL` of the task's image, or the default.
    async fn stop_signal(&self, task: &Task) -> Result<String, Error> {
        let docker = self.docker("inspecting a container")?;
        let found = engine::inspect(&docker, &task.container.id).await;
        match found {
            Ok(found) => {
                let signal = found.config.and_then(|config| config.stop_signal).filter(|signal| !signal.is_empty());
                Ok(signal.unwrap_or_else(|| DEFAULT_STOP_SIGNAL.to_owned()))
            }
            Err(error) if engine::is_missing(&error) => Ok(DEFAULT_STOP_SIGNAL.to_owned()),
            Err(error) => Err(engine::failed(format_args!("inspecting task {}", task.id()), &error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_without_an_engine_has_no_tasks_and_nothing_to_sweep() {
        let config = Config { endpoint: "unix:///no/such/docker.sock".to_owned(), ..Config::default() };
        let driver = DockerDriver::new(config, NodeIdentity::default());
        assert_eq!(driver.list().await.unwrap(), []);
        assert_eq!(driver.sweep().await.unwrap(), Vec::<String>::new());
        // Once it was available, its absence is an error.
        driver.0.was_available.store(true, Ordering::Relaxed);
        driver.list().await.unwrap_err();
        driver.sweep().await.unwrap_err();
    }
}
