//! The directory of an allocation, with the part that its tasks share.

use async_trait::async_trait;
use orch_driver::{FsIsolation, start_step};
use orch_failure::ErrorChain;
use orch_model::job::Task;

use super::{AllocHook, PreparedAlloc};
use crate::alloc::hooks::{PrepareError, TaskSetup, driver};

/// Has no `postrun`: logs and data stay until the allocation is garbage collected.
#[derive(Debug)]
pub(super) struct DirectoryHook;

#[async_trait]
impl AllocHook for DirectoryHook {
    fn name(&self) -> &'static str {
        "alloc_dir"
    }

    async fn prerun(&self, setup: &TaskSetup, _prepared: &mut PreparedAlloc) -> Result<(), PrepareError> {
        create(setup).await
    }
}

pub(crate) async fn create(setup: &TaskSetup) -> Result<(), PrepareError> {
    let isolation = |task: &Task| driver(&setup.context, task).map(|driver| driver.capabilities().fs_isolation);
    // Tasks without file system isolation access their directories by host paths, with the permissions of their user.
    let needs_search = |task: &Task| !task.user.is_empty() && isolation(task) == Ok(FsIsolation::None);
    let searchable = setup.group()?.tasks.iter().any(needs_search);
    let dir = setup.dir.clone();
    let created = start_step(move || dir.create_shared(searchable)).await;
    let created = created.map_err(|error| PrepareError::Setup(error.to_string()))?;
    created.map_err(|error| PrepareError::Setup(ErrorChain(&error).to_string()))
}
