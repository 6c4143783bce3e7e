use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use orch_driver::{
    Capabilities, Driver, Error, ExitStatus, Fingerprint, FsIsolation, Health, ProgramCheck, Progress, TaskHandle,
    TaskId, TaskSpec, TaskStats,
};
use orch_host::cgroup::{Limits, TaskCgroup};
use orch_supervisor::{CgroupSpec, DriverTasks, Handle, LogSpec, NetworkSpec, SpawnSpec, TaskKey};
use parking_lot::Mutex;
use tokio_util::task::AbortOnDropHandle;
use tracing::warn;

use crate::cache::{self, ModuleCache};
use crate::codegen::Codegen;
use crate::compiler::{Compiler, Requester};
use crate::config::{Config, TaskConfig};
use crate::limits;
use crate::plan::{self, CodePlan, PreparedTask, RunPlan, refused};
use crate::run_dir::{ChildStatus, ExitReason, RunDir, StatusReceiver};
use crate::subcommands::{CHILD, RUN};

const NAME: &str = orch_model::driver::WASM.name;
const DEFAULT_STOP_SIGNAL: &str = "SIGTERM";
const OOM_KILLED: &str = "the kernel killed the process that runs the program: it used too much memory";
/// Timeout for a process to map its module and open its port.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// Paths that the driver uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WasmPaths {
    /// The agent's own program, whose subcommand [`CHILD`] runs tasks.
    pub exe: PathBuf,
    /// The driver's directory in the agent's data directory, created on demand. Only the agent's user may write to it.
    pub dir: PathBuf,
}

/// The `wasm` driver. Cheap to clone.
#[derive(Debug, Clone)]
pub struct WasmDriver {
    core: Arc<DriverCore>,
    tasks: DriverTasks,
    supervisor: Handle,
}

#[derive(Debug)]
struct DriverCore {
    config: Config,
    paths: WasmPaths,
    compiler: Compiler,
    cache: ModuleCache,
    /// Runs that are being started. A sweep keeps their directories.
    starting: Mutex<BTreeSet<TaskKey>>,
    /// Tasks that turn reports of failed requests into events, by run.
    fault_listeners: Mutex<BTreeMap<TaskKey, AbortOnDropHandle<()>>>,
}

/// Removes a run from `starting` when its start has finished or was cancelled.
#[derive(Debug)]
struct StartGuard<'a> {
    core: &'a DriverCore,
    key: &'a TaskKey,
}

impl Drop for StartGuard<'_> {
    fn drop(&mut self) {
        self.core.starting.lock().remove(self.key);
    }
}

/// A process that has started. It is destroyed unless the caller of `start`, which may have given up, takes its handle.
struct Launched {
    driver: WasmDriver,
    handle: Option<TaskHandle>,
}

impl Drop for Launched {
    fn drop(&mut self) {
        let (Some(handle), Ok(runtime)) = (self.handle.take(), tokio::runtime::Handle::try_current()) else { return };
        let driver = self.driver.clone();
        runtime.spawn(async move {
            if let Err(error) = driver.destroy(&handle.id).await {
                warn!(%error, alloc_id = %handle.id.alloc_id, "cannot remove a task whose start was cancelled");
            }
        });
    }
}

/// Why a process did not start its program.
enum LaunchError {
    /// The compiled module cannot be used. Compiling it again may help.
    BadArtifact(String),
    Failed(Error),
}

impl WasmDriver {
    /// Creates the driver. The node's supervisor starts its processes.
    pub fn new(config: Config, supervisor: Handle, paths: WasmPaths) -> Self {
        let dir = config.cache_dir.clone().unwrap_or_else(|| paths.dir.join("cache"));
        let max_bytes = config.cache_max_mib.saturating_mul(1 << 20);
        let cache = ModuleCache::new(dir, max_bytes, config.allow_precompiled);
        let core = Arc::new(DriverCore {
            compiler: Compiler::new(paths.exe.clone()),
            config,
            paths,
            cache,
            starting: Mutex::default(),
            fault_listeners: Mutex::default(),
        });
        Self { core, tasks: DriverTasks::new(NAME, supervisor.clone()), supervisor }
    }

