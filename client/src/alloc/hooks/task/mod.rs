//! Task hooks: the steps that prepare a task for its start, in order. All are idempotent.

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
    async fn stop(&self, _setup: &TaskSetup) -> Result<(), Error> {
        Ok(())
    }
}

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

/// Runs all hooks.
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
    environment::prepare_environment(setup, &mut prepared, secrets).await?;
    consul::add_env(setup, &mut prepared)?;
    // The task may run on although a device has failed.
    if let Err(error) = devices::DevicesHook.prestart(setup, &mut prepared).await {
        warn!(alloc_id = %setup.alloc.id, error = error.into_message(), "devices of a running task are not available");
    }
    Ok(prepared)
}

/// Resumes the background work for a task that was recovered after a restart of the agent.
pub(crate) async fn resume(setup: &TaskSetup) -> Result<(), PrepareError> {
    let task = setup.task()?;
    if setup.dir.remount_secrets(&task.name, directories::secrets_mib(task)) {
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
pub(crate) async fn stop(setup: &TaskSetup) {
    for hook in HOOKS.iter().rev() {
        if let Err(error) = hook.stop(setup).await {
            let task = setup.task().map_or("", |task| task.name.as_str());
            warn!(alloc_id = %setup.alloc.id, task, hook = hook.name(), error = ErrorChain(&error).to_string(), "task hook failed to stop");
        }
    }
}
