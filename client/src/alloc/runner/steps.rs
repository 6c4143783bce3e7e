//! Actions of task machines, carried out by drivers and hooks.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use orch_driver::{Driver, ExecSpec, TaskId, TaskSpec};
use orch_failure::ErrorChain;
use orch_model::Nanos;
use orch_model::allocation::{Diagnosis, EventCode, EventKind};
use orch_model::job::{ChangeScript, TaskGroup};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::machine::{AllocInput, KillReason, TaskAction, TaskInput};
use super::{AllocRunner, IoResult, RunningTask, shutdown_delay};
use crate::alloc::hooks::interpolate::Variables;
use crate::alloc::hooks::{self, Changed, Effects, PrepareError, TaskSetup};
use crate::alloc::sampler;

/// Bytes of a command's output that are kept, of each stream.
const KEPT_OUTPUT: u64 = 3 << 10;

impl AllocRunner {
    /// Returns the future that carries out an action; `None` for actions without I/O.
    pub(super) fn perform(
        &self,
        index: usize,
        action: TaskAction,
        spec: Option<Box<TaskSpec>>,
    ) -> Option<BoxFuture<'static, IoResult>> {
        let task = self.task(index)?;
        let done = move |input| IoResult { index, queued: true, input: Some(input), ..IoResult::default() };
        let driver = match hooks::driver(&self.context, task) {
            Ok(driver) => Arc::clone(driver),
            Err(error) => {
                let input = missing_driver_result(&action, error);
                return Some(Box::pin(async move { IoResult { index, queued: true, input, ..IoResult::default() } }));
            }
        };
        let cancel = self.queues.get(index).and_then(|queue| queue.cancel.clone()).unwrap_or_default();
        Some(match action {
            TaskAction::Prepare { run } => {
                let setup = self.setup(index, run);
                let alloc_hooks = Arc::clone(&self.hooks);
                Box::pin(async move {
                    match cancel.run_until_cancelled(hooks::prepare(&alloc_hooks, &setup)).await {
                        Some(Ok(spec)) => IoResult { spec: Some(Box::new(spec)), ..done(TaskInput::Prepared) },
                        Some(Err(error)) => done(TaskInput::PrepareFailed(error)),
                        None => done(TaskInput::Cancelled),
                    }
                })
            }
            TaskAction::Start { .. } => Box::pin(async move {
                let Some(spec) = spec else {
                    let message = "the task is not prepared".to_owned();
                    return done(TaskInput::StartFailed { message, recoverable: true, diagnosis: None });
                };
                let cancel = if driver.gives_up_starts() { cancel } else { CancellationToken::new() };
                done(match cancel.run_until_cancelled(driver.start(*spec)).await {
                    Some(Ok(handle)) => TaskInput::Started(handle),
                    None => TaskInput::Cancelled,
                    Some(Err(error)) => {
                        let (recoverable, diagnosis) = (error.is_recoverable(), error.diagnosis());
                        TaskInput::StartFailed { message: ErrorChain(&error).to_string(), recoverable, diagnosis }
                    }
                })
            }),
            TaskAction::Recover(handle) => Box::pin(async move {
                done(match driver.recover(&handle).await {
                    Ok(()) => TaskInput::Recovered,
                    Err(error) => {
                        let gone = matches!(error, orch_driver::Error::UnknownTask(_));
                        TaskInput::RecoverFailed { gone, message: ErrorChain(&error).to_string() }
                    }
                })
            }),
            TaskAction::Stop { run, timeout } => {
                let id = self.task_id(index, run);
                let signal = Some(task.kill_signal.clone()).filter(|signal| !signal.is_empty());
                let is_restarting =
                    self.machine.tasks().get(index).is_some_and(|member| member.machine.is_restarting());
                let has_services = self.alloc.task_group().is_some_and(TaskGroup::has_services);
                // Its services are critical from now on: time for others to use another instance.
                let delay = shutdown_delay(&self.alloc).max(task.shutdown_delay);
                let leave_time = if is_restarting && has_services { delay } else { Nanos::ZERO };
                Box::pin(async move {
                    tokio::time::sleep(leave_time.to_std()).await;
                    done(match driver.stop(&id, signal.as_deref(), timeout.to_std()).await {
                        Ok(()) | Err(orch_driver::Error::UnknownTask(_)) => TaskInput::Stopped { run },
                        Err(error) => TaskInput::StopFailed { run, message: ErrorChain(&error).to_string() },
                    })
                })
            }
            TaskAction::Confine { run } => {
                let id = self.task_id(index, run);
                let cores = self.context.node.cores.shared();
                Box::pin(async move {
                    let input = match driver.confine(&id, &cores).await {
                        Ok(()) | Err(orch_driver::Error::UnknownTask(_)) => None,
                        Err(error) => {
                            Some(TaskInput::Note(EventKind::Driver(ErrorChain(&error).to_string().into()).into()))
                        }
                    };
                    IoResult { index, queued: true, input, ..IoResult::default() }
                })
            }
            TaskAction::Destroy { run } => {
                let id = self.task_id(index, run);
                Box::pin(async move {
                    destroy(driver.as_ref(), &id).await;
                    IoResult { index, queued: true, ..IoResult::default() }
                })
            }
            TaskAction::Wait { .. } | TaskAction::Save => return None,
        })
    }

    pub(super) fn setup(&self, index: usize, run: u32) -> TaskSetup {
        TaskSetup {
            context: Arc::clone(&self.context),
            alloc: Arc::clone(&self.alloc),
            dir: self.dir.clone(),
            index,
            run,
            reporter: self.reporter(index),
            templates: self.queues.get(index).and_then(|queue| queue.templates.clone()),
            identity: self.queues.get(index).map(|queue| Arc::clone(&queue.identity)).unwrap_or_default(),
            vault: self.queues.get(index).and_then(|queue| queue.vault.clone()),
            prefetched: self.queues.get(index).map(|queue| Arc::clone(&queue.prefetched)).unwrap_or_default(),
        }
    }

    /// Revokes the Vault token of a task that has ended for good.
    pub(super) fn revoke_vault_token(&mut self, index: usize) {
        let run = self.machine.tasks().get(index).map_or(0, |member| member.machine.run());
        let setup = self.setup(index, run);
        self.io.push(Box::pin(async move {
            hooks::task::revoke_vault_token(&setup).await;
            IoResult { index, ..IoResult::default() }
        }));
    }

    /// Restricts a running task to the shared cores, unless it has reserved some.
    pub(super) fn confine(&mut self, index: usize) {
        let Some(run) = self.machine.tasks().get(index).and_then(|member| member.machine.running()) else { return };
        let own = self.alloc.task_group().and_then(|group| group.cores_of(index, &self.alloc.cores));
        if own.is_none_or(|own| own.is_empty()) {
            self.enqueue(index, TaskAction::Confine { run });
        }
    }

    /// Resumes the background work for a recovered task. Differences from its templates' files count as changes.
    pub(super) fn resume_hooks(&mut self, index: usize) {
        let Some(run) = self.machine.tasks().get(index).and_then(|member| member.machine.running()) else { return };
        let setup = self.setup(index, run);
        self.io.push(Box::pin(async move {
            let input = hooks::task::resume(&setup).await.err().map(|error| {
                let event = EventKind::Template(error.into_message().into());
                TaskInput::Kill(KillReason::Failed(Box::new(event.into())))
            });
            IoResult { index, resumed: input.is_none(), input, ..IoResult::default() }
        }));
    }

    /// Applies the `change_mode` of changed files. A task that isn't running reads the new files when it starts.
    pub(super) fn apply_effects(&mut self, index: usize, what: Changed, effects: Effects) {
        let Effects { restart, signals, scripts } = effects;
        if restart {
            let reason = what.restart_reason().to_owned();
            return self.step(AllocInput::Task(index, TaskInput::Reload { reason }));
        }
        let Some(running) = self.running_task(index) else { return };
        for signal in &signals {
            let reason = what.signal_reason().to_owned();
            self.step(AllocInput::Task(index, TaskInput::Signaling { signal: signal.clone(), reason }));
        }
        let setup = self.setup(index, running.id.run);
        self.io.push(Box::pin(async move {
            let RunningTask { id, driver } = &running;
            let mut failure = None;
            for signal in signals {
                if let Err(error) = driver.signal(id, &signal).await {
                    failure = Some(what.failure(&format!("sending {signal} failed: {}", ErrorChain(&error))));
                }
            }
            for script in scripts {
                match run_script(&setup, &running, &script).await {
                    Err(message) if script.fail_on_error => failure = Some(EventKind::Template(message.into())),
                    ended => {
                        if let Err(message) = &ended {
                            setup.reporter.event(EventKind::Template(message.as_str().into()));
                        }
                        let fault = Diagnosis::new(EventCode::FailedReload, "It has not taken up its changed files");
                        let fault = Diagnosis { name: script.command.as_str().into(), ..fault };
                        setup.reporter.outcome(fault, ended.err()).await;
                    }
                }
            }
            let input = failure.map(|event| TaskInput::Kill(KillReason::Failed(Box::new(event.into()))));
            IoResult { index, input, ..IoResult::default() }
        }));
    }

    /// Runs change scripts with `run_on_first_render` after the first start of the task.
    pub(super) fn run_initial_scripts(&mut self, index: usize) {
        if self.machine.tasks().get(index).is_none_or(|member| member.machine.run() > 0) {
            return;
        }
        let Some(task) = self.task(index) else { return };
        let scripts = task.templates.iter().filter_map(|template| template.change_script.as_ref());
        let scripts: Vec<_> = scripts.filter(|script| script.run_on_first_render).cloned().collect();
        if !scripts.is_empty() {
            self.apply_effects(index, Changed::Templates, Effects { scripts, ..Effects::default() });
        }
    }

    /// Waits for the task's exit. If the driver fails to report it, the exit status is unknown and counts as a failure.
    pub(super) fn wait(&mut self, index: usize, run: u32) {
        let Some(task) = self.task(index) else { return };
        let Ok(driver) = hooks::driver(&self.context, task).map(Arc::clone) else { return };
        let id = self.task_id(index, run);
        let context = Arc::clone(&self.context);
        let alloc = Arc::clone(&self.alloc);
        let plugin =
            task.csi_plugin_config.is_some().then(|| Box::pin(hooks::task::supervise_plugin(self.setup(index, run))));
        let has_csi = !task.volume_mounts.is_empty() && alloc.csi_volumes().next().is_some();
        let mounts = has_csi.then(|| Box::pin(hooks::allocation::watch_mounts(self.setup(index, run))));
        self.io.push(Box::pin(async move {
            let exit = tokio::select! {
                exit = driver.wait(&id) => exit,
                Some(never) = OptionFuture::from(plugin) => match never {},
                Some(never) = OptionFuture::from(mounts) => match never {},
            };
            let status = exit.unwrap_or_else(|error| orch_driver::ExitStatus {
                message: ErrorChain(&error).to_string(),
                ..orch_driver::ExitStatus::default()
            });
            sampler::record_end(&context, &alloc, &*driver, &id, &status).await;
            IoResult { index, input: Some(TaskInput::Exited { run, status }), ..IoResult::default() }
        }));
    }
}

