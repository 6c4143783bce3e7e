//! Task hooks: the steps that prepare a task for its start, in order. All are idempotent.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use orch_driver::{Driver, FsIsolation, TaskDevice, TaskMount, TaskSpec, start_step};
use orch_failure::ErrorChain;
use orch_model::Allocation;
use orch_model::allocation::EventKind;
use orch_model::job::{Task, TaskGroup, check_task_name};
use orch_thread_safe::ThreadSafe;
use tokio::time::Instant;
use tracing::warn;

mod artifacts;
mod consul;
mod consul_keys;
mod csi_plugin;
mod csi_volumes;
mod devices;
mod effects;
mod env;
mod error;
mod identity;
pub(crate) mod interpolate;
pub(crate) mod network;
mod node_list;
mod payload;
mod prefetch;
mod private_file;
mod report;
mod secrets;
mod spec;
mod task_values;
pub(crate) mod template_watch;
mod templates;
mod users;
mod variables;
mod vault;
mod volumes;

pub(crate) use self::csi_plugin::supervise as supervise_plugin;
pub(crate) use self::csi_volumes::watch as watch_mounts;
pub(crate) use self::effects::{Changed, Effects};
pub(crate) use self::env::restore_group_meta;
pub(crate) use self::error::PrepareError;
pub(crate) use self::identity::TaskIdentity;
pub(crate) use self::prefetch::{Prefetched, has_downloads, needs_link, prefetch};
pub(crate) use self::report::{TaskReport, TaskReporter};
pub(crate) use self::vault::{TaskVault, revoke_token as revoke_vault_token};

use self::artifacts::ArtifactsHook;
use self::consul::ConsulHook;
use self::csi_plugin::CsiPluginHook;
use self::devices::DevicesHook;
use self::env::EnvInputs;
use self::identity::IdentityHook;
use self::interpolate::Variables;
use self::network::NetworkHook;
use self::payload::PayloadHook;
use self::template_watch::TemplateWatch;
use self::templates::TemplatesHook;
use self::vault::VaultHook;
use self::volumes::VolumesHook;
use crate::alloc::checks::plan::ServiceVariables;
use crate::alloc::dir::{AllocDir, SecretsReader};
use crate::context::Context;
use crate::error::Error;
use crate::metrics;

/// Default size of a task's secrets directory, in MiB.
const SECRETS_MIB: u64 = 1;

/// Inputs of the hooks for one run of a task.
#[derive(Debug, Clone, ThreadSafe)]
pub(crate) struct TaskSetup {
    pub(crate) context: Arc<Context>,
    pub(crate) alloc: Arc<Allocation>,
    pub(crate) dir: AllocDir,
    /// The task's position in the group.
    pub(crate) index: usize,
    pub(crate) run: u32,
    pub(crate) reporter: TaskReporter,
    /// Renders the task's templates, if it has any.
    pub(crate) templates: Option<Arc<TemplateWatch>>,
    /// The task's tokens, and its access to the API.
    pub(crate) identity: Arc<TaskIdentity>,
    /// The task's access to Vault, if it asks for that.
    pub(crate) vault: Option<Arc<TaskVault>>,
    /// Held while the network of the allocation is set up.
    pub(crate) network_turn: Arc<tokio::sync::Mutex<()>>,
    /// Why the allocation cannot have its ports.
    pub(crate) port_conflict: Option<Arc<str>>,
    pub(crate) prefetched: Arc<Prefetched>,
}

impl TaskSetup {
    fn group(&self) -> Result<&TaskGroup, PrepareError> {
        let missing = || PrepareError::Invalid("the allocation's group is missing in its job".to_owned());
        self.alloc.task_group().ok_or_else(missing)
    }

    fn task(&self) -> Result<&Task, PrepareError> {
        let missing = || PrepareError::Invalid("the task is missing in its group".to_owned());
        self.group()?.tasks.get(self.index).ok_or_else(missing)
    }

    /// A copy for background work that `templates`, `identity` or `vault` owns. It omits them, because a reference cycle
    /// is never dropped.
    fn for_background(&self) -> Self {
        Self { templates: None, identity: Arc::default(), vault: None, ..self.clone() }
    }

