//! Data that drivers keep from one run of a task to the next, such as the volumes that an image declares.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use orch_failure::ErrorChain;
use orch_model::{AllocId, Allocation};
use parking_lot::Mutex;
use tracing::warn;

use super::{AllocHook, PreparedAlloc};
use crate::alloc::hooks::{PrepareError, TaskSetup};
use crate::context::Context;
use crate::state::StoredTask;

/// Has the allocation's drivers remove that data at its end. Each driver's sweep finds what this hook misses.
#[derive(Debug, Default)]
pub(super) struct DriverStorageHook {
    /// Only these drivers are asked, so that an engine that hangs delays no allocation of another driver.
    drivers: Mutex<BTreeSet<String>>,
}

#[async_trait]
impl AllocHook for DriverStorageHook {
    fn name(&self) -> &'static str {
        "driver_storage"
    }

    fn restore(&mut self, _context: &Context, alloc: &Arc<Allocation>, _tasks: &[Option<StoredTask>]) {
        let tasks = alloc.task_group().into_iter().flat_map(|group| &group.tasks);
        self.drivers.get_mut().extend(tasks.map(|task| task.driver.clone()));
    }

    async fn prerun(&self, setup: &TaskSetup, _prepared: &mut PreparedAlloc) -> Result<(), PrepareError> {
        let driver = setup.task()?.driver.clone();
        self.drivers.lock().insert(driver);
        Ok(())
    }

    async fn postrun(&self, context: &Context, alloc: AllocId) {
        let names = std::mem::take(&mut *self.drivers.lock());
        for driver in names.iter().filter_map(|name| context.node.drivers.get(name)) {
            if let Err(error) = driver.remove_storage(alloc).await {
                warn!(alloc_id = %alloc, driver = driver.name(), error = %ErrorChain(&error), "cannot remove the volumes of an ended allocation");
            }
        }
    }
}
