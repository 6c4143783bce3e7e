//! Watches running containers: waits for their exit and collects their output.

use std::sync::Arc;
use std::time::Duration;

use bollard::models::{ContainerInspectResponse, ContainerState, ContainerStateStatusEnum};
use bollard::query_parameters::{EventsOptions, WaitContainerOptions};
use futures::StreamExt;
use orch_driver::{ExitStatus, TaskId};
use orch_failure::Backoff;
use orch_model::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::sleep;
use tokio_util::task::AbortOnDropHandle;

use crate::dialect::Dialect;
use crate::engine::{self, Engine};
use crate::images::ImageGuard;
use crate::logs::{LogCollector, LogFileWatcher};
use crate::plan::{TaskLabel, task_label};
use crate::time;

/// After the exit, collecting output ends when the engine delivers nothing for this long.
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(10);
/// First delay before another request to an engine that did not respond.
const RETRY_DELAY: Duration = Duration::from_millis(100);
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Exit codes above this are the number of a signal, as in a shell.
const SIGNAL_EXIT_BASE: i64 = 128;
const SIGKILL: i32 = 9;

/// The container of one run of a task.
///
/// Its JSON is the driver's state in a `TaskHandle`, which has the start time itself.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct TaskContainer {
    #[serde(rename = "container")]
    pub(crate) id: String,
    /// ID of its image.
    pub(crate) image: String,
    #[serde(rename = "note")]
    pub(crate) label: TaskLabel,
    #[serde(skip)]
    pub(crate) started_at: Timestamp,
}

impl TaskContainer {
    /// `None` for containers that were never started, or not created by `node_id`.
    pub(crate) fn of(container: &ContainerInspectResponse, node_id: &str) -> Option<Self> {
        let label = task_label(container.config.as_ref()?.labels.as_ref(), node_id)?;
        let started_at = time::parse(container.state.as_ref()?.started_at.as_deref()?)?;
        Some(Self { id: container.id.clone()?, image: container.image.clone()?, label, started_at })
    }
}

/// A container that is watched until it is dropped.
#[derive(Debug)]
pub(crate) struct Task {
    pub(crate) container: TaskContainer,
    status: watch::Receiver<Option<ExitStatus>>,
    _watcher: AbortOnDropHandle<()>,
    _image: ImageGuard,
}

impl Task {
    /// Watches `container` and collects its output.
    pub(crate) fn watch(
        engine: &Arc<Engine>,
        log_watcher: &Arc<LogFileWatcher>,
        container: TaskContainer,
        image: ImageGuard,
    ) -> Self {
        let (sender, status) = watch::channel(None);
        let watcher = watch_until_exit(Arc::clone(engine), Arc::clone(log_watcher), container.clone(), sender);
        let watcher = AbortOnDropHandle::new(tokio::spawn(watcher));
        Self { container, status, _watcher: watcher, _image: image }
    }

    pub(crate) fn id(&self) -> &TaskId {
        &self.container.label.id
    }

    /// The exit status; `None` while the container is running or its output is still being collected.
    pub(crate) fn status(&self) -> Option<ExitStatus> {
        self.status.borrow().clone()
    }

    /// Waits for the exit, however long the engine is unavailable.
    pub(crate) async fn wait(&self) -> ExitStatus {
        let mut status = self.status.clone();
        let exited = status.wait_for(Option::is_some).await.map(|status| status.clone());
        // The watcher is only aborted together with the driver.
        exited.ok().flatten().unwrap_or_else(|| unknown_exit("the driver was closed"))
    }
}

