//! The `config` block of a task.

use std::collections::BTreeSet;

use async_trait::async_trait;
use orch_driver::FsIsolation;
use orch_failure::ErrorChain;
use orch_model::driver::{Permission, Request};
use orch_model::job::Task;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, driver};
use crate::alloc::hooks::interpolate;

const ALLOWLIST_ADVICE: &str =
    "; for a variable of the agent, write `options = { \"env.allowlist\" = \"NAME\" }` in its `client` block";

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
        let driver = driver(&setup.context, task)?;
        prepared.config = prepared.variables.interpolate_config(&task.config).map_err(|error| {
            let is_sandbox = driver.capabilities().fs_isolation == FsIsolation::Chroot;
            PrepareError::Invalid(format!("{error}{}", if is_sandbox { ALLOWLIST_ADVICE } else { "" }))
        })?;
        check_permissions(task, &driver.permissions())?;
        driver.validate(&prepared.config).map_err(|error| invalid(&error))
    }
}

/// Fails if the operator has taken back a permission since the task was placed here.
fn check_permissions(task: &Task, given: &BTreeSet<Permission>) -> Result<(), PrepareError> {
    for Request { permission, setting } in task.requests() {
        if task.is_bound_to(permission) && !given.contains(&permission) {
            let advice = permission.advice(&task.driver);
            return Err(PrepareError::Invalid(format!("this node does not permit {setting}: {advice}")));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_task_starts_without_a_permission_only_if_it_never_needed_one() {
        let mut task = Task { driver: "exec".into(), user: "nobody:root".into(), ..Task::default() };
        check_permissions(&task, &BTreeSet::new()).unwrap();
        task.bind_to(Permission::SystemGroups);
        let error = check_permissions(&task, &BTreeSet::new()).unwrap_err();
        assert!(
            matches!(&error, PrepareError::Invalid(text) if text.contains("`denied_host_gids = \"\"`")),
            "{error:?}"
        );
        check_permissions(&task, &[Permission::SystemGroups].into()).unwrap();
    }
}
