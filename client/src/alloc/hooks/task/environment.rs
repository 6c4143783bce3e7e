//! The environment of a task, with the values of its `secret` blocks.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use orch_model::job::Task;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, secrets};
use crate::alloc::checks::plan::ServiceVariables;

/// Builds the environment, and with it the variables that other settings can refer to.
pub(super) struct EnvironmentHook;

#[async_trait]
impl TaskHook for EnvironmentHook {
    fn name(&self) -> &'static str {
        "env"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        prepare_environment(setup, prepared, None).await
    }

    async fn env(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        prepare_environment(setup, prepared, setup.identity.secrets()).await
    }
}

/// Builds the environment. Reads the task's secrets unless they are given.
async fn prepare_environment(
    setup: &TaskSetup,
    prepared: &mut PreparedTask,
    secrets: Option<Arc<BTreeMap<String, String>>>,
) -> Result<(), PrepareError> {
    prepared.variables = setup.variables(&BTreeMap::new())?;
    let task = setup.task()?;
    if !task.secrets.is_empty() {
        let secrets = match secrets {
            Some(known) => known,
            None => Arc::new(secrets::read(setup, &prepared.variables).await?),
        };
        prepared.variables = setup.variables(&secrets)?;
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
        let mut variables = setup.variables(secrets).unwrap_or_default();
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

/// Waits until the secrets and templates of a task that was [resumed](super::resume) have been read.
pub(crate) async fn read_late_variables(setup: &TaskSetup) -> Result<(), PrepareError> {
    prepare_environment(setup, &mut PreparedTask::default(), setup.identity.secrets()).await?;
    match &setup.templates {
        Some(templates) => templates.wait_ready().await,
        None => Ok(()),
    }
}
