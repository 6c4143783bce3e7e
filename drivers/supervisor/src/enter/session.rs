//! The agent's side of a command inside a task.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use nix::fcntl::OFlag;
use orch_driver::{Error, ExecControl, ExecSession, ExecSpec, TerminalSize};
use orch_host::limits::OriginalLimits;
use tokio::net::unix::pipe::{Receiver, Sender};

use super::terminal::{Terminal, TerminalInput, TerminalOutput};
use super::{ExecReply, ExecRequest, MODE, SANDBOXED};
use crate::frame;
use crate::frame_stream::FrameStream;
use crate::spec::TaskEntry;

/// The time limit for the command to start.
const START_TIMEOUT: Duration = Duration::from_secs(10);

/// The program that becomes the parent of commands, and the resource limits that they get.
#[derive(Debug)]
pub(crate) struct HelperProgram {
    pub(crate) exe: PathBuf,
    pub(crate) limits: OriginalLimits,
}

/// Runs a command inside the task `entry`. In a sandboxed task, every system call of the command passes `filter`.
pub(crate) async fn open(
    program: &HelperProgram,
    entry: &TaskEntry,
    spec: ExecSpec,
    filter: Vec<u64>,
) -> Result<ExecSession, Error> {
    let ExecSpec { command, terminal, env } = spec;
    let request = ExecRequest {
        process: entry.process.clone(),
        cgroup: entry.cgroup.clone(),
        context: entry.context.clone(),
        filter,
        command,
        env,
        terminal,
        limits: program.limits.clone(),
    };
    let started = tokio::time::timeout(START_TIMEOUT, start(program, &request)).await;
    let StartedCommand { connection, streams } = started.unwrap_or_else(|_| {
        let message = format!("the command did not start within {START_TIMEOUT:?}");
        Err(Error::Failed { message, source: None })
    })?;
    let terminal = match &streams {
        CommandStreams::Terminal(terminal) => Some(Arc::clone(terminal)),
        CommandStreams::Pipes { .. } => None,
    };
    let control = Box::new(CommandControl { connection, terminal, ended: None });
    Ok(match streams {
        CommandStreams::Terminal(terminal) => ExecSession {
            stdin: Box::new(TerminalInput::new(Arc::clone(&terminal))),
            stdout: Box::new(TerminalOutput::new(terminal)),
            stderr: Box::new(tokio::io::empty()),
            control,
        },
        CommandStreams::Pipes { stdin, stdout, stderr } => {
            ExecSession { stdin: Box::new(stdin), stdout: Box::new(stdout), stderr: Box::new(stderr), control }
        }
    })
}

struct StartedCommand {
    connection: FrameStream,
    streams: CommandStreams,
}

enum CommandStreams {
    Pipes { stdin: Sender, stdout: Receiver, stderr: Receiver },
    Terminal(Arc<Terminal>),
}

async fn start(program: &HelperProgram, request: &ExecRequest) -> Result<StartedCommand, Error> {
    let failed = |what: &str| {
        let what = what.to_owned();
        move |error: io::Error| Error::failed(what, error)
    };
    let (ours, theirs) = UnixStream::pair().map_err(failed("creating a socket failed"))?;
    ours.set_nonblocking(true).map_err(failed("creating a socket failed"))?;
    let mut command = tokio::process::Command::new(&program.exe);
    command.arg(MODE).env_clear().current_dir("/");
    if request.context.confinement.is_some() {
        command.arg(SANDBOXED);
    }
    command.stdin(Stdio::from(OwnedFd::from(theirs))).stdout(Stdio::null()).stderr(Stdio::null());
    // The process ends when the connection does. Tokio reaps it.
    let child = command.spawn().map_err(failed(&format!("{} cannot be run", program.exe.display())))?;
    drop((command, child));
    let (pipes, ends) = if request.terminal.is_some() {
        (None, Vec::new())
    } else {
        make_pipes().map(|(ours, theirs)| (Some(ours), theirs)).map_err(failed("creating pipes failed"))?
    };
    let mut connection = FrameStream::new(ours).map_err(failed("creating a socket failed"))?;
    let body = frame::encode(request).map_err(failed("the command is too long"))?;
    connection.push(&body, ends).map_err(failed("the command cannot be passed on"))?;
    let (body, mut fds) = connection.next().await.map_err(failed("starting the command failed"))?;
    match frame::decode(&body).map_err(failed("starting the command failed"))? {
        ExecReply::Started => {}
        ExecReply::Refused { action, path, errno } => {
            let path = path.map(|path| format!(" for {}", path.display())).unwrap_or_default();
            return Err(failed(&format!("{action} failed{path}"))(io::Error::from_raw_os_error(errno)));
        }
        ExecReply::Ended(code) => {
            let message = format!("the command ended with code {code} before it was reported as started");
            return Err(Error::Failed { message, source: None });
        }
    }
    let streams = match (pipes, fds.pop()) {
        (Some([stdin, stdout, stderr]), _) => CommandStreams::Pipes {
            stdin: Sender::from_owned_fd(stdin).map_err(failed("opening a pipe failed"))?,
            stdout: Receiver::from_owned_fd(stdout).map_err(failed("opening a pipe failed"))?,
            stderr: Receiver::from_owned_fd(stderr).map_err(failed("opening a pipe failed"))?,
        },
        (None, Some(master)) => {
            CommandStreams::Terminal(Arc::new(Terminal::new(master).map_err(failed("opening the terminal failed"))?))
        }
        (None, None) => {
            let message = "the command was started without its terminal".to_owned();
            return Err(Error::Failed { message, source: None });
        }
    };
    Ok(StartedCommand { connection, streams })
}

/// Creates the pipes of a command. Returns our ends, which do not block, and the command's.
fn make_pipes() -> io::Result<([OwnedFd; 3], Vec<OwnedFd>)> {
    let pipe = || nix::unistd::pipe2(OFlag::O_CLOEXEC);
    let stdin = pipe()?;
    let stdout = pipe()?;
    let stderr = pipe()?;
    let ours = [stdin.1, stdout.0, stderr.0];
    for end in &ours {
        nix::fcntl::fcntl(end.as_fd(), nix::fcntl::FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
    }
    Ok((ours, vec![stdin.0, stdout.1, stderr.1]))
}

/// Keeps the command running: the process between us kills it when the connection is dropped.
#[derive(Debug)]
struct CommandControl {
    connection: FrameStream,
    terminal: Option<Arc<Terminal>>,
    ended: Option<i32>,
}

#[async_trait]
impl ExecControl for CommandControl {
    async fn resize(&mut self, size: TerminalSize) -> Result<(), Error> {
        let Some(terminal) = &self.terminal else { return Ok(()) };
        terminal.resize(size).map_err(|error| Error::failed("changing the size of the terminal failed", error))
    }

    async fn wait(&mut self) -> Result<i32, Error> {
        while self.ended.is_none() {
            let failed = |error| Error::failed("the exit code of the command is unknown", error);
            let (body, _) = self.connection.next().await.map_err(failed)?;
            if let ExecReply::Ended(code) = frame::decode(&body).map_err(failed)? {
                self.ended = Some(code);
            }
        }
        Ok(self.ended.unwrap_or_default())
    }
}
