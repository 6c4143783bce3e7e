//! The process between the agent and a command.

use std::ffi::CString;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;

use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};
use nix::sys::wait::{WaitStatus, waitpid};
use nix::unistd::{ForkResult, Pid};
use orch_driver::TerminalSize;
use orch_host::PidFd;
use orch_host::programs::DEFAULT_PATH;

use super::{ExecReply, ExecRequest, SANDBOXED};
use crate::frame::{self, Frame, FrameReader, FrameWriter};
use crate::privileges;
use crate::protocol::Stage;
use crate::sandbox::Privileges;
use crate::sys;

/// Runs the command that is requested on standard input. Must be called before any thread exists.
pub fn main() -> ExitCode {
    // SAFETY: the agent passes the socket as standard input, and nothing else in this process uses that.
    let control = unsafe { OwnedFd::from_raw_fd(0) };
    match run(&control) {
        Ok(()) => ExitCode::SUCCESS,
        Err(ExecFailure { action, path, errno }) => {
            // An agent that has gone needs no reply.
            let _agent_gone = send(&control, &ExecReply::Refused { action, path, errno }, Vec::new());
            ExitCode::FAILURE
        }
    }
}

/// An action that failed.
struct ExecFailure {
    action: String,
    path: Option<PathBuf>,
    errno: i32,
}

fn failed<E: Into<io::Error>>(action: &str) -> impl FnOnce(E) -> ExecFailure {
    let action = action.to_owned();
    move |error| ExecFailure { action, path: None, errno: error.into().raw_os_error().unwrap_or(libc::EIO) }
}

fn run(control: &OwnedFd) -> Result<(), ExecFailure> {
    // Before the request is read, because this starts the process again.
    if std::env::args_os().any(|argument| argument == SANDBOXED) {
        crate::own_program::seal().map_err(failed("mounting orch's binary read-only"))?;
    }
    let (body, fds) = receive(control).map_err(failed("reading the request"))?;
    let request: ExecRequest = frame::decode(&body).map_err(failed("reading the request"))?;
    let strings = CommandStrings::new(&request)?;
    let task = request.process.open().map_err(failed("finding the task"))?;
    let task = task.ok_or(ExecFailure { action: "finding the task".to_owned(), path: None, errno: libc::ESRCH })?;
    // Before joining the task's mount namespace, because these are paths of the host.
    let groups = request.cgroup.open_join_files(true).map_err(failed("opening the task's control groups"))?;
    // A command counts as part of its task when memory runs out. The task runs without a score that is refused, too.
    let _refused = orch_host::oom::get(request.process.pid).and_then(orch_host::oom::set_own);
    // The task must not read this process's memory or replace its program.
    sys::hide_process().map_err(|errno| ExecFailure { action: "hiding the process".to_owned(), path: None, errno })?;
    join(&request, &task)?;
    let terminal = request.terminal.map(open_terminal).transpose().map_err(failed("opening a terminal"))?;
    let (report, report_end) = nix::unistd::pipe2(OFlag::O_CLOEXEC).map_err(failed("creating a pipe"))?;
    let (master, slave) = terminal.unzip();
    let stdio = CommandStdio { pipes: fds, terminal: slave };
    // SAFETY: this process has one thread, so the child may do anything.
    let child = match unsafe { nix::unistd::fork() }.map_err(failed("forking"))? {
        ForkResult::Child => become_command(&request, &strings, &groups, &stdio, File::from(report_end)),
        ForkResult::Parent { child } => child,
    };
    drop((stdio, groups, report_end));
    let pidfd = PidFd::open(child.as_raw()).map_err(failed("watching the command"))?;
    read_report(report, &request)?;
    send(control, &ExecReply::Started, master.into_iter().collect()).map_err(failed("answering"))?;
    wait_for_end(control, child, &pidfd);
    Ok(())
}

/// Joins the task's namespaces. The process namespace applies to children only.
fn join(request: &ExecRequest, task: &PidFd) -> Result<(), ExecFailure> {
    let mut flags = CloneFlags::empty();
    if let Some((namespaces, _)) = request.context.confinement {
        flags |= CloneFlags::CLONE_NEWNS;
        flags.set(CloneFlags::CLONE_NEWPID, namespaces.pid);
        flags.set(CloneFlags::CLONE_NEWIPC, namespaces.ipc);
        flags.set(CloneFlags::CLONE_NEWUTS, namespaces.uts);
    }
    let pid = request.process.pid;
    if is_apart(pid, "net") {
        // Such a task may have a host name and a resolver of its own as well.
        flags |= CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWNS;
        flags.set(CloneFlags::CLONE_NEWUTS, is_apart(pid, "uts"));
    }
    if flags.is_empty() {
        return Ok(());
    }
    setns(task, flags).map_err(failed("joining the task's namespaces"))
}

