//! Hooks: the steps around the runs of tasks.
//!
//! - [`allocation`]: what the tasks of one allocation share, such as its network and its volumes.
//! - [`task`]: what one task needs, such as its environment, tokens, artifacts and templates.
//!
//! Before each start of a task, [`prepare`] runs the hooks of the allocation, then the hooks of the task. After the last
//! task has ended, both are undone in reverse order. The other files here are their common inputs, errors and reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_driver::{Driver, TaskSpec};
use orch_model::Allocation;
use orch_model::allocation::{Diagnosis, EventCode};
use orch_model::job::{Task, TaskGroup, VolumeMount, check_task_name};
use orch_thread_safe::ThreadSafe;
use tokio::time::Instant;

pub(crate) mod allocation;
mod effects;
mod env;
mod error;
pub(crate) mod interpolate;
mod report;
pub(crate) mod task;

pub(crate) use self::effects::{Changed, Effects};
pub(crate) use self::env::restore_group_meta;
pub(crate) use self::error::PrepareError;
pub(crate) use self::report::{TaskReport, TaskReporter};

use self::allocation::AllocHooks;
use self::env::EnvInputs;
use self::interpolate::Variables;
use self::task::{Prefetched, TaskIdentity, TaskVault, TemplateWatch};
use crate::alloc::dir::AllocDir;
use crate::context::Context;
use crate::metrics;

/// Runs all hooks for one start of a task.
pub(crate) async fn prepare(alloc_hooks: &AllocHooks, setup: &TaskSetup) -> Result<TaskSpec, PrepareError> {
    check_task_name(&setup.task()?.name).map_err(|problem| PrepareError::Invalid(problem.to_owned()))?;
    let prepared = alloc_hooks.prerun(setup).await?;
    task::prestart(setup, prepared).await
}

/// The names of all hooks, for metrics.
pub(crate) fn names() -> impl Iterator<Item = &'static str> {
    AllocHooks::new().into_names().chain(task::names())
}

/// Runs a hook, and records its duration and outcome.
async fn measured(name: &'static str, run: impl Future<Output = Result<(), PrepareError>>) -> Result<(), PrepareError> {
    let began = Instant::now();
    let outcome = run.await;
    metrics::task_hook(name, outcome.is_ok(), began.elapsed());
    outcome
}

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

    /// The task's `volume_mount` blocks. An error if it has some and its driver cannot mount.
    fn volume_mounts(&self) -> Result<&[VolumeMount], PrepareError> {
        let task = self.task()?;
        if !task.volume_mounts.is_empty() && !driver(&self.context, task)?.capabilities().mounts {
            return Err(PrepareError::Invalid(format!(
                "task {:?} mounts volumes, which its driver {:?} does not support",
                task.name, task.driver
            )));
        }
        Ok(&task.volume_mounts)
    }

    /// A copy for background work that `templates`, `identity` or `vault` owns. It omits them, because a reference cycle
    /// is never dropped.
    fn for_background(&self) -> Self {
        Self { templates: None, identity: Arc::default(), vault: None, ..self.clone() }
    }

    /// Whether the node has no session with a server now.
    fn is_cut_off(&self) -> bool {
        !self.context.servers.is_connected()
    }

    /// Runs a download within the hours that the node allows for it.
    async fn in_download_window<F: Future>(&self, download: impl FnMut() -> F) -> F::Output {
        let announce = |window: String| {
            let subject = format!("the node's download window, {window}");
            self.reporter.wait(Diagnosis::new(EventCode::AwaitsDownloadWindow, subject));
        };
        crate::download_window::within(self.context.config.download_window, announce, download).await
    }

    /// The variables of the task, with the values of its `secret` blocks.
    fn variables(&self, secrets: &BTreeMap<String, String>) -> Result<Variables, PrepareError> {
        let context = &self.context;
        let task = self.task()?;
        let description = Arc::clone(&context.node.description.borrow());
        Ok(env::build(&EnvInputs {
            alloc: &self.alloc,
            group: self.group()?,
            task,
            cores: &self.cores()?,
            node_id: context.node.id,
            node: &description,
            region: &context.config.region,
            dirs: &self.dir.task(&task.name),
            own_address: context.networks.address(self.alloc.id),
            isolation: driver(context, task)?.capabilities().fs_isolation,
            host_env: &context.config.host_env,
            denylist: &context.config.env_denylist,
            allowlist: &context.config.env_allowlist,
            secrets,
        }))
    }

    /// The cores reserved for the task.
    fn cores(&self) -> Result<Vec<u16>, PrepareError> {
        let too_few = || PrepareError::Invalid("the allocation has fewer cores than its tasks need".to_owned());
        self.group()?.cores_of(self.index, &self.alloc.cores).ok_or_else(too_few)
    }
}

/// The driver of a task.
pub(crate) fn driver<'a>(context: &'a Context, task: &Task) -> Result<&'a Arc<dyn Driver>, PrepareError> {
    let missing = || PrepareError::Invalid(format!("driver {:?} is not available on this node", task.driver));
    context.node.drivers.get(&task.driver).ok_or_else(missing)
}
