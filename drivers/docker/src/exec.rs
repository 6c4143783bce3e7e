//! Commands inside running containers (`alloc exec`).

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use bollard::Docker;
use bollard::container::LogOutput;
use bollard::errors::Error as EngineError;
use bollard::exec::{ResizeExecOptions, StartExecOptions, StartExecResults};
use bollard::models::ExecConfig;
use futures::{Stream, StreamExt};
use orch_driver::{Error, ExecControl, ExecSession, ExecSpec, TerminalSize};
use orch_host::process::{self, Stat};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, duplex};
use tokio::task::spawn_blocking;
use tokio_util::task::AbortOnDropHandle;
use tracing::debug;

use crate::engine;

/// Buffered bytes per stream.
const BUFFER: usize = 64 * 1024;
/// Interval for asking whether a command has exited while its output is still open.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of attempts to find and kill the processes of an abandoned command. Processes of a remote engine are never
/// found.
const KILL_ATTEMPTS: u32 = 50;
const SIGKILL: i32 = 9;

/// Starts a command in `container`, as the container's user.
pub(crate) async fn run(docker: Docker, container: &str, spec: ExecSpec) -> Result<ExecSession, Error> {
    let terminal = spec.terminal.is_some();
    let config = ExecConfig {
        attach_stdin: Some(true),
        attach_stdout: Some(true),
        attach_stderr: Some(true),
        tty: Some(terminal),
        env: Some(spec.env.iter().map(|(name, value)| format!("{name}={value}")).collect()),
        cmd: Some(spec.command),
        ..ExecConfig::default()
    };
    let failed = |error| engine::failed("running a command in the container", &error);
    let id = docker.create_exec(container, config).await.map_err(failed)?.id;
    let options = StartExecOptions { detach: false, tty: terminal, output_capacity: Some(BUFFER) };
    let (output, input) = match docker.start_exec(&id, Some(options)).await.map_err(failed)? {
        StartExecResults::Attached { output, input } => (output, input),
        StartExecResults::Detached => {
            return Err(Error::Failed { message: "the engine did not attach to the command".to_owned(), source: None });
        }
    };
    let (stdin, stdin_source) = duplex(BUFFER);
    let (stdout, stdout_sink) = duplex(BUFFER);
    let (stderr, stderr_sink) = duplex(BUFFER);
    let pumps = tokio::spawn(async move {
        tokio::join!(forward_input(stdin_source, input), split_output(output, stdout_sink, stderr_sink));
    });
    let pumps = Arc::new(AbortOnDropHandle::new(pumps));
    let mut control = DockerExec { docker, id, container: container.to_owned(), pumps: Arc::clone(&pumps), code: None };
    if let Some(size) = spec.terminal {
        control.resize(size).await?;
    }
    Ok(ExecSession {
        stdin: Box::new(stdin),
        stdout: Box::new(ExecOutput { stream: stdout, _pumps: Arc::clone(&pumps) }),
        stderr: Box::new(ExecOutput { stream: stderr, _pumps: pumps }),
        control: Box::new(control),
    })
}

/// Copies standard input to the command, then closes it.
async fn forward_input(mut stdin: DuplexStream, mut input: Pin<Box<dyn AsyncWrite + Send>>) {
    // Not an error: the command may exit or close its input first.
    let _copied = tokio::io::copy(&mut stdin, &mut input).await;
    let _closed = input.shutdown().await;
}

/// Distributes the engine's combined output. If the reader of one stream is gone, the other stream continues.
async fn split_output(
    mut output: Pin<Box<dyn Stream<Item = Result<LogOutput, EngineError>> + Send>>,
    stdout: DuplexStream,
    stderr: DuplexStream,
) {
    let mut stdout = Some(stdout);
    let mut stderr = Some(stderr);
    while let Some(Ok(chunk)) = output.next().await {
        let (stream, bytes) = match chunk {
            LogOutput::StdErr { message } => (&mut stderr, message),
            LogOutput::StdOut { message } | LogOutput::StdIn { message } | LogOutput::Console { message } => {
                (&mut stdout, message)
            }
        };
        if let Some(open) = stream
            && open.write_all(&bytes).await.is_err()
        {
            *stream = None;
        }
        if stdout.is_none() && stderr.is_none() {
            return;
        }
    }
}

/// An output stream of the command. It keeps the copying task alive, because the last output may be read after
/// `DockerExec` was dropped.
struct ExecOutput {
    stream: DuplexStream,
    _pumps: Arc<AbortOnDropHandle<()>>,
}