/// Whether a process has another namespace of this kind than this process.
fn is_apart(pid: i32, kind: &str) -> bool {
    let namespace = |process: &str| std::fs::read_link(format!("/proc/{process}/ns/{kind}"));
    matches!((namespace(&pid.to_string()), namespace("self")), (Ok(theirs), Ok(own)) if theirs != own)
}

/// Opens a terminal in the task's mount namespace and returns master and slave.
fn open_terminal(size: TerminalSize) -> io::Result<(OwnedFd, OwnedFd)> {
    let master = File::options().read(true).write(true).open("/dev/ptmx")?;
    let unlocked: libc::c_int = 0;
    let window = libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: each call gets an open descriptor, and a number or a structure that outlives the call. The descriptor
    // that the second one returns is new, and nothing else owns it.
    unsafe {
        Errno::result(libc::ioctl(master.as_raw_fd(), libc::TIOCSPTLCK, &raw const unlocked))?;
        let flags = libc::O_RDWR | libc::O_NOCTTY | libc::O_CLOEXEC;
        let slave = OwnedFd::from_raw_fd(Errno::result(libc::ioctl(master.as_raw_fd(), libc::TIOCGPTPEER, flags))?);
        Errno::result(libc::ioctl(slave.as_raw_fd(), libc::TIOCSWINSZ, &raw const window))?;
        Ok((master.into(), slave))
    }
}

/// The strings of the command in the form that the kernel needs.
struct CommandStrings {
    /// The paths to try, in order.
    programs: Vec<CString>,
    arguments: Vec<CString>,
    environment: Vec<CString>,
    work_dir: CString,
}

impl CommandStrings {
    fn new(request: &ExecRequest) -> Result<Self, ExecFailure> {
        let text =
            |bytes: &[u8]| CString::new(bytes).map_err(|_| failed::<Errno>("reading the command")(Errno::EINVAL));
        let program = request.command.first().ok_or(Errno::EINVAL).map_err(failed("reading the command"))?;
        let path = request.env.iter().find(|(name, _)| name == "PATH").map_or(DEFAULT_PATH, |(_, value)| value);
        let programs = if program.contains('/') {
            vec![text(program.as_bytes())?]
        } else {
            let directories = path.split(':').filter(|directory| !directory.is_empty());
            directories.map(|directory| text(format!("{directory}/{program}").as_bytes())).collect::<Result<_, _>>()?
        };
        let mut environment: Vec<CString> = request
            .env
            .iter()
            .map(|(name, value)| text(format!("{name}={value}").as_bytes()))
            .collect::<Result<_, _>>()?;
        if request.terminal.is_some() && !request.env.iter().any(|(name, _)| name == "TERM") {
            environment.push(c"TERM=xterm".to_owned());
        }
        Ok(Self {
            programs,
            arguments: request.command.iter().map(|word| text(word.as_bytes())).collect::<Result<_, _>>()?,
            environment,
            work_dir: text(request.context.work_dir.as_os_str().as_bytes())?,
        })
    }
}

/// The standard streams of the command.
struct CommandStdio {
    pipes: Vec<OwnedFd>,
    terminal: Option<OwnedFd>,
}

/// Turns the forked child into the command. If that fails, writes stage and errno to `report`.
fn become_command(
    request: &ExecRequest,
    strings: &CommandStrings,
    groups: &[OwnedFd],
    stdio: &CommandStdio,
    mut report: File,
) -> ! {
    let Err((stage, errno)) = try_command(request, strings, groups, stdio);
    let [a, b, c, d] = errno.to_ne_bytes();
    let [s, ..] = (stage as u32).to_le_bytes();
    // The parent sees the exit code even if this fails.
    let _parent_gone = report.write_all(&[s, a, b, c, d]);
    // SAFETY: ends the process without running destructors of the parent's values.
    unsafe { libc::_exit(127) }
}