/// Runs a command inside the task, and returns its exit code and output. An error is the reason for a failure.
pub(super) async fn run_in_task(
    setup: &TaskSetup,
    running: &RunningTask,
    command: Vec<String>,
    timeout: Duration,
) -> Result<(i32, Vec<u8>), String> {
    let env = hooks::task::environment(setup).await.map_err(PrepareError::into_message)?;
    let spec = ExecSpec { command, terminal: None, env: env.into_iter().collect() };
    let run = async {
        let mut session = running.driver.exec(&running.id, spec).await?;
        drop(session.stdin);
        // All output is read, so that the command never blocks on a full pipe.
        let mut out = Vec::new();
        let mut err = Vec::new();
        let read_out = keep_beginning(&mut session.stdout, &mut out);
        let read_err = keep_beginning(&mut session.stderr, &mut err);
        let (_, _, code) = tokio::join!(read_out, read_err, session.control.wait());
        out.append(&mut err);
        code.map(|code| (code, out))
    };
    match tokio::time::timeout(timeout, run).await {
        Ok(ended) => ended.map_err(|error| ErrorChain(&error).to_string()),
        Err(_late) => Err(format!("it took longer than {}", Nanos::from(timeout))),
    }
}

/// Runs the command of a check in a task; without a command, the image's `HEALTHCHECK`.
pub(super) async fn run_check(
    setup: &TaskSetup,
    running: &RunningTask,
    mut command: Vec<String>,
    timeout: Duration,
) -> Result<(i32, Vec<u8>), String> {
    if command.is_empty() {
        let own = tokio::time::timeout(timeout, running.driver.health_command(&running.id)).await;
        let own = own.map_err(|_late| "the driver does not answer")?.map_err(|error| ErrorChain(&error).to_string())?;
        command = own.ok_or("the check has no command, and the image has no HEALTHCHECK")?;
    }
    run_in_task(setup, running, command, timeout).await
}