    /// Whether the node has no session with a server now.
    fn is_cut_off(&self) -> bool {
        self.context.connected.borrow().is_none()
    }

    /// Runs a download within the hours that the node allows for it.
    async fn in_download_window<F: Future>(&self, download: impl FnMut() -> F) -> F::Output {
        let announce = |message: String| self.reporter.event(EventKind::TaskSetup(message.into()));
        crate::download_window::within(self.context.config.download_window, announce, download).await
    }

    /// The cores reserved for the task.
    fn cores(&self) -> Result<Vec<u16>, PrepareError> {
        let too_few = || PrepareError::Invalid("the allocation has fewer cores than its tasks need".to_owned());
        self.group()?.cores_of(self.index, &self.alloc.cores).ok_or_else(too_few)
    }
}

/// Results of the hooks so far.
#[derive(Debug, Default)]
struct PreparedTask {
    variables: Variables,
    config: BTreeMap<String, serde_json::Value>,
    user: Option<String>,
    mounts: Vec<TaskMount>,
    devices: Vec<TaskDevice>,
}

/// A step of preparing a task.
#[async_trait]
trait TaskHook: Send + Sync {
    /// The hook's name in logs and metrics.
    fn name(&self) -> &'static str;

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError>;

    /// Releases resources once the task has ended for good, instead of with the removal of the allocation.
    async fn stop(&self, dir: &AllocDir, task: &str) -> Result<(), Error> {
        let _unused = (dir, task);
        Ok(())
    }
}

const HOOKS: [&dyn TaskHook; 14] = [
    &NetworkHook,
    &EnvironmentHook,
    &DevicesHook,
    &UserHook,
    &DirectoriesHook,
    &IdentityHook,
    &VaultHook,
    &ConsulHook,
    &PayloadHook,
    &VolumesHook,
    &CsiPluginHook,
    &ArtifactsHook,
    &TemplatesHook,
    &ConfigHook,
];

/// The names of all hooks, for metrics.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    HOOKS.iter().map(|hook| hook.name())
}

/// Runs all hooks.
pub(crate) async fn prestart(setup: &TaskSetup) -> Result<TaskSpec, PrepareError> {
    check_task_name(&setup.task()?.name).map_err(|problem| PrepareError::Invalid(problem.to_owned()))?;
    let mut prepared = PreparedTask::default();
    for hook in HOOKS {
        let began = Instant::now();
        let outcome = hook.prestart(setup, &mut prepared).await;
        metrics::task_hook(hook.name(), outcome.is_ok(), began.elapsed());
        // First, because a variable that was left out may be why the hook has failed.
        prepared.variables.check_size().map_err(PrepareError::Invalid)?;
        outcome?;
    }
    spec::build(setup, prepared)
}

/// Returns the environment of a running task, without running all hooks again.
pub(crate) async fn environment(setup: &TaskSetup) -> Result<BTreeMap<String, String>, PrepareError> {
    let mut prepared = prepared_before(setup).await?;
    prepared.variables.env.extend(setup.identity.env());
    prepared.variables.env.extend(vault::env(setup)?);
    if let Some(templates) = &setup.templates {
        prepared.variables.env.extend(templates.env());
    }
    Ok(prepared.variables.env)
}

/// The variables of a running task, apart from those of its templates.
async fn prepared_before(setup: &TaskSetup) -> Result<PreparedTask, PrepareError> {
    let mut prepared = PreparedTask::default();
    let secrets = setup.identity.secrets();
    prepare_environment(setup, &mut prepared, secrets).await?;
    consul::add_env(setup, &mut prepared)?;
    // The task may run on although a device has failed.
    if let Err(error) = DevicesHook.prestart(setup, &mut prepared).await {
        warn!(alloc_id = %setup.alloc.id, error = error.into_message(), "devices of a running task are not available");
    }
    Ok(prepared)
}