    fn run_dir(&self, key: &TaskKey) -> RunDir {
        RunDir::at(self.core.paths.dir.join("run").join(key.as_str()))
    }

    /// Opens the task's module. The inner error says why it is not there.
    async fn find_module(&self, spec: &TaskSpec, task: &TaskConfig) -> Result<Result<Arc<File>, String>, Error> {
        let (core, spec, task) = (Arc::clone(&self.core), spec.clone(), task.clone());
        blocking(move || plan::find_module(&task, &spec, &core.config.module_dirs).map(Arc::new)).await
    }

    /// Compiles the module unless the cache has it. Also returns its key in the cache.
    async fn compile(
        &self,
        spec: &TaskSpec,
        task: &TaskConfig,
        module: &Arc<File>,
    ) -> Result<(CodePlan, String), Error> {
        // `orch wasm compile` cannot know whether a task will have a timeout.
        let epochs = task.timeout.is_some() || cache::is_precompiled(module);
        let codegen = Codegen { epochs, fuel: task.fuel.is_some() };
        let requester = Requester { namespace: &spec.namespace, progress: &spec.progress };
        let compiled = self.core.cache.get_or_compile(&self.core.compiler, module, codegen, requester).await?;
        let code = CodePlan {
            path: compiled.path,
            codegen,
            initial_memory: compiled.initial_memory,
            memory: limits::program_memory(&spec.limits),
            requests: task.http.as_ref().map(|http| http.limits),
        };
        code.check_memory()?;
        Ok((code, compiled.key))
    }

    /// [`Self::launch`] in a task of its own, so that a cancelled start leaves no process behind.
    async fn launch_detached(&self, spec: &TaskSpec, prepared: PreparedTask) -> Result<TaskHandle, LaunchError> {
        let (driver, spec) = (self.clone(), spec.clone());
        let launching = tokio::spawn(async move {
            let PreparedTask { plan, limits, network, warnings } = prepared;
            let key = DriverTasks::key(NAME, &spec.id);
            let mut handle = driver.launch(&spec, &key, &plan, (&limits, &network)).await?;
            handle.warnings.extend(warnings);
            Ok(Launched { driver, handle: Some(handle) })
        });
        let lost = || LaunchError::Failed(Error::Failed { message: "starting the task failed".into(), source: None });
        let mut launched = launching.await.map_err(|_panicked| lost())??;
        launched.handle.take().ok_or_else(lost)
    }

