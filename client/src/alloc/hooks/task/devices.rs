//! Devices that the scheduler has assigned to a task.

use async_trait::async_trait;
use orch_driver::FsIsolation;
use orch_failure::ErrorChain;
use tokio::task::spawn_blocking;
use tracing::warn;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};

/// Reserves the devices of a task, and adds the variables by which it finds them.
pub(super) struct DevicesHook;

#[async_trait]
impl TaskHook for DevicesHook {
    fn name(&self) -> &'static str {
        "devices"
    }

    async fn prestart(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        let task = setup.task()?;
        let own: Vec<_> = setup.alloc.devices.iter().filter(|device| device.task == task.name).cloned().collect();
        if own.is_empty() {
            return Ok(());
        }
        let capabilities = super::driver(&setup.context, task)?.capabilities();
        if !capabilities.devices {
            return Err(PrepareError::Invalid(format!(
                "task {:?} requests devices, which its driver {:?} does not support",
                task.name, task.driver
            )));
        }
        let devices = setup.context.node.devices.clone();
        let reserved = spawn_blocking(move || devices.reserve(&own.iter().collect::<Vec<_>>())).await;
        let reserved = reserved.map_err(|error| PrepareError::Setup(error.to_string()))?;
        let reservation = reserved.map_err(|error| PrepareError::Setup(ErrorChain(&error).to_string()))?;
        prepared.variables.env.extend(reservation.env);
        if capabilities.fs_isolation == FsIsolation::None {
            let unset = reservation.unconfined_env.into_iter().filter(|(name, _)| !task.env.contains_key(name));
            prepared.variables.env.extend(unset);
        }
        prepared.devices = reservation.devices;
        Ok(())
    }

    async fn env(&self, setup: &TaskSetup, prepared: &mut PreparedTask) -> Result<(), PrepareError> {
        // The task may run on although a device has failed.
        if let Err(error) = self.prestart(setup, prepared).await {
            warn!(alloc_id = %setup.alloc.id, error = error.into_message(), "devices of a running task are not available");
        }
        Ok(())
    }
}
