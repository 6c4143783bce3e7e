//! Starting the supervisor process: detached, locked, listening.

use std::fs::{File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::ExitCode;

use nix::fcntl::OFlag;
use nix::sys::prctl;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use nix::unistd::ForkResult;
use orch_host::cgroup::{CgroupLayout, Hierarchies};

use super::init::AgentProcess;
use super::pump::Pump;
use super::run_error::{RunError, doing};
use super::slots::DescriptorSlots;
use super::supervisor::{Supervisor, SupervisorParts};
use super::upgrade::{self, Inheritance};
use crate::args::SupervisorArgs;
use crate::protocol::READY;
use crate::socket;
use crate::spec::Lifetime;

/// The detached process writes this instead of [`READY`] if the node has a supervisor already.
const LOCKED: &[u8] = b"locked";

/// Runs the supervisor of this node.
///
/// Forks. The original process returns success when the supervisor listens, or when another supervisor holds the lock.
/// The child, detached from its parent, returns when the supervisor ends. Must be called before any thread exists.
pub fn run_supervisor(args: SupervisorArgs) -> Result<ExitCode, RunError> {
    check_threads()?;
    // If this fails, tasks without a sandbox still run.
    drop(crate::own_program::seal());
    if let Some(fd) = args.resume {
        return serve(args, None, |args| upgrade::inherit(args, fd));
    }
    let (ready, notify) =
        nix::unistd::pipe2(OFlag::O_CLOEXEC).map_err(|errno| doing("creating a pipe")(errno.into()))?;
    // SAFETY: there is one thread, as was just checked, so the child may do anything.
    match unsafe { nix::unistd::fork() }.map_err(|errno| doing("forking")(errno.into()))? {
        ForkResult::Parent { .. } => {
            drop(notify);
            wait_until_ready(ready)
        }
        ForkResult::Child => {
            drop(ready);
            detached(args, File::from(notify))
        }
    }
}

/// Fails if there is more than one thread, because a fork copies only the calling one.
pub(super) fn check_threads() -> Result<(), RunError> {
    let threads = std::fs::read_dir("/proc/self/task").map_err(doing("counting the threads"))?.count();
    if threads > 1 { Err(RunError::Threads { threads }) } else { Ok(()) }
}

/// Blocks the signals of the supervisor, which it reads from the returned descriptor.
pub(super) fn block_signals() -> Result<SignalFd, RunError> {
    let call = |action: &'static str| move |errno: nix::errno::Errno| doing(action)(errno.into());
    let signals: SigSet =
        [Signal::SIGCHLD, Signal::SIGTERM, Signal::SIGINT, Signal::SIGHUP, Signal::SIGPIPE].into_iter().collect();
    signals.thread_block().map_err(call("blocking signals"))?;
    SignalFd::with_flags(&signals, SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK)
        .map_err(call("opening a signal descriptor"))
}

/// The lock and the socket that only the node's supervisor has.
pub(super) struct SupervisorSocket {
    lock: File,
    listener: UnixListener,
}

/// Takes lock and socket, or fails if another supervisor has them.
pub(super) fn claim_socket(args: &SupervisorArgs) -> Result<SupervisorSocket, RunError> {
    let held = || RunError::Reported(format!("another supervisor holds {}", socket::lock_path(&args.socket).display()));
    let lock = take_lock(&args.socket)?.ok_or_else(held)?;
    Ok(SupervisorSocket { lock, listener: listen(args)? })
}

/// Runs the supervisor as process 1 of a container.
pub(super) fn serve_as_init(
    args: SupervisorArgs,
    agent: AgentProcess,
    claimed: SupervisorSocket,
) -> Result<ExitCode, RunError> {
    let SupervisorSocket { lock, listener } = claimed;
    serve(args, Some(agent), |_| Ok(Inheritance { lock, listener, tasks: Vec::new() }))
}

fn listen(args: &SupervisorArgs) -> Result<UnixListener, RunError> {
    socket::listen(&args.socket, &args.node_mark).map_err(doing(format!("listening at {}", args.socket.display())))
}

fn wait_until_ready(ready: OwnedFd) -> Result<ExitCode, RunError> {
    let mut output = Vec::new();
    File::from(ready).read_to_end(&mut output).map_err(doing("waiting for the supervisor"))?;
    match output.as_slice() {
        READY | LOCKED => Ok(ExitCode::SUCCESS),
        [] => Err(RunError::Reported("the supervisor died before it was ready".to_owned())),
        error => Err(RunError::Reported(String::from_utf8_lossy(error).into_owned())),
    }
}

/// Runs the supervisor in a session of its own, without any descriptor of the agent.
fn detached(args: SupervisorArgs, mut notify: File) -> Result<ExitCode, RunError> {
    let lock = match detach(&notify).and_then(|()| take_lock(&args.socket)) {
        Ok(Some(lock)) => lock,
        Ok(None) => {
            let _starter_has_gone = notify.write_all(LOCKED);
            return Ok(ExitCode::SUCCESS);
        }
        Err(error) => {
            let _starter_has_gone = notify.write_all(error.to_string().as_bytes());
            return Err(error);
        }
    };
    let mut pending = Some(notify);
    let result = serve(args, None, |args| {
        let listener = listen(args)?;
        if let Some(mut notify) = pending.take() {
            let _starter_has_gone = notify.write_all(READY);
        }
        Ok(Inheritance { lock, listener, tasks: Vec::new() })
    });
    if let (Err(error), Some(mut notify)) = (&result, pending) {
        let _starter_has_gone = notify.write_all(error.to_string().as_bytes());
    }
    result
}

fn detach(notify: &File) -> Result<(), RunError> {
    let call = |action: &'static str| move |errno: nix::errno::Errno| doing(action)(errno.into());
    nix::unistd::setsid().map_err(call("creating a session"))?;
    nix::unistd::chdir("/").map_err(call("entering the root directory"))?;
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    let null = OpenOptions::new().read(true).write(true).open("/dev/null").map_err(doing("opening /dev/null"))?;
    for target in 0..=2 {
        // SAFETY: both are descriptors of this process, and the target is meant to be replaced.
        if unsafe { libc::dup2(null.as_raw_fd(), target) } < 0 {
            return Err(doing("redirecting the standard streams")(io::Error::last_os_error()));
        }
    }
    let kept = notify.as_raw_fd();
    // Closes what the agent left open without close-on-exec. `null` is open too, but its owner closes it.
    let low = kept.min(null.as_raw_fd());
    let high = kept.max(null.as_raw_fd());
    for (first, last) in [(3, low - 1), (low + 1, high - 1), (high + 1, i32::MAX)] {
        if first <= last {
            // SAFETY: nothing in this process owns these descriptors: it was forked before anything was opened.
            unsafe { libc::syscall(libc::SYS_close_range, first, last, 0) };
        }
    }
    Ok(())
}

/// Whether `path` still refers to this open file.
fn holds_name(file: &File, path: &Path) -> io::Result<bool> {
    let held = file.metadata()?;
    let named = std::fs::metadata(path)?;
    Ok((held.dev(), held.ino()) == (named.dev(), named.ino()))
}

fn take_lock(socket: &Path) -> Result<Option<File>, RunError> {
    let path = socket::lock_path(socket);
    let mut options = OpenOptions::new();
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let lock = options.write(true).create(true).truncate(false).open(&path);
    let lock = lock.map_err(doing(format!("opening the lock file {}", path.display())))?;
    // SAFETY: flock takes an open descriptor and a constant.
    if unsafe { libc::flock(lock.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) } == 0 {
        return Ok(Some(lock));
    }
    match io::Error::last_os_error() {
        error if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
        error => Err(doing(format!("locking {}", path.display()))(error)),
    }
}

/// Sets up the supervisor and runs its event loop. `begin` returns lock, listener and inherited tasks.
fn serve(
    mut args: SupervisorArgs,
    agent: Option<AgentProcess>,
    begin: impl FnOnce(&SupervisorArgs) -> Result<Inheritance, RunError>,
) -> Result<ExitCode, RunError> {
    let call = |action: &'static str| move |errno: nix::errno::Errno| doing(action)(errno.into());
    // Opened first, because children get only the lowest descriptors.
    let null = OpenOptions::new().read(true).write(true).open("/dev/null").map_err(doing("opening /dev/null"))?;
    let slots = DescriptorSlots::reserve(null.as_fd()).map_err(doing("reserving descriptors"))?;
    prctl::set_child_subreaper(true).map_err(call("becoming the reaper of orphans"))?;
    prctl::set_name(c"orch-supervisor").map_err(call("naming the process"))?;
    let signals = block_signals()?;
    let hierarchies = Hierarchies::detect().map_err(doing("reading the mounts"))?;
    let layout = CgroupLayout::new(hierarchies, &args.cgroup_parent, &args.node_mark);
    orch_host::limits::grow_descriptor_table();
    let pump = Pump::start().map_err(doing("starting the log thread"))?;
    let Inheritance { lock, listener, tasks } = begin(&args)?;
    // Children inherit this process's limits, so only differences have to be restored in them.
    args.limits.forget_current();
    let parts = SupervisorParts { args, agent, layout, pump, null, slots, lock, listener, signals };
    let mut supervisor = Supervisor::new(parts).map_err(doing("setting up the event loop"))?;
    supervisor.take_over(tasks);
    supervisor.run().map_err(doing("waiting for events"))?;
    clean_up(&supervisor);
    Ok(supervisor.agent.as_ref().map_or(ExitCode::SUCCESS, |agent| ExitCode::from(agent.code)))
}

/// Removes everything that belongs to this supervisor alone, except for the lock file: another process may be about to
/// lock it, and would then hold a lock on a deleted file.
///
/// Errors are ignored: there is no one left to report them to.
fn clean_up(supervisor: &Supervisor) {
    let listener: &UnixListener = &supervisor.listener;
    // If the data directory was deleted and created anew, the socket there belongs to another supervisor.
    let is_ours = holds_name(&supervisor.lock, &socket::lock_path(&supervisor.args.socket)).unwrap_or(false);
    if is_ours && let Some(path) = listener.local_addr().ok().as_ref().and_then(|address| address.as_pathname()) {
        let _gone_already = std::fs::remove_file(path);
    }
    supervisor.layout.remove_roots();
    if let (Lifetime::StopsWithAgent { remove_dir: Some(directory), .. }, Some(shutdown)) =
        (&supervisor.args.lifetime, &supervisor.shutdown)
        && shutdown.kill
    {
        let _kept_if_in_use = directory.clean_up();
    }
}
