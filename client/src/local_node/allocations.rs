//! Finding allocations, controlling their tasks, and collecting their directories.

use std::sync::Arc;

use async_trait::async_trait;
use orch_api::allocation::AllocHoldRequest;
use orch_api::service::CheckResult;
use orch_model::allocation::{ScheduleOverride, SchedulePause};
use orch_model::{AllocId, Allocation};
use orch_node_api::Error;
use orch_node_api::local::{AllocControl, ByteStream, RestartTarget};

use super::Handle;
use super::error::RequestError;
use crate::alloc::runner::{AllocCommand, HoldRequest, TaskRequestError};
use crate::event_loop::{CollectOutcome, LoopRequest};

#[async_trait]
impl AllocControl for Handle {
    fn has_alloc(&self, alloc: AllocId) -> bool {
        self.view_with_dir(alloc).is_ok()
    }

    fn alloc(&self, id: AllocId) -> Option<Arc<Allocation>> {
        self.view_with_dir(id).ok().map(|(view, _)| view.alloc)
    }

    async fn checks(&self, alloc: AllocId) -> Result<Vec<CheckResult>, Error> {
        match self.view(alloc)?.request(|reply| AllocCommand::CheckResults { reply }).await {
            Err(TaskRequestError::AllocEnded) => Ok(Vec::new()),
            results => Ok(results?),
        }
    }

    async fn restart(&self, alloc: AllocId, which: RestartTarget) -> Result<(), Error> {
        let (task, dead) = match which {
            RestartTarget::Task(name) => (Some(name), false),
            RestartTarget::Running => (None, false),
            RestartTarget::All => (None, true),
        };
        Ok(self.view(alloc)?.request(|reply| AllocCommand::Restart { task, dead, reply }).await??)
    }

    async fn signal(&self, alloc: AllocId, task: Option<&str>, signal: &str) -> Result<(), Error> {
        let view = self.view(alloc)?;
        if orch_host::signals::number(signal).is_none() {
            return Err(RequestError::InvalidSignal(signal.to_owned()).into());
        }
        let task = task.map(str::to_owned);
        let signal = signal.to_owned();
        Ok(view.request(|reply| AllocCommand::Signal { task, signal, reply }).await??)
    }

    async fn schedule(
        &self,
        alloc: AllocId,
        task: &str,
        wanted: Option<ScheduleOverride>,
    ) -> Result<SchedulePause, Error> {
        let view = self.view(alloc)?;
        let task = task.to_owned();
        if let Some(wanted) = wanted {
            return Ok(view.request(|reply| AllocCommand::OverrideSchedule { task, wanted, reply }).await??);
        }
        let tasks = view.alloc.task_group().map_or(&[][..], |group| &group.tasks);
        match tasks.iter().position(|known| known.name == task) {
            Some(index) => Ok(view.tasks.get(index).map(|state| state.paused).unwrap_or_default()),
            None => Err(TaskRequestError::UnknownTask(task).into()),
        }
    }

    async fn hold(&self, alloc: AllocId, task: Option<&str>, request: Option<&AllocHoldRequest>) -> Result<(), Error> {
        let hold = request.map(HoldRequest::parse).transpose().map_err(Error::invalid)?;
        let task = task.map(str::to_owned);
        Ok(self.view(alloc)?.request(|reply| AllocCommand::Hold { task, hold, reply }).await??)
    }

    async fn snapshot(&self, alloc: AllocId) -> Result<ByteStream, Error> {
        Ok(self.pack_data(alloc).await?)
    }

    async fn gc_alloc(&self, alloc: AllocId) -> Result<(), Error> {
        match self.request(|reply| LoopRequest::Collect { alloc: Some(alloc), reply }).await? {
            CollectOutcome::Collected => Ok(()),
            CollectOutcome::StillRunning => Err(RequestError::AllocNotEnded.into()),
            CollectOutcome::UnknownAlloc => Err(RequestError::UnknownAlloc(alloc).into()),
        }
    }

    async fn gc(&self) -> Result<(), Error> {
        self.request(|reply| LoopRequest::Collect { alloc: None, reply }).await?;
        Ok(())
    }
}