async fn watch_until_exit(
    engine: Arc<Engine>,
    log_watcher: Arc<LogFileWatcher>,
    container: TaskContainer,
    sender: watch::Sender<Option<ExitStatus>>,
) {
    let (has_exited, exited) = watch::channel(false);
    let TaskContainer { id, label, started_at, .. } = container;
    let output = (!label.logs.disabled).then(|| {
        let collector = LogCollector::new(Arc::clone(&engine), log_watcher, id.clone(), label);
        AbortOnDropHandle::new(tokio::spawn(collector.run(exited, OUTPUT_TIMEOUT)))
    });
    let status = wait_for_exit(&engine, &id, started_at).await;
    has_exited.send_replace(true);
    if let Some(output) = output {
        // The task's next run appends to the same log files, so it may only start when this collector has finished.
        let _finished = output.await;
    }
    sender.send_replace(Some(status));
}

/// Waits until the engine reports that the container has exited or does not exist.
async fn wait_for_exit(engine: &Engine, container: &str, started_at: Timestamp) -> ExitStatus {
    let mut backoff = Backoff::new(RETRY_DELAY, MAX_RETRY_DELAY);
    let mut was_away = false;
    loop {
        match try_wait_for_exit(engine, container).await {
            Ok(Some(status)) if status.success() && was_away && !saw_exit(engine, container, started_at).await => {
                // A program that ends tidily on its signal has not done its work.
                return ExitStatus {
                    message: "the engine has stopped its container".to_owned(),
                    ..ExitStatus::default()
                };
            }
            Ok(Some(status)) => return status,
            Ok(None) => {
                was_away = false;
                backoff.reset();
            }
            Err(_unreachable) => {
                was_away = true;
                backoff.double();
            }
        }
        sleep(backoff.delay()).await;
    }
}

/// Whether an engine that was out of reach has run all the while. One that has restarted has forgotten its events.
async fn saw_exit(engine: &Engine, container: &str, started_at: Timestamp) -> bool {
    // Podman's containers do not end with its service.
    if engine.dialect != Dialect::Docker {
        return true;
    }
    let Ok(docker) = engine.client() else { return true };
    if docker.info().await.is_ok_and(|info| info.live_restore_enabled == Some(true)) {
        return true;
    }
    let seconds = |time: Timestamp| time.0 / 1_000_000_000;
    let filters =
        [("container", container), ("event", "die")].map(|(name, value)| (name.to_owned(), vec![value.to_owned()]));
    let options = EventsOptions {
        since: Some((seconds(started_at) - 1).to_string()),
        until: Some((seconds(time::now()) + 1).to_string()),
        filters: Some(filters.into()),
    };
    docker.events(Some(options)).next().await.is_some_and(|event| event.is_ok())
}

/// Returns `None` if the engine ended the request while the container is running.
async fn try_wait_for_exit(engine: &Engine, container: &str) -> Result<Option<ExitStatus>, bollard::errors::Error> {
    let docker = engine.client()?;
    let options = WaitContainerOptions { condition: "not-running".to_owned() };
    // The result has only an exit code. Inspecting the container also returns the reason, or that it does not exist.
    let _code = docker.wait_container(container, Some(options)).next().await;
    match engine::inspect(&docker, container).await {
        // What Podman 4 says after a power cut.
        Ok(found) if found.state.as_ref().and_then(|state| state.status) == Some(ContainerStateStatusEnum::CREATED) => {
            Ok(Some(unknown_exit("the engine has reset its container")))
        }
        Ok(found) => match (exit_status(&found, engine.dialect), found.id) {
            (Some(status), Some(id)) if status.signal == Some(SIGKILL) => {
                Ok(Some(with_cause_of_kill(status, id).await))
            }
            (status, _) => Ok(status),
        },
        Err(error) if engine::is_missing(&error) => {
            Ok(Some(unknown_exit("its container was removed by another program")))
        }
        Err(error) => Err(error),
    }
}

/// The engine does not say whose memory has run out, and has removed the container's control group.
async fn with_cause_of_kill(status: ExitStatus, id: String) -> ExitStatus {
    let is_node_oom = tokio::task::spawn_blocking(move || orch_host::oom::was_killed_for_others(&id)).await;
    if is_node_oom.unwrap_or(false) { status.of_node_oom() } else { status }
}