    /// Starts the process and waits until it runs its program. Cleans up on errors.
    async fn launch(
        &self,
        spec: &TaskSpec,
        key: &TaskKey,
        plan: &RunPlan,
        (limits, network): (&Limits, &Option<NetworkSpec>),
    ) -> Result<TaskHandle, LaunchError> {
        let dir = self.run_dir(key);
        let receiver = dir.create(plan).and_then(|()| dir.status_receiver());
        let mut receiver = receiver.map_err(|error| LaunchError::Failed(in_run_dir(&dir, error)))?;
        let spawn = SpawnSpec { network: network.clone(), ..spawn_spec(self, spec, key, &dir, limits) };
        let started = self.tasks.start(spec.id.clone(), spawn).await;
        let mut handle = started.map_err(|error| {
            self.remove_dir(&dir);
            LaunchError::Failed(error)
        })?;
        let status = tokio::time::timeout(START_TIMEOUT, async {
            tokio::select! {
                biased;
                status = receiver.next() => status.map(Some),
                // The process may have written its status before it exited.
                _exited = self.supervisor.wait(key) => receiver.try_next(),
            }
        });
        let failed = match status.await {
            Ok(Ok(Some(ChildStatus::Ready { warnings }))) => {
                for warning in &warnings {
                    warn!(alloc_id = %spec.id.alloc_id, task = spec.id.task, warning, "cannot fully confine a task on this host");
                }
                handle.warnings.extend(warnings);
                if plan.code.requests.is_some() {
                    self.report_faults(key, receiver, spec.progress.clone());
                }
                return Ok(handle);
            }
            Ok(Ok(Some(ChildStatus::Failed { message }))) => LaunchError::Failed(refused(message)),
            Ok(Ok(Some(ChildStatus::Fault { message }))) => LaunchError::Failed(refused(message)),
            Ok(Ok(Some(ChildStatus::BadArtifact { message }))) => LaunchError::BadArtifact(message),
            Ok(Ok(None)) => LaunchError::Failed(self.exit_without_status(key).await),
            Ok(Err(error)) => LaunchError::Failed(in_run_dir(&dir, error)),
            Err(_) => LaunchError::Failed(Error::StartFailed {
                message: format!("the task's process did not start its program within {START_TIMEOUT:?}"),
                recoverable: true,
            }),
        };
        self.tasks.destroy(&spec.id).await.map_err(LaunchError::Failed)?;
        self.remove_dir(&dir);
        Err(failed)
    }

    /// Turns reports of failed requests into events of the task, until the task is destroyed.
    fn report_faults(&self, key: &TaskKey, mut receiver: StatusReceiver, progress: Progress) {
        let listener = tokio::spawn(async move {
            while let Ok(status) = receiver.next().await {
                if let ChildStatus::Fault { message } = status {
                    progress.report(message);
                }
            }
        });
        let mut listeners = self.core.fault_listeners.lock();
        listeners.insert(key.clone(), AbortOnDropHandle::new(listener));
    }

    async fn exit_without_status(&self, key: &TaskKey) -> Error {
        let message = match self.supervisor.wait(key).await {
            Ok(status) if status.oom_killed => {
                "the kernel killed the task's process before its program started: increase its memory".to_owned()
            }
            Ok(status) => format!("the task's process exited before its program started: {status:?}"),
            Err(error) => format!("the task's process exited before its program started: {error}"),
        };
        Error::StartFailed { message, recoverable: true }
    }

    fn remove_dir(&self, dir: &RunDir) {
        if let Err(error) = dir.remove() {
            warn!(%error, path = %dir.path().display(), "cannot remove the run directory of a task");
        }
    }
}

fn spawn_spec(driver: &WasmDriver, spec: &TaskSpec, key: &TaskKey, dir: &RunDir, limits: &Limits) -> SpawnSpec {
    let orch_driver::LogSpec { dir: logs, max_files, max_file_bytes, disabled } = spec.logs.clone();
    SpawnSpec {
        key: key.clone(),
        command: driver.core.paths.exe.clone(),
        args: vec![CHILD.to_owned(), RUN.to_owned(), dir.path().display().to_string()],
        // The plan has the program's environment. Here it would affect the process itself, for example its dynamic
        // loader.
        env: Vec::new(),
        work_dir: PathBuf::from("/"),
        // The process changes to the task's user after it has opened files that this user may not access.
        user: None,
        cgroup: Some(CgroupSpec::Own(limits.clone())),
        logs: LogSpec { dir: logs, task: spec.id.task.clone(), max_files, max_file_bytes, disabled },
        oom_score_adj: Some(spec.limits.oom_score()),
        network: None,
        sandbox: None,
    }
}

