//! Running as process 1 of a container.
//!
//! An agent that would be process 1 is started as a child instead, so that container and tasks survive its death. At
//! first, process 1 only reaps and forwards signals. It becomes the supervisor when the agent asks it to, over a socket
//! that the agent inherits. The request contains everything that the supervisor needs to know, so process 1 has no
//! configuration.

use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::{Duration, Instant};

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::SignalFd;
use nix::sys::socket::{AddressFamily, MsgFlags, SockFlag, SockType, recv, send, socketpair};

use super::daemon;
use super::run_error::RunError;
use crate::args::SupervisorArgs;
use crate::protocol::READY;

/// The delay before an agent that died is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// The time that tasks have to end by themselves when the container ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// The largest command line for the supervisor.
const MAX_ARGS: usize = 64 << 10;
/// Signals to the container that are forwarded to the agent.
const FORWARDED: [Signal; 3] = [Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP];

/// How process 1 of a container starts the agent.
#[derive(Debug, Clone)]
pub struct AgentCommand {
    /// The program.
    pub exe: PathBuf,
    /// The agent's own command line.
    pub args: Vec<OsString>,
    /// An argument that is put before `args` at the first start, followed by the descriptor for `speak_with_init`.
    pub born: OsString,
}

/// The agent process of a container.
#[derive(Debug)]
pub(super) struct AgentProcess {
    command: AgentCommand,
    /// 0 while it is not running.
    pid: i32,
    /// Whether it got a signal to stop.
    stopping: bool,
    restart_at: Option<Instant>,
    /// Set when the container is ending: the time at which the remaining tasks are killed.
    pub(super) kill_at: Option<Instant>,
    pub(super) code: u8,
}

/// What process 1 does after the agent has ended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AfterAgent {
    /// Restarts the agent after a delay.
    Restart,
    /// Ends the container.
    EndContainer,
}

impl AgentProcess {
    fn new(command: AgentCommand, pid: i32) -> Self {
        Self { command, pid, stopping: false, restart_at: None, kill_at: None, code: 0 }
    }

    /// Whether `pid` is the agent.
    pub(super) fn has_pid(&self, pid: i32) -> bool {
        self.pid == pid
    }

    /// Forwards a signal that the container got.
    pub(super) fn signal(&mut self, signal: i32) {
        self.stopping |= signal != Signal::SIGHUP as i32;
        if self.pid > 0 {
            // SAFETY: kill takes two integers, and a child that was not reaped keeps its pid.
            unsafe { libc::kill(self.pid, signal) };
        } else if self.stopping {
            self.restart_at = None;
        }
    }

    /// Whether the agent is not running and got a signal to stop.
    pub(super) fn has_stopped(&self) -> bool {
        self.pid == 0 && self.stopping
    }

    /// Records the agent's `wait` status. An agent that fails while tasks are running is restarted.
    pub(super) fn ended(&mut self, raw: i32, tasks_run: bool) -> AfterAgent {
        self.pid = 0;
        self.code = exit_code(raw);
        if self.stopping || self.code == 0 || !tasks_run {
            return AfterAgent::EndContainer;
        }
        self.restart_at = Some(Instant::now() + RESTART_DELAY);
        AfterAgent::Restart
    }

    /// The time until the next restart or kill.
    pub(super) fn due_in(&self, now: Instant) -> Option<Duration> {
        [self.restart_at, self.kill_at].into_iter().flatten().map(|at| at.saturating_duration_since(now)).min()
    }

    /// Restarts the agent if that is due.
    pub(super) fn start_if_due(&mut self, now: Instant) {
        if self.restart_at.is_some_and(|at| at <= now) {
            // In case the start fails: there may be a free process later.
            self.restart_at = Some(now + RESTART_DELAY);
            if let Ok(pid) = start(&self.command, None) {
                self.pid = pid;
                self.restart_at = None;
            }
        }
    }

    /// Begins the end of the container.
    pub(super) fn end_container(&mut self, now: Instant) {
        self.restart_at = None;
        self.kill_at.get_or_insert(now + STOP_TIMEOUT);
    }
}

fn exit_code(raw: i32) -> u8 {
    let status = std::process::ExitStatus::from_raw(raw);
    let code = status.code().or(status.signal().map(|signal| 128 + signal)).unwrap_or(1);
    u8::try_from(code).unwrap_or(1)
}

/// Starts the agent. `socket` is for its request to become the supervisor, and is passed at the first start only.
fn start(agent: &AgentCommand, socket: Option<OwnedFd>) -> io::Result<i32> {
    let mut command = Command::new(&agent.exe);
    if let Some(socket) = &socket {
        fcntl(socket, FcntlArg::F_SETFD(FdFlag::empty()))?;
        command.arg(&agent.born).arg(socket.as_raw_fd().to_string());
    }
    command.args(&agent.args);
    // SAFETY: the closure makes one system call between fork and exec.
    unsafe {
        command.pre_exec(|| SigSet::empty().thread_set_mask().map_err(io::Error::from));
    }
    let child = command.spawn()?;
    // Reaped together with all other children.
    i32::try_from(child.id()).map_err(io::Error::other)
}

