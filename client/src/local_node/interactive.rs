//! Commands inside tasks, and connections to their ports.

use async_trait::async_trait;
use orch_driver::ExecSpec;
use orch_model::AllocId;
use orch_node_api::Error;
use orch_node_api::local::{
    Connection, ExecControl, ExecRequest, ExecSession, InteractiveAccess, PortRequest, TerminalSize,
};

use super::Handle;
use super::error::RequestError;
use crate::alloc::hooks::interpolate::Variables;
use crate::alloc::runner::{AllocCommand, ExecTarget, TaskRequestError};

#[async_trait]
impl InteractiveAccess for Handle {
    async fn exec(&self, alloc: AllocId, request: ExecRequest) -> Result<ExecSession, Error> {
        Ok(self.start_exec(alloc, request).await?)
    }

    async fn connect_port(&self, alloc: AllocId, request: PortRequest) -> Result<Connection, Error> {
        Ok(self.connect(alloc, request).await?)
    }
}

impl Handle {
    async fn start_exec(&self, alloc: AllocId, request: ExecRequest) -> Result<ExecSession, RequestError> {
        if self.context.config.disable_remote_exec {
            return Err(RequestError::ExecDisabled);
        }
        let view = self.view(alloc)?;
        let ExecRequest { task, command, fill, terminal } = request;
        if view.task(&task).is_none() {
            return Err(TaskRequestError::UnknownTask(task).into());
        }
        if command.is_empty() {
            return Err(RequestError::NoCommand);
        }
        let ExecTarget { task, env } = view.request(|reply| AllocCommand::ExecTarget { task, reply }).await??;
        if !task.driver.capabilities().exec {
            return Err(RequestError::ExecUnsupported(task.driver.name()));
        }
        let variables = Variables { env, ..Variables::default() };
        let command = if fill { command.iter().map(|text| variables.interpolate(text)).collect() } else { command };
        let spec = ExecSpec { command, terminal, env: variables.env.into_iter().collect() };
        let session = task.driver.exec(&task.id, spec).await?;
        let orch_driver::ExecSession { stdin, stdout, stderr, control } = session;
        Ok(ExecSession { stdin, stdout, stderr, control: Box::new(DriverControl(control)) })
    }
}

/// The driver's control of a command, with API errors.
struct DriverControl(Box<dyn orch_driver::ExecControl>);

#[async_trait]
impl ExecControl for DriverControl {
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error> {
        Ok(self.0.resize(size).await.map_err(RequestError::from)?)
    }

    async fn wait(&mut self) -> Result<i32, Error> {
        Ok(self.0.wait().await.map_err(RequestError::from)?)
    }
}