#[async_trait]
impl Driver for WasmDriver {
    fn name(&self) -> &'static str {
        NAME
    }

    fn capabilities(&self) -> Capabilities {
        Capabilities {
            signals: false,
            exec: false,
            mounts: true,
            devices: false,
            fs_isolation: FsIsolation::Image,
            logs: true,
        }
    }

    async fn fingerprint(&self) -> Fingerprint {
        if !self.core.config.enabled {
            let description = "disabled".to_owned();
            return Fingerprint { attributes: BTreeMap::new(), health: Health::Undetected, description };
        }
        Fingerprint {
            attributes: BTreeMap::from([(format!("driver.{NAME}"), "1".to_owned())]),
            health: Health::Healthy,
            description: "Healthy".to_owned(),
        }
    }

    fn validate(&self, config: &BTreeMap<String, serde_json::Value>) -> Result<(), Error> {
        TaskConfig::read(config).map(drop)
    }

    fn gives_up_starts(&self) -> bool {
        true
    }

    fn checks_programs(&self) -> bool {
        self.core.config.enabled
    }

    async fn check_program(&self, spec: &TaskSpec) -> Result<ProgramCheck, Error> {
        let task = TaskConfig::read(&spec.config)?;
        let module = match self.find_module(spec, &task).await? {
            Ok(module) => module,
            Err(reason) => return Ok(ProgramCheck::Missing(reason)),
        };
        let (code, _) = self.compile(spec, &task, &module).await?;
        self.core.compiler.check(&code).await?;
        let spec = spec.clone();
        Ok(match blocking(move || plan::read_authorities(&task, &spec)).await? {
            Ok(_) => ProgramCheck::Passed,
            Err(reason) => ProgramCheck::Missing(reason),
        })
    }

    async fn start(&self, spec: TaskSpec) -> Result<TaskHandle, Error> {
        if !self.core.config.enabled {
            return Err(refused(format!("driver {NAME} is not enabled on this node")));
        }
        let task = TaskConfig::read(&spec.config)?;
        let id = spec.id.clone();
        let key = DriverTasks::key(NAME, &id);
        let exists = || refused(format!("task {id} exists already: destroy it first"));
        if !self.core.starting.lock().insert(key.clone()) {
            return Err(exists());
        }
        let _guard = StartGuard { core: &self.core, key: &key };
        if self.supervisor.find(&key).await.map_err(|error| failed("finding a task", error))?.is_some() {
            return Err(exists());
        }
        let module = self.find_module(&spec, &task).await?.map_err(refused)?;
        let mut may_recompile = true;
        loop {
            let (code, cache_key) = self.compile(&spec, &task, &module).await?;
            let (own_spec, own_task) = (spec.clone(), task.clone());
            let prepared = blocking(move || plan::prepare(&own_spec, &own_task, code)).await??;
            match self.launch_detached(&spec, prepared).await {
                Ok(handle) => return Ok(handle),
                Err(LaunchError::Failed(error)) => return Err(error),
                Err(LaunchError::BadArtifact(message)) if may_recompile => {
                    warn!(task = id.task, message, "cannot use a compiled module, compiling it again");
                    self.core.cache.discard(&cache_key).await?;
                    may_recompile = false;
                }
                Err(LaunchError::BadArtifact(message)) => return Err(refused(message)),
            }
        }
    }

    async fn recover(&self, handle: &TaskHandle) -> Result<(), Error> {
        let recovered = self.tasks.recover(handle).await;
        if let Err(Error::UnknownTask(task)) = &recovered {
            self.remove_dir(&self.run_dir(&DriverTasks::key(NAME, task)));
        }
        recovered
    }

    async fn wait(&self, task: &TaskId) -> Result<ExitStatus, Error> {
        let status = self.tasks.wait(task).await?;
        Ok(with_reason(status, self.run_dir(&DriverTasks::key(NAME, task)).exit_reason()))
    }

    async fn stop(&self, task: &TaskId, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        self.tasks.stop(task, Some(signal.unwrap_or(DEFAULT_STOP_SIGNAL)), timeout).await
    }

    /// Always an error: WASI has no signals.
    async fn signal(&self, task: &TaskId, _signal: &str) -> Result<(), Error> {
        let found = self.supervisor.find(&DriverTasks::key(NAME, task)).await;
        match found.map_err(|error| failed("finding a task", error))? {
            Some(_) => Err(Error::Unsupported { driver: NAME, operation: "signals" }),
            None => Err(Error::UnknownTask(task.clone())),
        }
    }

    async fn confine(&self, task: &TaskId, cores: &[u16]) -> Result<(), Error> {
        self.tasks.confine(task, cores).await
    }

    async fn cgroup(&self, task: &TaskId) -> Result<TaskCgroup, Error> {
        self.tasks.cgroup(task).await
    }

    async fn stats(&self, task: &TaskId) -> Result<TaskStats, Error> {
        let stats = self.tasks.stats(task).await?;
        Ok(TaskStats { requests: self.run_dir(&DriverTasks::key(NAME, task)).request_stats(), ..stats })
    }

    async fn destroy(&self, task: &TaskId) -> Result<(), Error> {
        self.tasks.destroy(task).await?;
        let key = DriverTasks::key(NAME, task);
        drop(self.core.fault_listeners.lock().remove(&key));
        self.remove_dir(&self.run_dir(&key));
        Ok(())
    }

    async fn list(&self) -> Result<Vec<TaskHandle>, Error> {
        self.tasks.list().await
    }

    async fn sweep(&self) -> Result<Vec<String>, Error> {
        let mut swept = self.tasks.sweep().await?;
        let root = self.core.paths.dir.join("run");
        // Listed before the tasks: the directory of a run that starts in between is not in this list and is kept.
        let found: Vec<PathBuf> = match std::fs::read_dir(&root) {
            Ok(found) => found.flatten().map(|entry| entry.path()).collect(),
            Err(_) => Vec::new(),
        };
        let tasks = self.supervisor.list().await.map_err(|error| failed("listing tasks", error))?;
        for path in found {
            let Some(name) = path.file_name().and_then(|name| name.to_str()) else { continue };
            let key = TaskKey::new(name);
            let starting = self.core.starting.lock().contains(&key);
            if !starting && tasks.iter().all(|task| task.key != key) {
                self.remove_dir(&RunDir::at(path.clone()));
                swept.push(format!("directory {}", path.display()));
            }
        }
        Ok(swept)
    }
}

