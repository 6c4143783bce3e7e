//! Creates and starts containers. Handles names that are in use and limits that the host refuses.

use std::time::Duration;

use bollard::Docker;
use bollard::errors::Error as EngineError;
use bollard::models::ContainerInspectResponse;
use bollard::query_parameters::{
    CreateContainerOptions, RemoveContainerOptions, RenameContainerOptions, StartContainerOptions,
};
use orch_driver::{Error, TaskId};
use orch_failure::Backoff;
use tokio::time::sleep;
use tracing::{info, warn};

use crate::clamp::{HostLimits, clamp};
use crate::engine;
use crate::plan::{ContainerPlan, task_label};

/// First delay before another attempt with a name that is in use.
const RETRY_DELAY: Duration = Duration::from_millis(50);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Maximum number of limits that are lowered for one start: all ulimits and the OOM score.
const MAX_LOWERED_LIMITS: usize = 17;

/// A container that was started. It may have exited already.
#[derive(Debug)]
pub(crate) struct Launched {
    pub(crate) container: ContainerInspectResponse,
    pub(crate) warnings: Vec<String>,
}

/// Creates and starts the container of `plan`. Removes it again if the start fails.
///
/// If the container of the same run is running already, it is adopted: an earlier agent may have crashed before it
/// saved the handle.
pub(crate) async fn launch(
    docker: &Docker,
    id: &TaskId,
    node_id: &str,
    mut plan: ContainerPlan,
    attempts: u32,
) -> Result<Launched, Error> {
    let mut warnings = Vec::new();
    for _ in 0..=MAX_LOWERED_LIMITS {
        let name = match create(docker, id, node_id, &plan, attempts).await? {
            Created::New(created) => {
                // Such as a limit that the kernel cannot enforce. Each attempt has the same.
                let new: Vec<_> = created.warnings.into_iter().filter(|warning| !warnings.contains(warning)).collect();
                warnings.extend(new);
                created.id
            }
            Created::Running(container) => return Ok(Launched { container: *container, warnings }),
        };
        let guard = RemoveUnlessStarted { docker, name: Some(name.clone()) };
        match docker.start_container(&name, None::<StartContainerOptions>).await {
            Ok(()) => {
                let container = engine::inspect(docker, &name).await;
                let container = container.map_err(|error| start_failed("inspecting the container", &error))?;
                guard.keep();
                return Ok(Launched { container, warnings });
            }
            Err(error) => {
                // The next attempt creates a new container with the lowered limit, and needs the name.
                guard.remove().await;
                let Some(warning) = clamp(&engine::describe(&error), &mut plan.body, HostLimits::of_this_process())
                else {
                    return Err(start_failed("starting the container", &error));
                };
                warn!(alloc_id = %id.alloc_id, task = id.task, warning, "lowered a resource limit of a task that the host refuses");
                warnings.push(warning);
            }
        }
    }
    let message = format!("the host refuses too many resource limits of the task: {}", warnings.join("; "));
    Err(Error::StartFailed { message, recoverable: false })
}

enum Created {
    /// A new container, which is not started yet.
    New(bollard::models::ContainerCreateResponse),
    /// The container was started earlier.
    Running(Box<ContainerInspectResponse>),
}

/// Creates the container. While its name is in use, makes up to `attempts` attempts to free the name.
async fn create(
    docker: &Docker,
    id: &TaskId,
    node_id: &str,
    plan: &ContainerPlan,
    attempts: u32,
) -> Result<Created, Error> {
    let mut backoff = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
    let mut attempt = 1;
    loop {
        let options = CreateContainerOptions { name: Some(plan.name.clone()), platform: plan.platform.clone() };
        match docker.create_container(Some(options), plan.body.clone()).await {
            Ok(created) => return Ok(Created::New(created)),
            Err(error) if engine::is_conflict(&error) && attempt <= attempts => {
                if let Some(running) = free_name(docker, id, node_id, &plan.name).await? {
                    return Ok(Created::Running(Box::new(running)));
                }
            }
            Err(error) => return Err(start_failed("creating the container", &error)),
        }
        // The first retry needs no delay: the name has usually just been freed.
        if attempt > 1 {
            sleep(backoff.next_delay()).await;
        }
        attempt += 1;
    }
}

/// Frees the name of a new container: removes the container that has the name, or renames it if it is of an earlier
/// run.
///
/// Returns the existing container if it is of the same run and running.
async fn free_name(
    docker: &Docker,
    id: &TaskId,
    node_id: &str,
    name: &str,
) -> Result<Option<ContainerInspectResponse>, Error> {
    let found = match engine::inspect(docker, name).await {
        Ok(found) => found,
        Err(error) if engine::is_missing(&error) => return Ok(None),
        Err(error) => return Err(start_failed(&format!("inspecting the container {name}"), &error)),
    };
    let label = task_label(found.config.as_ref().and_then(|config| config.labels.as_ref()), node_id);
    let running = found.state.as_ref().and_then(|state| state.running) == Some(true);
    let Some(label) = label else {
        let message = format!("the name {name} is used by a container that is not this node's");
        return Err(Error::StartFailed { message, recoverable: true });
    };
    let outcome = if label.id.run != id.run {
        // Renamed, not removed: the agent may still ask for its exit status.
        let options = RenameContainerOptions { name: format!("{name}.{}", label.id.run) };
        docker.rename_container(name, options).await
    } else if running {
        return Ok(Some(found));
    } else {
        info!(alloc_id = %id.alloc_id, task = id.task, "removing the container of an earlier start attempt");
        docker.remove_container(name, Some(force_removal())).await
    };
    match outcome {
        Ok(()) => Ok(None),
        // The container was removed or renamed in the meantime. The next attempt to create the container decides.
        Err(error) if engine::is_missing(&error) || engine::is_conflict(&error) => Ok(None),
        Err(error) => Err(start_failed(&format!("removing or renaming the container {name}"), &error)),
    }
}

/// Options for removing a container that may be running, together with its anonymous volumes.
pub(crate) fn force_removal() -> RemoveContainerOptions {
    RemoveContainerOptions { force: true, v: true, ..RemoveContainerOptions::default() }
}

/// Removes a created container on drop, unless it was started.
struct RemoveUnlessStarted<'d> {
    docker: &'d Docker,
    name: Option<String>,
}

impl RemoveUnlessStarted<'_> {
    fn keep(mut self) {
        self.name = None;
    }

    async fn remove(mut self) {
        if let Some(name) = self.name.take() {
            remove(self.docker.clone(), name).await;
        }
    }
}

impl Drop for RemoveUnlessStarted<'_> {
    /// Runs when the future that starts the task is dropped.
    fn drop(&mut self) {
        if let (Some(name), Ok(runtime)) = (self.name.take(), tokio::runtime::Handle::try_current()) {
            drop(runtime.spawn(remove(self.docker.clone(), name)));
        }
    }
}

async fn remove(docker: Docker, name: String) {
    match docker.remove_container(&name, Some(force_removal())).await {
        Ok(()) => {}
        Err(error) if engine::is_missing(&error) => {}
        Err(error) => warn!(name, error = engine::describe(&error), "cannot remove a container that failed to start"),
    }
}

/// Converts an error during `operation`. Retrying does not help against a bad request or a missing program.
fn start_failed(operation: &str, error: &EngineError) -> Error {
    let message = engine::describe(error);
    let permanent = ["no such file or directory", "executable file not found", "permission denied", "not a directory"];
    let recoverable = engine::http_status(error) != Some(400) && !permanent.iter().any(|part| message.contains(part));
    Error::StartFailed { message: format!("{operation} failed: {message}"), recoverable }
}
