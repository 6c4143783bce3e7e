//! Hooks of allocations: they set up what the tasks of one allocation share, and undo it after the last task.
//!
//! To add one, implement [`AllocHook`] in a new file here, and list it in [`AllocHooks::new`].

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use orch_model::{AllocId, Allocation};

mod csi_volumes;
mod directory;
mod driver_storage;
mod network;
mod volume_claims;

pub(crate) use self::csi_volumes::watch as watch_mounts;
pub(super) use self::directory::create as create_directory;
pub(crate) use self::network::behind_sidecar;
pub(super) use self::network::hostname;

use super::{PrepareError, TaskSetup, measured};
use crate::context::Context;
use crate::state::StoredTask;

/// Sets up and removes one resource of an allocation. Each allocation has an instance of its own.
///
/// The agent may crash at any point, so each method must be idempotent.
#[async_trait]
pub(crate) trait AllocHook: Debug + Send + Sync {
    /// The hook's name in metrics.
    fn name(&self) -> &'static str;

    /// Takes over from an earlier runner, whose records of the tasks are `tasks`. Not called for a new allocation.
    ///
    /// It is synchronous, so that it has ended before the runner of the next allocation is created.
    fn restore(&mut self, _context: &Context, _alloc: &Arc<Allocation>, _tasks: &[Option<StoredTask>]) {}

    /// Makes the resource ready for the task of `setup`, before that task's hooks.
    ///
    /// It runs before each start of each task, so a restart repairs what was lost, and an error is that task's
    /// failure, to which its restart policy applies. Calls for several tasks may overlap, and a call is dropped when
    /// its task is killed. A task that is recovered after a restart of the agent gets no call.
    async fn prerun(&self, setup: &TaskSetup, prepared: &mut PreparedAlloc) -> Result<(), PrepareError>;

    /// Removes the resource once all tasks have ended for good, including the poststop tasks.
    ///
    /// It also runs if `prerun` has failed or never ran, and once more with the removal of the allocation, for which
    /// there may have been no runner. It does not run when the agent stops.
    async fn postrun(&self, _context: &Context, _alloc: AllocId) {}
}

/// Results of the allocation's hooks for the hooks of a task.
#[derive(Debug, Default)]
pub(crate) struct PreparedAlloc {
    /// Host paths of the task's CSI volumes, by their names in the group.
    pub(super) csi_paths: BTreeMap<String, PathBuf>,
}

/// The hooks of one allocation.
#[derive(Debug)]
pub(crate) struct AllocHooks(Vec<Box<dyn AllocHook>>);

impl AllocHooks {
    /// All hooks, in the order of `prerun`.
    pub(crate) fn new() -> Self {
        Self(vec![
            Box::new(network::NetworkHook::default()),
            Box::new(directory::DirectoryHook),
            Box::new(driver_storage::DriverStorageHook::default()),
            Box::new(volume_claims::VolumeClaimsHook),
            Box::new(csi_volumes::CsiVolumesHook),
        ])
    }

    #[cfg(test)]
    pub(crate) fn push(&mut self, hook: Box<dyn AllocHook>) {
        self.0.push(hook);
    }

    pub(super) fn into_names(self) -> impl Iterator<Item = &'static str> {
        self.0.into_iter().map(|hook| hook.name())
    }

    pub(crate) fn restore(&mut self, context: &Context, alloc: &Arc<Allocation>, tasks: &[Option<StoredTask>]) {
        self.0.iter_mut().for_each(|hook| hook.restore(context, alloc, tasks));
    }

    /// Runs the hooks in order, up to the first that fails.
    pub(super) async fn prerun(&self, setup: &TaskSetup) -> Result<PreparedAlloc, PrepareError> {
        let mut prepared = PreparedAlloc::default();
        for hook in &self.0 {
            measured(hook.name(), hook.prerun(setup, &mut prepared)).await?;
        }
        Ok(prepared)
    }

    /// Runs all hooks, in reverse order.
    pub(crate) async fn postrun(&self, context: &Context, alloc: AllocId) {
        for hook in self.0.iter().rev() {
            hook.postrun(context, alloc).await;
        }
    }
}