fn try_command(
    request: &ExecRequest,
    strings: &CommandStrings,
    groups: &[OwnedFd],
    stdio: &CommandStdio,
) -> Result<std::convert::Infallible, (Stage, i32)> {
    let at = |stage: Stage| move |errno: Errno| (stage, errno as i32);
    let sys_at = |stage: Stage| move |errno: i32| (stage, errno);
    for group in groups {
        nix::unistd::write(group, b"0").map_err(at(Stage::Cgroup))?;
    }
    nix::unistd::setsid().map_err(at(Stage::Session))?;
    // If the host refuses a limit, the command keeps the agent's.
    request.limits.restore(|_| {});
    for (index, target) in (0..=2).enumerate() {
        let source =
            stdio.terminal.as_ref().or_else(|| stdio.pipes.get(index)).ok_or((Stage::Descriptors, libc::EBADF))?;
        request.context.user.iter().for_each(|user| user.give(source));
        // SAFETY: both are descriptor numbers, and the target is meant to be replaced.
        Errno::result(unsafe { libc::dup2(source.as_raw_fd(), target) }).map_err(at(Stage::Descriptors))?;
    }
    // SAFETY: system calls that take numbers only.
    unsafe {
        if stdio.terminal.is_some() {
            Errno::result(libc::ioctl(0, libc::TIOCSCTTY, 0)).map_err(at(Stage::Session))?;
        }
        libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC);
    }
    let privileges = request.context.confinement.map(|(_, privileges)| privileges);
    privileges::become_user(request.context.user.as_ref(), privileges)?;
    sys::die_with_parent().map_err(sys_at(Stage::User))?;
    nix::unistd::chdir(strings.work_dir.as_c_str()).map_err(at(Stage::WorkDir))?;
    if let Some(privileges) = privileges {
        // Without the scope of signals: it would keep the command from signalling the task, which is outside of its own
        // Landlock domain.
        let own = Privileges { scopes: privileges.scopes & !Privileges::SIGNALS, ..privileges };
        privileges::close_in(own, &request.filter)?;
    }
    // SAFETY: sets a default action. This program's runtime ignores the signal, which the command would inherit.
    unsafe { libc::signal(libc::SIGPIPE, libc::SIG_DFL) };
    let mut worst = Errno::ENOENT;
    for program in &strings.programs {
        let Err(errno) = nix::unistd::execve(program, &strings.arguments, &strings.environment);
        match errno {
            Errno::ENOENT | Errno::ENOTDIR => {}
            Errno::EACCES => worst = errno,
            errno => return Err((Stage::Exec, errno as i32)),
        }
    }
    Err((Stage::Exec, worst as i32))
}

/// Waits until the child has executed its program or failed.
fn read_report(report: OwnedFd, request: &ExecRequest) -> Result<(), ExecFailure> {
    let mut bytes = Vec::new();
    File::from(report).read_to_end(&mut bytes).map_err(failed("waiting for the command"))?;
    let [stage, a, b, c, d] = *bytes.as_slice() else { return Ok(()) };
    let stage = Stage::from_number(u32::from(stage)).unwrap_or(Stage::Exec);
    let path = match stage {
        Stage::Exec => request.command.first().map(PathBuf::from),
        Stage::WorkDir => Some(request.context.work_dir.clone()),
        _ => None,
    };
    Err(ExecFailure { action: stage.to_string(), path, errno: i32::from_ne_bytes([a, b, c, d]) })
}

/// Waits for the end of the command and reports it. Kills the command if the agent hangs up first.
fn wait_for_end(control: &OwnedFd, child: Pid, pidfd: &PidFd) {
    let mut hung_up = false;
    loop {
        let mut polled = vec![PollFd::new(pidfd.as_fd(), PollFlags::POLLIN)];
        if !hung_up {
            polled.push(PollFd::new(control.as_fd(), PollFlags::POLLIN));
        }
        match poll(&mut polled, PollTimeout::NONE) {
            Ok(_) => {}
            Err(Errno::EINTR) => continue,
            Err(_) => break,
        }
        let happened = |index: usize| polled.get(index).and_then(PollFd::any).unwrap_or(false);
        if happened(0) {
            break;
        }
        if happened(1) {
            hung_up = true;
            kill_group(child);
        }
    }
    let code = match waitpid(child, None) {
        Ok(WaitStatus::Exited(_, code)) => code,
        Ok(WaitStatus::Signaled(_, signal, _)) => 128 + signal as i32,
        Ok(_) | Err(_) => 128 + libc::SIGKILL,
    };
    // Background processes of the command would hang on a terminal or pipes that no one serves.
    kill_group(child);
    let _agent_gone = send(control, &ExecReply::Ended(code), Vec::new());
}

/// Kills the command's process group.
fn kill_group(child: Pid) {
    let _ended_by_itself = nix::sys::signal::killpg(child, nix::sys::signal::Signal::SIGKILL);
}

fn receive(control: &OwnedFd) -> io::Result<Frame> {
    let mut reader = FrameReader::default();
    loop {
        if let Some(frame) = reader.next()? {
            return Ok(frame);
        }
        wait_for(control.as_fd(), PollFlags::POLLIN)?;
        match reader.fill(control.as_fd()) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
    }
}

fn send(control: &OwnedFd, reply: &ExecReply, fds: Vec<OwnedFd>) -> io::Result<()> {
    let mut writer = FrameWriter::default();
    writer.push(&frame::encode(reply)?, fds)?;
    while !writer.flush(control.as_fd())? {
        wait_for(control.as_fd(), PollFlags::POLLOUT)?;
    }
    Ok(())
}

fn wait_for(fd: BorrowedFd<'_>, event: PollFlags) -> io::Result<()> {
    match poll(&mut [PollFd::new(fd, event)], PollTimeout::NONE) {
        Ok(_) | Err(Errno::EINTR) => Ok(()),
        Err(errno) => Err(errno.into()),
    }
}