/// Resumes the background work for a task that was recovered after a restart of the agent.
pub(crate) async fn resume(setup: &TaskSetup) -> Result<(), PrepareError> {
    let task = setup.task()?;
    if setup.dir.remount_secrets(&task.name, secrets_mib(task)) {
        warn!(alloc_id = %setup.alloc.id, task = task.name, "agent has another mount namespace than a running task: the task gets no new secrets");
    }
    identity::resume_socket(setup).await?;
    vault::resume(setup).await?;
    consul::start_replacement(setup)?;
    if setup.templates.is_none() && !identity::has_tokens(task) {
        return Ok(());
    }
    let mut prepared = prepared_before(setup).await?;
    identity::resume(setup, &mut prepared).await?;
    prepared.variables.env.extend(vault::env(setup)?);
    templates::resume(setup, &prepared)
}

/// Runs the `stop` functions of all hooks, in reverse order. Failures are logged.
pub(crate) async fn stop(dir: &AllocDir, alloc: &Allocation, task: &str) {
    for hook in HOOKS.iter().rev() {
        if let Err(error) = hook.stop(dir, task).await {
            warn!(alloc_id = %alloc.id, task, hook = hook.name(), error = ErrorChain(&error).to_string(), "task hook failed to stop");
        }
    }
}

/// Lets go of the volumes and CSI sockets of an allocation whose last task has ended.
pub(crate) fn release_volumes(context: &Context, alloc: &Allocation) {
    context.volumes.release(alloc.id);
    context.csi.mounts.end_use(|user| user == alloc.id);
    csi_plugin::clean_up(context, alloc);
}

/// The driver of a task.
pub(crate) fn driver<'a>(context: &'a Context, task: &Task) -> Result<&'a Arc<dyn Driver>, PrepareError> {
    let missing = || PrepareError::Invalid(format!("driver {:?} is not available on this node", task.driver));
    context.drivers.get(&task.driver).ok_or_else(missing)
}

fn secrets_mib(task: &Task) -> u64 {
    let configured = task.resources.as_ref().map_or(0, |resources| resources.secrets_mb);
    u64::try_from(configured).ok().filter(|mib| *mib > 0).unwrap_or(SECRETS_MIB)
}

/// Creates and mounts the task's directories.
struct DirectoriesHook;

#[async_trait]
impl TaskHook for DirectoriesHook {
    fn name(&self) -> &'static str {
        "task_dir"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let task = setup.task()?;
        let isolation = |task: &Task| Ok(driver(&setup.context, task)?.capabilities().fs_isolation);
        // Tasks without file system isolation access their directories by host paths, with the permissions of their
        // user.
        let needs_search = |task: &Task| !task.user.is_empty() && isolation(task) == Ok(FsIsolation::None);
        let searchable = setup.group()?.tasks.iter().any(needs_search);
        let (isolation, user) = (isolation(task)?, prepared.user.clone());
        let secrets_mib = secrets_mib(task);
        let uses_vault = task.vault.is_some();
        let (dir, task) = (setup.dir.clone(), task.name.clone());
        let created = start_step(move || {
            dir.create_shared(searchable)?;
            let reader = match isolation {
                // The driver rejects unknown users.
                FsIsolation::None | FsIsolation::Chroot => {
                    SecretsReader::HostUser(user.and_then(|user| orch_host::users::find(&user).ok()))
                }
                FsIsolation::Image => SecretsReader::ImageUser,
            };
            dir.create_task(&task, &reader, secrets_mib)?;
            if uses_vault {
                dir.create_vault(&task)?;
            }
            Ok::<_, Error>(())
        });
        match created.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(PrepareError::Setup(ErrorChain(&error).to_string())),
            Err(error) => Err(PrepareError::Setup(error.to_string())),
        }
    }

    async fn stop(&self, dir: &AllocDir, task: &str) -> Result<(), Error> {
        dir.unmount_task(task)
    }
}

/// Builds the environment, and with it the variables that other settings can refer to.
struct EnvironmentHook;

#[async_trait]
impl TaskHook for EnvironmentHook {
    fn name(&self) -> &'static str {
        "env"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        prepare_environment(setup, prepared, None).await
    }
}

/// Builds the environment. Reads the task's secrets unless they are given.
async fn prepare_environment(
    setup: &TaskSetup,
    prepared: &mut PreparedTask,
    secrets: Option<Arc<BTreeMap<String, String>>>,
) -> Result<(), PrepareError> {
    prepared.variables = variables(setup, &BTreeMap::new())?;
    let task = setup.task()?;
    if !task.secrets.is_empty() {
        let secrets = match secrets {
            Some(known) => known,
            None => Arc::new(secrets::read(setup, &prepared.variables).await?),
        };
        prepared.variables = variables(setup, &secrets)?;
        setup.identity.keep_secrets(secrets);
    }
    prepared.user = Some(prepared.variables.interpolate(&task.user)).filter(|user| !user.is_empty());
    Ok(())
}