/// Reads to the end, and keeps the first [`KEPT_OUTPUT`] bytes.
async fn keep_beginning(from: &mut (impl AsyncRead + Unpin), kept: &mut Vec<u8>) -> std::io::Result<()> {
    (&mut *from).take(KEPT_OUTPUT).read_to_end(kept).await?;
    tokio::io::copy(from, &mut tokio::io::sink()).await.map(drop)
}

/// Runs a change script inside the task. The error is the message of the task's event.
async fn run_script(setup: &TaskSetup, running: &RunningTask, script: &ChangeScript) -> Result<(), String> {
    let ChangeScript { command, args, timeout, fail_on_error: _, run_on_first_render: _ } = script;
    let failed = |why: String| format!("Template failed to run script {command}: {why}");
    let env = hooks::task::environment(setup).await.map_err(|error| failed(error.into_message()))?;
    let variables = Variables { env, ..Variables::default() };
    let command_line = std::iter::once(command).chain(args).map(|text| variables.interpolate(text)).collect();
    match run_in_task(setup, running, command_line, timeout.to_std()).await {
        Ok((0, _)) => Ok(()),
        Ok((code, _)) => Err(failed(format!("it ended with exit code {code}"))),
        Err(reason) => Err(failed(reason)),
    }
}

/// Releases the driver's resources of a task. An unknown task counts as released.
pub(crate) async fn destroy(driver: &dyn Driver, id: &TaskId) {
    match driver.destroy(id).await {
        Ok(()) | Err(orch_driver::Error::UnknownTask(_)) => {}
        Err(error) => {
            let error = ErrorChain(&error).to_string();
            warn!(alloc_id = %id.alloc_id, task = id.task, error, "driver failed to destroy a task");
        }
    }
}

/// The result of an action whose driver is missing on this node.
fn missing_driver_result(action: &TaskAction, error: PrepareError) -> Option<TaskInput> {
    Some(match action {
        TaskAction::Recover(_) => {
            TaskInput::RecoverFailed { gone: true, message: "its driver is missing on this node".to_owned() }
        }
        TaskAction::Stop { run, .. } => TaskInput::Stopped { run: *run },
        TaskAction::Prepare { .. } | TaskAction::Start { .. } => TaskInput::PrepareFailed(error),
        TaskAction::Wait { .. } | TaskAction::Confine { .. } | TaskAction::Destroy { .. } | TaskAction::Save => {
            return None;
        }
    })
}