async fn blocking<T: Send + 'static>(step: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    orch_driver::start_step(step).await.map_err(|error| Error::failed("preparing the task failed", error))
}

fn in_run_dir(dir: &RunDir, error: std::io::Error) -> Error {
    Error::failed(format!("communication with the task's process in {} failed", dir.path().display()), error)
}

fn failed(operation: &str, error: orch_supervisor::Error) -> Error {
    Error::failed(format!("{operation} failed"), error)
}

/// Adds the reason that the process left in its run directory.
fn with_reason(status: ExitStatus, reason: Option<ExitReason>) -> ExitStatus {
    match reason {
        Some(ExitReason { message, out_of_memory }) => {
            ExitStatus { message, oom_killed: status.oom_killed || out_of_memory, ..status }
        }
        None if status.oom_killed && status.message.is_empty() => {
            ExitStatus { message: OOM_KILLED.to_owned(), ..status }
        }
        None => status,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exit_status_has_the_reason_from_the_run_directory() {
        let exited = ExitStatus { code: Some(137), ..ExitStatus::default() };
        let reason = ExitReason { message: "out of memory".to_owned(), out_of_memory: true };
        let status = with_reason(exited.clone(), Some(reason));
        assert_eq!((status.code, status.oom_killed, status.message.as_str()), (Some(137), true, "out of memory"));
        assert_eq!(with_reason(exited.clone(), None), exited);
        let killed = ExitStatus { signal: Some(9), oom_killed: true, ..exited };
        let status = with_reason(killed, None);
        assert_eq!((status.signal, status.oom_killed, status.message.as_str()), (Some(9), true, OOM_KILLED));
    }
}