/// Runs an agent as process 1 of a container: starts it as a child, and becomes its supervisor when it asks.
///
/// Returns the agent's exit code when the agent has ended for good and none of its tasks is running. Must be called
/// before any thread exists.
pub fn run_as_init(mut command: AgentCommand) -> Result<ExitCode, RunError> {
    daemon::check_threads()?;
    // If this fails, tasks without a sandbox still run.
    if let Ok(exe) = crate::own_program::seal() {
        command.exe = exe;
    }
    let doing = |action: &'static str| move |source: io::Error| RunError::System { action: action.to_owned(), source };
    let signals = daemon::block_signals()?;
    let (ours, theirs) = socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)
        .map_err(|errno| doing("creating a socket")(errno.into()))?;
    let pid = start(&command, Some(theirs)).map_err(doing("starting the agent"))?;
    let mut agent = AgentProcess::new(command, pid);
    loop {
        let mut polled =
            [PollFd::new(signals.as_fd(), PollFlags::POLLIN), PollFd::new(ours.as_fd(), PollFlags::POLLIN)];
        match nix::poll::poll(&mut polled, PollTimeout::NONE) {
            Ok(_) | Err(nix::errno::Errno::EINTR) => {}
            Err(errno) => return Err(doing("waiting for events")(errno.into())),
        }
        let requested = polled.get(1).and_then(PollFd::any).unwrap_or(false);
        forward_signals(&signals, &mut agent);
        if let Some(code) = reap(&mut agent) {
            return Ok(ExitCode::from(code));
        }
        if !requested {
            continue;
        }
        match read_request(&ours) {
            // The agent closed the socket, so no request will come. SIGCHLD reports its end.
            Ok(None) => return wait_for_end(&signals, agent),
            Ok(Some(args)) => match daemon::claim_socket(&args) {
                Ok(claimed) => {
                    reply(&ours, READY);
                    return daemon::serve_as_init(args, agent, claimed);
                }
                Err(error) => reply(&ours, error.to_string().as_bytes()),
            },
            Err(error) => reply(&ours, error.to_string().as_bytes()),
        }
    }
}

/// Reaps and forwards signals until the agent has ended.
fn wait_for_end(signals: &SignalFd, mut agent: AgentProcess) -> Result<ExitCode, RunError> {
    loop {
        let mut polled = [PollFd::new(signals.as_fd(), PollFlags::POLLIN)];
        let _woken = nix::poll::poll(&mut polled, PollTimeout::NONE);
        forward_signals(signals, &mut agent);
        if let Some(code) = reap(&mut agent) {
            return Ok(ExitCode::from(code));
        }
    }
}

fn forward_signals(signals: &SignalFd, agent: &mut AgentProcess) {
    while let Ok(Some(signal)) = signals.read_signal() {
        let number = i32::try_from(signal.ssi_signo).unwrap_or(0);
        if is_forwarded(number) {
            agent.signal(number);
        }
    }
}

/// Whether signals of this kind are forwarded to the agent.
pub(super) fn is_forwarded(signal: i32) -> bool {
    FORWARDED.iter().any(|known| *known as i32 == signal)
}

/// Reaps all children. Returns the agent's exit code if it is among them.
fn reap(agent: &mut AgentProcess) -> Option<u8> {
    loop {
        let mut raw = 0;
        // SAFETY: the status is written to an integer that outlives the call.
        let pid = unsafe { libc::waitpid(-1, &raw mut raw, libc::WNOHANG) };
        if pid <= 0 {
            return None;
        }
        if agent.has_pid(pid) {
            return Some(exit_code(raw));
        }
    }
}

/// Reads the agent's request; `None` if the agent has closed the socket.
fn read_request(socket: &OwnedFd) -> io::Result<Option<SupervisorArgs>> {
    let mut text = vec![0; MAX_ARGS];
    let count = recv(socket.as_raw_fd(), &mut text, MsgFlags::MSG_DONTWAIT)?;
    if count == 0 {
        return Ok(None);
    }
    SupervisorArgs::from_message(text.get(..count).unwrap_or_default()).map(Some).map_err(io::Error::other)
}

fn reply(socket: &OwnedFd, message: &[u8]) {
    // If the agent has died, it is restarted and asks again.
    let _agent_gone = send(socket.as_raw_fd(), message, MsgFlags::MSG_DONTWAIT | MsgFlags::MSG_NOSIGNAL);
}
