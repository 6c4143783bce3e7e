//! The `config` block of a task.

use async_trait::async_trait;
use orch_failure::ErrorChain;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, driver};
use crate::alloc::hooks::interpolate;

/// Interpolates the driver's configuration and validates it.
pub(super) struct ConfigHook;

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
