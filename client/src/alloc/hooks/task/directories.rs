//! The directories of a task.

use async_trait::async_trait;
use orch_driver::{FsIsolation, start_step};
use orch_failure::ErrorChain;
use orch_model::job::Task;
use tracing::warn;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup, driver};
use crate::alloc::dir::SecretsReader;
use crate::error::Error;

/// Default size of a task's secrets directory, in MiB.
const SECRETS_MIB: u64 = 1;

/// Creates and mounts the task's directories.
pub(super) struct DirectoriesHook;

#[async_trait]
impl TaskHook for DirectoriesHook {
    fn name(&self) -> &'static str {
        "task_dir"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let task = setup.task()?;
        let isolation = driver(&setup.context, task)?.capabilities().fs_isolation;
        let user = prepared.user.clone();
        let secrets_mib = secrets_mib(task);
        let uses_vault = task.vault.is_some();
        let dir = setup.dir.clone();
        let task = task.name.clone();
        let created = start_step(move || {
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

    async fn resume(&self, setup: &TaskSetup) -> Result<(), PrepareError> {
        let task = setup.task()?;
        if setup.dir.remount_secrets(&task.name, secrets_mib(task)) {
            warn!(alloc_id = %setup.alloc.id, task = task.name, "agent has another mount namespace than a running task: the task gets no new secrets");
        }
        Ok(())
    }

    async fn stop(&self, setup: &TaskSetup) -> Result<(), Error> {
        setup.task().map_or(Ok(()), |task| setup.dir.unmount_task(&task.name))
    }
}

fn secrets_mib(task: &Task) -> u64 {
    let configured = task.resources.as_ref().map_or(0, |resources| resources.secrets_mb);
    u64::try_from(configured).ok().filter(|mib| *mib > 0).unwrap_or(SECRETS_MIB)
}