/// The variables that the services of a task or group can refer to. `is_read` tells whether the task's templates and
/// secrets have been read since the start of the agent.
pub(crate) fn service_variables(setup: &TaskSetup, is_read: bool) -> ServiceVariables {
    let rendered = setup.templates.as_ref().map(|templates| templates.env()).unwrap_or_default();
    let with = |secrets: &BTreeMap<String, String>| {
        // The task fails with the same error when it is prepared.
        let mut variables = variables(setup, secrets).unwrap_or_default();
        variables.env.extend(rendered.clone());
        variables
    };
    ServiceVariables {
        public: with(&BTreeMap::new()),
        with_secrets: setup.identity.secrets().as_deref().map(with),
        is_incomplete: !is_read && setup.task().is_ok_and(has_late_variables),
    }
}

/// Whether some variables of a task come from its templates or secrets.
pub(crate) fn has_late_variables(task: &Task) -> bool {
    !task.secrets.is_empty() || task.templates.iter().any(|template| template.envvars)
}

/// Waits until the secrets and templates of a task that was [resumed](resume) have been read.
pub(crate) async fn read_late_variables(setup: &TaskSetup) -> Result<(), PrepareError> {
    prepare_environment(setup, &mut PreparedTask::default(), setup.identity.secrets()).await?;
    match &setup.templates {
        Some(templates) => templates.wait_ready().await,
        None => Ok(()),
    }
}

/// The variables of a task, with the values of its `secret` blocks.
fn variables(setup: &TaskSetup, secrets: &BTreeMap<String, String>) -> Result<Variables, PrepareError> {
    let context = &setup.context;
    let task = setup.task()?;
    let description = Arc::clone(&context.description.borrow());
    Ok(env::build(&EnvInputs {
        alloc: &setup.alloc,
        group: setup.group()?,
        task,
        cores: &setup.cores()?,
        node_id: context.node_id,
        node: &description,
        region: &context.config.region,
        dirs: &setup.dir.task(&task.name),
        own_address: context.networks.address(setup.alloc.id),
        isolation: driver(context, task)?.capabilities().fs_isolation,
        host_env: &context.config.host_env,
        denylist: &context.config.env_denylist,
        secrets,
    }))
}

/// Rejects users on the node's denylist.
struct UserHook;

#[async_trait]
impl TaskHook for UserHook {
    fn name(&self) -> &'static str {
        "validate_user"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let driver = &setup.task()?.driver;
        let Some(user) = prepared.user.clone() else { return Ok(()) };
        if !setup.context.config.user_checked_drivers.contains(driver) {
            return Ok(());
        }
        let denylist = setup.context.config.user_denylist.clone();
        let denied = format!("running as {user:?} is not allowed for tasks of the driver {driver:?} on this node");
        match start_step(move || users::is_denied(&user, denylist.iter().map(String::as_str))).await {
            Ok(false) => Ok(()),
            Ok(true) => Err(PrepareError::Invalid(denied)),
            Err(error) => Err(PrepareError::Setup(error.to_string())),
        }
    }
}

/// Interpolates the driver's configuration and validates it.
struct ConfigHook;

#[async_trait]
impl TaskHook for ConfigHook {
    fn name(&self) -> &'static str {
        "validate"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let invalid = |error: &dyn std::error::Error| PrepareError::Invalid(ErrorChain(error).to_string());
        let task = setup.task()?;
        // Services get their values elsewhere, where no task can fail. Here they count towards the limit.
        for text in setup.group()?.services.iter().chain(&task.services).flat_map(interpolate::public_texts) {
            prepared.variables.interpolate(text);
        }
        prepared.config = prepared.variables.interpolate_config(&task.config).map_err(|error| invalid(&error))?;
        driver(&setup.context, task)?.validate(&prepared.config).map_err(|error| invalid(&error))
    }
}
