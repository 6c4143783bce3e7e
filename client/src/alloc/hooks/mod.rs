//! Hooks: the steps that prepare a task for its start. They are in [`task`]; this module has their inputs and reports.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_driver::Driver;
use orch_model::Allocation;
use orch_model::allocation::EventKind;
use orch_model::job::{Task, TaskGroup};
use orch_thread_safe::ThreadSafe;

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

use self::env::EnvInputs;
use self::interpolate::Variables;
use self::task::{Prefetched, TaskIdentity, TaskVault, TemplateWatch};
use crate::alloc::dir::AllocDir;
use crate::context::Context;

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

    /// The variables of the task, with the values of its `secret` blocks.
    fn variables(&self, secrets: &BTreeMap<String, String>) -> Result<Variables, PrepareError> {
        let context = &self.context;
        let task = self.task()?;
        let description = Arc::clone(&context.description.borrow());
        Ok(env::build(&EnvInputs {
            alloc: &self.alloc,
            group: self.group()?,
            task,
            cores: &self.cores()?,
            node_id: context.node_id,
            node: &description,
            region: &context.config.region,
            dirs: &self.dir.task(&task.name),
            own_address: context.networks.address(self.alloc.id),
            isolation: driver(context, task)?.capabilities().fs_isolation,
            host_env: &context.config.host_env,
            denylist: &context.config.env_denylist,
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
    context.drivers.get(&task.driver).ok_or_else(missing)
}
