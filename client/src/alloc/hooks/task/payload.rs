//! The payload of a dispatched job.

use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orch_driver::start_step;
use orch_template::Sandbox;

use super::{PrepareError, PreparedTask, TaskHook, TaskSetup};

/// Writes the payload into the file that the task's `dispatch_payload` block names.
pub(super) struct PayloadHook;

#[async_trait]
impl TaskHook for PayloadHook {
    fn name(&self) -> &'static str {
        "dispatch_payload"
    }

    async fn prestart(&self, setup: &TaskSetup, _: &mut PreparedTask) -> Result<(), PrepareError> {
        let task = setup.task()?;
        let (Some(config), Some(payload)) = (&task.dispatch_payload, &setup.alloc.job.payload) else { return Ok(()) };
        let content = BASE64_STANDARD
            .decode(payload)
            .map_err(|error| PrepareError::Invalid(format!("the payload is not in base64: {error}")))?;
        let dirs = setup.dir.task(&task.name);
        let path = std::path::Path::new("local").join(&config.file);
        let sandbox = Sandbox::new(dirs.task, dirs.shared);
        match start_step(move || sandbox.write_file(&path, &content, 0o777)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(PrepareError::Setup(error)),
            Err(error) => Err(PrepareError::Setup(error.to_string())),
        }
    }
}