fn unknown_exit(reason: &str) -> ExitStatus {
    ExitStatus { message: format!("exit status is not known: {reason}"), ..ExitStatus::default() }
}

/// The exit status of a container; `None` if it has not exited.
pub(crate) fn exit_status(container: &ContainerInspectResponse, dialect: Dialect) -> Option<ExitStatus> {
    let state = container.state.as_ref()?;
    if !has_exited(state) {
        return None;
    }
    let code = state.exit_code.unwrap_or_default();
    let oom_killed = state.oom_killed.unwrap_or(false);
    let error = state.error.as_deref().filter(|error| !error.is_empty());
    let message = match error {
        Some(error) => error.to_owned(),
        None if oom_killed => ExitStatus::OOM_KILLED.to_owned(),
        None if code != 0 && dialect == Dialect::Docker => {
            format!("Docker container exited with non-zero exit code: {code}")
        }
        None => String::new(),
    };
    // The engine reports signals only as part of the exit code.
    let signal = i32::try_from(code - SIGNAL_EXIT_BASE).ok();
    let signal = signal.filter(|signal| orch_host::signals::name(*signal).is_some());
    Some(ExitStatus { code: i32::try_from(code).ok(), signal, oom_killed, is_node_oom: false, message })
}

fn has_exited(state: &ContainerState) -> bool {
    match state.status {
        Some(ContainerStateStatusEnum::EXITED | ContainerStateStatusEnum::DEAD) => true,
        Some(
            ContainerStateStatusEnum::EMPTY
            | ContainerStateStatusEnum::CREATED
            | ContainerStateStatusEnum::RUNNING
            | ContainerStateStatusEnum::PAUSED
            | ContainerStateStatusEnum::RESTARTING
            | ContainerStateStatusEnum::REMOVING
            | ContainerStateStatusEnum::STOPPING,
        ) => false,
        None => !state.running.unwrap_or(true),
    }
}

#[cfg(test)]
mod tests {
    use orch_driver::LogSpec;
    use serde_json::json;

    use super::*;

    #[test]
    fn stored_handles_keep_their_field_names() {
        let label = TaskLabel { id: TaskId::default(), logs: LogSpec::default(), pinned: false };
        let id = "c1".to_owned();
        let image = "i1".to_owned();
        let started_at = Timestamp(1);
        let container = TaskContainer { id, image, label: label.clone(), started_at };
        let stored = json!({"container": "c1", "image": "i1", "note": label});
        assert_eq!(serde_json::to_value(container).unwrap(), stored);
    }

    fn status(state: ContainerStateStatusEnum, exit_code: i64, oom_killed: bool) -> Option<ExitStatus> {
        let state = ContainerState {
            status: Some(state),
            exit_code: Some(exit_code),
            oom_killed: Some(oom_killed),
            ..ContainerState::default()
        };
        exit_status(
            &ContainerInspectResponse { state: Some(state), ..ContainerInspectResponse::default() },
            Dialect::Docker,
        )
    }

    #[test]
    fn an_exit_status_has_code_signal_and_oom_kill() {
        assert_eq!(status(ContainerStateStatusEnum::RUNNING, 0, false), None);
        let exited = |code, oom| status(ContainerStateStatusEnum::EXITED, code, oom).unwrap();
        assert!(exited(0, false).success());
        let failed = exited(7, false);
        assert_eq!((failed.code, failed.signal), (Some(7), None));
        assert_eq!(failed.message, "Docker container exited with non-zero exit code: 7");
        let killed = exited(137, true);
        assert_eq!((killed.code, killed.signal, killed.oom_killed), (Some(137), Some(9), true));
        assert_eq!(killed.message, "OOM Killed");
        assert_eq!(exited(255, false).signal, None, "127 is not a signal");
    }
}