impl AsyncRead for ExecOutput {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

struct DockerExec {
    docker: Docker,
    /// ID of the command.
    id: String,
    container: String,
    pumps: Arc<AbortOnDropHandle<()>>,
    /// Set once the exit was observed.
    code: Option<i32>,
}

#[async_trait]
impl ExecControl for DockerExec {
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error> {
        let options = ResizeExecOptions { height: size.rows, width: size.columns };
        match self.docker.resize_exec(&self.id, options).await {
            Ok(()) => Ok(()),
            // The command has exited or failed to start. `wait` returns its exit code.
            Err(error) if engine::http_status(&error).is_some() => {
                debug!(error = engine::describe(&error), "cannot resize the terminal of a command");
                Ok(())
            }
            Err(error) => Err(engine::failed("resizing the terminal", &error)),
        }
    }

    async fn wait(&mut self) -> Result<i32, Error> {
        loop {
            if let Some(code) = self.code {
                return Ok(code);
            }
            let found = self.docker.inspect_exec(&self.id).await;
            let found = found.map_err(|error| engine::failed("waiting for a command in the container", &error))?;
            if let Some(code) = found.exit_code.filter(|_| found.running != Some(true)) {
                self.code = i32::try_from(code).ok();
                continue;
            }
            if self.pumps.is_finished() {
                tokio::time::sleep(POLL_INTERVAL / 10).await;
            } else {
                let finished = async {
                    while !self.pumps.is_finished() {
                        tokio::time::sleep(POLL_INTERVAL / 10).await;
                    }
                };
                // Elapses if a background process of the command keeps the output open.
                let _elapsed = tokio::time::timeout(POLL_INTERVAL, finished).await;
            }
        }
    }
}

impl Drop for DockerExec {
    /// Kills a command whose exit was not observed. The engine's API has no request for that.
    fn drop(&mut self) {
        if self.code.is_some() {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        let docker = self.docker.clone();
        let id = self.id.clone();
        let container = self.container.clone();
        // Detached: it ends after `KILL_ATTEMPTS`.
        drop(runtime.spawn(async move {
            for _ in 0..KILL_ATTEMPTS {
                let Ok(found) = docker.inspect_exec(&id).await else { return };
                if found.running != Some(true) {
                    return;
                }
                // The engine may report PID 0 for a command that is running already.
                if let Some(pid) = found.pid.and_then(|pid| i32::try_from(pid).ok()).filter(|pid| *pid > 0) {
                    let container = container.clone();
                    let _panicked = spawn_blocking(move || kill_session(&container, pid)).await;
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }));
    }
}

/// Kills the session of the command that has the PID `engine_pid` in the engine's PID namespace.
///
/// That may be another namespace than ours, so the process is searched in the container's cgroup by its PID in any
/// namespace. Does nothing if the container's processes are not visible from here; the command then only loses its
/// streams.
fn kill_session(container: &str, engine_pid: i32) {
    let Ok(all) = process::all() else { return };
    let contained: Vec<Stat> = all.into_iter().filter(|stat| is_in_cgroup(container, stat.pid)).collect();
    let leader = contained.iter().find(|stat| namespace_pids(stat.pid).contains(&engine_pid)).map(|stat| stat.pid);
    let Some(leader) = leader else { return };
    // The leader last: its PID identifies the session.
    let others = contained.iter().filter(|stat| stat.session == leader && stat.pid != leader).map(|stat| stat.pid);
    for pid in others.chain([leader]) {
        let Ok(process) = orch_host::PidFd::open(pid) else { continue };
        // The PID may have been reused before the pidfd was opened.
        if is_in_cgroup(container, pid) {
            let _exited = process.signal(SIGKILL);
        }
    }
}

fn is_in_cgroup(container: &str, pid: i32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/cgroup")).is_ok_and(|groups| groups.contains(container))
}

/// PIDs of a process in our PID namespace and the nested ones, from the outermost to the innermost.
fn namespace_pids(pid: i32) -> Vec<i32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("NSpid:")).unwrap_or_default();
    line.split_whitespace().filter_map(|number| number.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_namespace_pid_is_that_of_our_namespace() {
        let pid = i32::try_from(std::process::id()).unwrap();
        assert_eq!(namespace_pids(pid).first(), Some(&pid));
        assert_eq!(namespace_pids(-1), [0; 0]);
    }
}
