//! A view of all allocations on this node. The agent's loop writes it, all others read.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, TaskState};
use orch_model::{AllocId, Allocation};
use parking_lot::RwLock;
use tokio::sync::{oneshot, watch};

use crate::alloc::runner::{AllocCommand, RunnerHandle, RunningTask, TaskRequestError};

/// Current state of one allocation.
#[derive(Debug, Clone)]
pub(crate) struct AllocView {
    pub(crate) alloc: Arc<Allocation>,
    /// `None` once all tasks have ended.
    pub(crate) runner: Option<RunnerHandle>,
    pub(crate) status: ClientStatus,
    /// Task states in the order of the group. Empty if none was reported yet.
    pub(crate) tasks: Arc<[TaskState]>,
    /// Whether garbage collection has removed the directory.
    pub(crate) collected: bool,
}

impl AllocView {
    /// The state of a task; `None` if the allocation has no task of that name.
    pub(crate) fn task(&self, name: &str) -> Option<TaskState> {
        let index = self.alloc.task_group()?.tasks.iter().position(|task| task.name == name)?;
        Some(self.tasks.get(index).cloned().unwrap_or_default())
    }

    /// Sends a command to the runner and waits for its reply.
    pub(crate) async fn request<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> AllocCommand,
    ) -> Result<T, TaskRequestError> {
        let runner = self.runner.as_ref().ok_or(TaskRequestError::AllocEnded)?;
        runner.request(command).await
    }

    /// The tasks that are running now.
    pub(crate) async fn running_tasks(&self) -> Result<Vec<RunningTask>, TaskRequestError> {
        match self.request(|reply| AllocCommand::RunningTasks { reply }).await {
            Err(TaskRequestError::AllocEnded) => Ok(Vec::new()),
            tasks => tasks,
        }
    }
}

/// The allocations of this node by ID; cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Registry {
    views: Arc<RwLock<BTreeMap<AllocId, AllocView>>>,
    changed: watch::Sender<()>,
}

impl Registry {
    pub(crate) fn get(&self, id: AllocId) -> Option<AllocView> {
        self.views.read().get(&id).cloned()
    }

    pub(crate) fn all(&self) -> Vec<AllocView> {
        self.views.read().values().cloned().collect()
    }

    pub(crate) fn running(&self) -> Vec<AllocView> {
        self.select(|view| view.status == ClientStatus::Running && view.runner.is_some())
    }

    pub(crate) fn select(&self, is_wanted: impl Fn(&AllocView) -> bool) -> Vec<AllocView> {
        self.views.read().values().filter(|view| is_wanted(view)).cloned().collect()
    }

    /// Number of allocations by status.
    pub(crate) fn counts(&self) -> BTreeMap<ClientStatus, u32> {
        let mut counts = BTreeMap::new();
        for view in self.views.read().values() {
            *counts.entry(view.status).or_default() += 1;
        }
        counts
    }

    pub(crate) fn set(&self, id: AllocId, view: AllocView) {
        self.views.write().insert(id, view);
        self.changed.send_replace(());
    }

    pub(crate) fn remove(&self, id: AllocId) {
        self.views.write().remove(&id);
        self.changed.send_replace(());
    }

    /// Notifies of every later change.
    pub(crate) fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}
