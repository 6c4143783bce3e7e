//! Hooks of tasks: the steps that prepare one task for its start.
//!
//! To add one, implement [`TaskHook`] in a new file here, and list it in [`HOOKS`].

use std::collections::BTreeMap;

use async_trait::async_trait;
use orch_driver::{TaskDevice, TaskMount, TaskSpec};
use orch_failure::ErrorChain;
use tracing::warn;

mod artifacts;
mod config;
mod consul;
mod csi_plugin;
mod devices;
mod directories;
mod environment;
mod identity;
mod payload;
mod prefetch;
mod private_file;
mod secrets;
mod spec;
mod templates;
mod users;
mod variables;
mod vault;
mod volumes;

pub(crate) use self::csi_plugin::supervise as supervise_plugin;
pub(crate) use self::environment::{has_late_variables, read_late_variables, service_variables};
pub(crate) use self::identity::TaskIdentity;
pub(crate) use self::prefetch::{Prefetched, has_downloads, needs_link, prefetch};
pub(crate) use self::templates::TemplateWatch;
pub(crate) use self::vault::{TaskVault, revoke_token as revoke_vault_token};

use super::allocation::PreparedAlloc;
use super::interpolate::Variables;
use super::{Changed, Effects, PrepareError, TaskReport, TaskSetup, driver, measured};
use crate::error::Error;

/// Results of the hooks so far.
#[derive(Debug, Default)]
struct PreparedTask {
    alloc: PreparedAlloc,
    variables: Variables,
    config: BTreeMap<String, serde_json::Value>,
    user: Option<String>,
    denied_uids: Vec<u32>,
    mounts: Vec<TaskMount>,
    devices: Vec<TaskDevice>,
}

/// A step of preparing a task. Each method must be idempotent.
#[async_trait]
trait TaskHook: Send + Sync {
    /// The hook's name in logs and metrics.
    fn name(&self) -> &'static str;

    /// Runs before each start of the task. It is dropped when the task is killed.
    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError>;

    /// Adds the variables that `prestart` has given a running task, for commands that run inside that task.
    async fn env(&self, _setup: &TaskSetup, _prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        Ok(())
    }

    /// Restarts the background work of `prestart` for a task that was recovered after a restart of the agent.
    ///
    /// Later hooks wait for it, so it should not wait for a server.
    async fn resume(&self, _setup: &TaskSetup) -> Result<(), PrepareError> {
        Ok(())
    }

    /// Releases resources once the task has ended for good, instead of with the removal of the allocation.
    async fn stop(&self, _setup: &TaskSetup) -> Result<(), Error> {
        Ok(())
    }
}

/// All hooks, in order.
const HOOKS: &[&dyn TaskHook] = &[
    &environment::EnvironmentHook,
    &devices::DevicesHook,
    &users::UserHook,
    &directories::DirectoriesHook,
    &identity::IdentityHook,
    &vault::VaultHook,
    &consul::ConsulHook,
    &payload::PayloadHook,
    &volumes::VolumesHook,
    &csi_plugin::CsiPluginHook,
    &artifacts::ArtifactsHook,
    &templates::TemplatesHook,
    &config::ConfigHook,
];

pub(super) fn names() -> impl Iterator<Item = &'static str> {
    HOOKS.iter().map(|hook| hook.name())
}

/// Runs the `prestart` functions of all hooks, up to the first that fails.
pub(super) async fn prestart(setup: &TaskSetup, alloc: PreparedAlloc) -> Result<TaskSpec, PrepareError> {
    let mut prepared = PreparedTask { alloc, ..PreparedTask::default() };
    for hook in HOOKS {
        let outcome = measured(hook.name(), hook.prestart(setup, &mut prepared)).await;
        // First, because a variable that was left out may be why the hook has failed.
        prepared.variables.check_size().map_err(PrepareError::Invalid)?;
        outcome?;
    }
    spec::build(setup, prepared)
}

/// Returns the environment of a running task.
pub(crate) async fn environment(setup: &TaskSetup) -> Result<BTreeMap<String, String>, PrepareError> {
    Ok(running_variables(setup).await?.env)
}

/// The variables of a running task. Reads its `secret` blocks, unless this agent has read them before.
async fn running_variables(setup: &TaskSetup) -> Result<Variables, PrepareError> {
    let mut prepared = PreparedTask::default();
    for hook in HOOKS {
        hook.env(setup, &mut prepared).await?;
    }
    Ok(prepared.variables)
}

/// Resumes the background work for a task that was recovered after a restart of the agent.
pub(crate) async fn resume(setup: &TaskSetup) -> Result<(), PrepareError> {
    for hook in HOOKS {
        hook.resume(setup).await?;
    }
    // Last, because it may wait for a server: the `secret` blocks are read again, for a restart without a server.
    // For a task with templates, their hook has done that already.
    if setup.templates.is_none() && identity::has_tokens(setup.task()?) {
        running_variables(setup).await?;
    }
    Ok(())
}

/// Runs the `stop` functions of all hooks, in reverse order. Failures are logged.
pub(crate) async fn stop(setup: &TaskSetup) {
    for hook in HOOKS.iter().rev() {
        if let Err(error) = hook.stop(setup).await {
            let task = setup.task().map_or("", |task| task.name.as_str());
            warn!(alloc_id = %setup.alloc.id, task, hook = hook.name(), error = ErrorChain(&error).to_string(), "task hook failed to stop");
        }
    }
}
