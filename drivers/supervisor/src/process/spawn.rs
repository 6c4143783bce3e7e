//! Starting a task's process.
//!
//! Everything that the child needs is allocated before `clone3`. From there to `execve` it makes only async-signal-safe
//! calls on existing memory. It reports errors through a pipe, which is closed when the program is executed.

use std::ffi::{CString, NulError, c_char};
use std::io;
use std::mem::size_of;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;

use nix::fcntl::OFlag;
use orch_host::cgroup::TaskCgroup;
use orch_host::limits::OriginalLimits;
use orch_host::oom;
use orch_host::users::UserIds;

use super::network::PreparedNetwork;
use super::reaper;
use super::sandbox::{ChildError, PreparedSandbox};
use super::slots::DescriptorSlots;
use crate::privileges;
use crate::protocol::Stage;
use crate::spec::SpawnSpec;
use crate::sys::errno;

/// The variable that marks the processes of a task without a control group.
pub(super) const MARK_VARIABLE: &str = "ORCH_TASK";
/// The search path of a task whose environment has no `PATH`.
const DEFAULT_PATH: &str = "/usr/local/bin:/usr/bin:/bin";

/// The process with all strings in the form that the kernel needs.
pub(super) struct ChildPlan {
    programs: Vec<CString>,
    arguments: Vec<CString>,
    environment: Vec<CString>,
    work_dir: CString,
    user: Option<UserIds>,
    oom_score: Option<CString>,
    network: Option<PreparedNetwork>,
    sandbox: Option<PreparedSandbox>,
}

impl ChildPlan {
    /// Fails with a description of the string that contains a zero byte. `marked` adds the variable by which processes
    /// without a control group are found.
    pub(super) fn new(spec: &SpawnSpec, marked: bool) -> Result<Self, String> {
        let text = |what: &str, bytes: &[u8]| CString::new(bytes).map_err(|_: NulError| what.to_owned());
        let command = spec.command.as_os_str().as_bytes();
        let mut arguments = vec![text("the command", command)?];
        for (index, argument) in spec.args.iter().enumerate() {
            arguments.push(text(&format!("argument {}", index + 1), argument.as_bytes())?);
        }
        let mut environment = Vec::with_capacity(spec.env.len() + 1);
        for (name, value) in &spec.env {
            environment.push(text(&format!("the variable {name}"), format!("{name}={value}").as_bytes())?);
        }
        if marked {
            environment.push(text("the key", mark_of(spec.key.as_str()).as_bytes())?);
        }
        let inside = spec.sandbox.iter().flat_map(|sandbox| &sandbox.programs);
        let inside: Vec<CString> =
            inside.map(|program| text("the command", program.as_os_str().as_bytes())).collect::<Result<_, _>>()?;
        let programs = if !inside.is_empty() {
            inside
        } else if command.contains(&b'/') {
            vec![text("the command", command)?]
        } else {
            let path = spec.env.iter().find(|(name, _)| name == "PATH").map_or(DEFAULT_PATH, |(_, value)| value);
            let directories = path.split(':').map(|directory| if directory.is_empty() { "." } else { directory });
            directories
                .map(|directory| text("the variable PATH", &[directory.as_bytes(), b"/", command].concat()))
                .collect::<Result<_, _>>()?
        };
        Ok(Self {
            programs,
            arguments,
            environment,
            work_dir: text("the working directory", spec.work_dir.as_os_str().as_bytes())?,
            user: spec.user.clone(),
            oom_score: spec
                .oom_score_adj
                .map(|score| text("the score", oom::clamp(score).to_string().as_bytes()))
                .transpose()?,
            network: spec.network.as_ref().map(PreparedNetwork::new).transpose()?,
            sandbox: spec.sandbox.as_deref().map(PreparedSandbox::new).transpose()?,
        })
    }
}

/// The environment entry that marks the processes of `key`.
pub(super) fn mark_of(key: &str) -> String {
    format!("{MARK_VARIABLE}={key}")
}

/// Resources of the supervisor that every child uses.
pub(super) struct SpawnContext<'a> {
    pub(super) null: BorrowedFd<'a>,
    /// The child closes it first. Otherwise a child that hangs before exec would keep the next supervisor from
    /// starting.
    pub(super) lock: BorrowedFd<'a>,
    pub(super) limits: &'a OriginalLimits,
    pub(super) slots: &'a mut DescriptorSlots,
}

/// A forked child that may not have executed its program yet.
pub(super) struct SpawnedChild {
    pub(super) pid: i32,
    /// Receives [`ChildReport`]s. Ends when the child has executed its program or failed.
    pub(super) report: OwnedFd,
    /// The read ends of stdout and stderr, non-blocking; empty if the output is discarded.
    pub(super) pipes: Vec<OwnedFd>,
    /// Receives the task's status if the child is process 1 of the task's namespace, not the task itself. Non-blocking.
    pub(super) status: Option<OwnedFd>,
}

/// A message of the child before exec.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ChildReport {
    pub(super) stage: Stage,
    pub(super) errno: i32,
    /// Whether the child has given up. Otherwise it continues without what failed.
    pub(super) fatal: bool,
    /// The index of the sandbox step.
    pub(super) step: Option<u16>,
}

impl ChildReport {
    /// Bytes of one report in the pipe.
    pub(super) const SIZE: usize = 12;

    pub(super) fn decode(bytes: &[u8; Self::SIZE]) -> Option<Self> {
        let [a, b, c, d, e, f, g, h, fatal, has_step, low, high] = *bytes;
        let stage = Stage::from_number(u32::from_ne_bytes([a, b, c, d]))?;
        let step = (has_step != 0).then(|| u16::from_ne_bytes([low, high]));
        Some(Self { stage, errno: i32::from_ne_bytes([e, f, g, h]), fatal: fatal != 0, step })
    }
}

/// Forks the child. Leaves nothing behind if that fails.
pub(super) fn spawn(
    plan: &ChildPlan,
    cgroup: &TaskCgroup,
    logged: bool,
    context: &mut SpawnContext<'_>,
) -> Result<SpawnedChild, (Stage, io::Error)> {
    let at = |stage: Stage| move |error: nix::errno::Errno| (stage, io::Error::from(error));
    let (report, report_end) = nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).map_err(at(Stage::Pipe))?;
    let mut pipes = Vec::new();
    let mut ends = Vec::new();
    for _ in 0..if logged { 2 } else { 0 } {
        let (pipe, end) = nix::unistd::pipe2(OFlag::O_CLOEXEC).map_err(at(Stage::Pipe))?;
        // Only the read end is non-blocking: programs expect their standard output to block.
        nix::fcntl::fcntl(&pipe, nix::fcntl::FcntlArg::F_SETFL(OFlag::O_NONBLOCK)).map_err(at(Stage::Pipe))?;
        // Many programs open /dev/stdout, which only the owner of the pipe may.
        plan.user.iter().for_each(|user| user.give(&end));
        pipes.push(pipe);
        ends.push(end);
    }
    let has_init = plan.sandbox.as_ref().is_some_and(|sandbox| sandbox.namespaces.pid);
    let status = has_init.then(|| nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK)).transpose();
    let (status, status_end) = status.map_err(at(Stage::Pipe))?.unzip();
    let null = context.null;
    let output = |index: usize| ends.get(index).map_or(null, AsFd::as_fd);
    let v2 = cgroup.open_v2().map_err(|error| (Stage::Cgroup, error))?;
    let mut into = v2.as_ref();
    let pid = loop {
        // If the child is not created in the version 2 group, it has to join that group as it joins the groups of
        // version 1.
        let join = cgroup.open_join_files(into.is_none()).map_err(|error| (Stage::Cgroup, error))?;
        let status = status_end.as_ref().map_or(null, AsFd::as_fd);
        let own = [output(0), output(1), report_end.as_fd(), status];
        let needed: Vec<BorrowedFd<'_>> = own.into_iter().chain(join.iter().map(AsFd::as_fd)).collect();
        let lent = context.slots.lend(&needed).map_err(|error| (Stage::Descriptors, error))?;
        let unshare_at = lent.is_some().then(|| (context.slots.end(), context.slots.unshared()));
        let numbers = lent.unwrap_or_else(|| needed.iter().map(AsRawFd::as_raw_fd).collect());
        let forked = fork_with(plan, &numbers, unshare_at, into.map(AsFd::as_fd), context);
        let unshared = match &forked {
            Ok(pid) if unshare_at.is_some() => context.slots.wait_until_unshared(*pid),
            Ok(_) | Err(_) => Ok(()),
        };
        context.slots.take_back(null);
        match forked {
            Ok(pid) => break unshared.map(|()| pid).map_err(|error| (Stage::Fork, error))?,
            // `CLONE_INTO_CGROUP` needs Linux 5.7, and `clone3` may be filtered. The second attempt does without.
            Err(_) if into.is_some() => into = None,
            Err(error) => return Err((Stage::Fork, error)),
        }
    };
    Ok(SpawnedChild { pid, report, pipes, status })
}

/// Forks a child. `numbers` are its descriptors: two outputs, the report, the status, and the control group files to
/// join.
fn fork_with(
    plan: &ChildPlan,
    numbers: &[RawFd],
    unshare_at: Option<(RawFd, RawFd)>,
    into: Option<BorrowedFd<'_>>,
    context: &SpawnContext<'_>,
) -> io::Result<i32> {
    let [stdout, stderr, report, status, join @ ..] = numbers else { return Err(io::ErrorKind::InvalidInput.into()) };
    let programs = pointers(&plan.programs);
    let arguments = pointers(&plan.arguments);
    let environment = pointers(&plan.environment);
    let child = ChildSetup {
        plan,
        programs: &programs,
        arguments: &arguments,
        environment: &environment,
        join,
        stdio: [context.null.as_raw_fd(), *stdout, *stderr],
        report: *report,
        status: *status,
        lock: context.lock.as_raw_fd(),
        unshare_at,
        limits: context.limits,
    };
    let namespaces = plan.sandbox.as_ref().map_or(0, PreparedSandbox::clone_flags);
    // SAFETY: the child calls only `ChildSetup::run`, which makes system calls and never returns.
    match unsafe { fork_into(into.map(|into| into.as_raw_fd()), unshare_at.is_some(), namespaces) } {
        Ok(0) => child.run(),
        forked => forked,
    }
}

fn pointers(texts: &[CString]) -> Vec<*const c_char> {
    texts.iter().map(|text| text.as_ptr()).chain([std::ptr::null()]).collect()
}

/// Calls `clone3`, or `clone` where that is missing. Returns 0 in the child.
///
/// With `one_table`, the child shares our descriptor table. `namespaces` are the flags of its new namespaces.
///
/// # Safety
/// The child has one thread and possibly locked mutexes, so it may only make system calls. With `one_table`, it must
/// not change a descriptor before it has a table of its own.
unsafe fn fork_into(cgroup: Option<RawFd>, one_table: bool, namespaces: u64) -> io::Result<i32> {
    #[repr(C)]
    #[derive(Default)]
    struct CloneArgs {
        flags: u64,
        pidfd: u64,
        child_tid: u64,
        parent_tid: u64,
        exit_signal: u64,
        stack: u64,
        stack_size: u64,
        tls: u64,
        set_tid: u64,
        set_tid_size: u64,
        cgroup: u64,
    }
    const CLONE_INTO_CGROUP: u64 = 0x2_0000_0000;
    const SIGCHLD: u64 = libc::SIGCHLD as u64;
    const CLONE_FILES: u64 = libc::CLONE_FILES as u64;
    let flags = namespaces | if one_table { CLONE_FILES } else { 0 };
    let mut args = CloneArgs { flags, exit_signal: SIGCHLD, ..CloneArgs::default() };
    if let Some(fd) = cgroup {
        args.flags |= CLONE_INTO_CGROUP;
        args.cgroup = u64::try_from(fd).map_err(io::Error::other)?;
    }
    // SAFETY: the structure has the kernel's layout and outlives the call; without CLONE_VM the child gets its own
    // memory.
    let mut result = unsafe { libc::syscall(libc::SYS_clone3, &raw const args, size_of::<CloneArgs>()) };
    if result < 0 && cgroup.is_none() && io::Error::last_os_error().raw_os_error() == Some(libc::ENOSYS) {
        // SAFETY: with zeros for stack, thread ids and TLS, this is a plain fork on every architecture.
        result = unsafe { libc::syscall(libc::SYS_clone, SIGCHLD | flags, 0, 0, 0, 0) };
    }
    if result < 0 { Err(io::Error::last_os_error()) } else { i32::try_from(result).map_err(io::Error::other) }
}

/// The child between fork and exec, with everything that it reads.
struct ChildSetup<'a> {
    plan: &'a ChildPlan,
    programs: &'a [*const c_char],
    arguments: &'a [*const c_char],
    environment: &'a [*const c_char],
    join: &'a [RawFd],
    stdio: [RawFd; 3],
    report: RawFd,
    status: RawFd,
    lock: RawFd,
    /// Set if the child shares the parent's descriptor table: the first descriptor that it does not need, and where to
    /// report its own table.
    unshare_at: Option<(RawFd, RawFd)>,
    limits: &'a OriginalLimits,
}

impl ChildSetup<'_> {
    /// Runs the child until exec. Does not allocate, lock or panic.
    fn run(&self) -> ! {
        let Err((stage, errno, step)) = self.become_task();
        self.report(ChildReport { stage, errno, fatal: true, step });
        // SAFETY: ends the process without running destructors of the parent's values.
        unsafe { libc::_exit(127) }
    }

    fn become_task(&self) -> Result<std::convert::Infallible, ChildError> {
        // SAFETY: system calls on descriptors and memory that the parent has prepared, and of which this process has a
        // copy.
        unsafe {
            self.unshare_table()?;
            libc::close(self.lock);
            // A raw call, because the C library protects two signals that may have been inherited as ignored. Zeros
            // mean the default action.
            let default = [0u64; 8];
            for signal in 1..=64 {
                let old: *mut u64 = std::ptr::null_mut();
                libc::syscall(libc::SYS_rt_sigaction, signal, default.as_ptr(), old, size_of::<u64>());
            }
            check(Stage::Session, i64::from(libc::setsid()))?;
            // Writing 0 moves the writer itself. This comes before any fork, so that all descendants are in the group.
            for fd in self.join {
                if libc::write(*fd, b"0".as_ptr().cast(), 1) < 0 {
                    self.report_refused(Stage::Cgroup, errno());
                }
            }
            // Before privileges are dropped: lowering the score needs them.
            self.set_oom_score();
            self.limits.restore(|errno| self.report_refused(Stage::Limits, errno));
            for (target, source) in (0..).zip(self.stdio) {
                check(Stage::Descriptors, i64::from(libc::dup2(source, target)))?;
            }
            // The supervisor's descriptors are close-on-exec already. Others may have been inherited without.
            libc::syscall(libc::SYS_close_range, 3, libc::c_uint::MAX, libc::CLOSE_RANGE_CLOEXEC);
            if let Some(network) = &self.plan.network {
                // While the host's files can still be seen.
                network.enter().map_err(|errno| (Stage::Network, errno, None))?;
            }
            let sandbox = self.plan.sandbox.as_ref();
            if let Some(sandbox) = sandbox {
                sandbox.build()?;
                if sandbox.namespaces.pid {
                    self.become_init(sandbox)?;
                }
            }
            let privileges = sandbox.map(|sandbox| sandbox.privileges);
            privileges::become_user(self.plan.user.as_ref(), privileges).map_err(without_step)?;
            // After the change of user, so that the task's own permissions decide.
            check(Stage::WorkDir, i64::from(libc::chdir(self.plan.work_dir.as_ptr())))?;
            if let Some(sandbox) = sandbox {
                privileges::close_in(sandbox.privileges, &sandbox.filter).map_err(without_step)?;
            }
            // The signal mask survives exec, and the supervisor blocks the signals that it reads from a signalfd.
            let mut none = std::mem::MaybeUninit::<libc::sigset_t>::uninit();
            libc::sigemptyset(none.as_mut_ptr());
            libc::sigprocmask(libc::SIG_SETMASK, none.as_ptr(), std::ptr::null_mut());
            Err((Stage::Exec, self.execute(), None))
        }
    }

    /// Becomes process 1 of the namespace and forks the task. Only the task returns.
    unsafe fn become_init(&self, sandbox: &PreparedSandbox) -> Result<(), ChildError> {
        // SAFETY: system calls on numbers and on an integer that lives through the call; this process has one thread.
        unsafe {
            let all = u64::MAX;
            let old: *mut u64 = std::ptr::null_mut();
            let set = libc::syscall(libc::SYS_rt_sigprocmask, libc::SIG_SETMASK, &raw const all, old, size_of::<u64>());
            check(Stage::Fork, set)?;
            reaper::take_name(sandbox.command_line);
            let forked = libc::syscall(libc::SYS_clone, libc::SIGCHLD, 0, 0, 0, 0);
            check(Stage::Fork, forked)?;
            match i32::try_from(forked) {
                Ok(0) | Err(_) => check(Stage::Session, i64::from(libc::setsid())),
                Ok(task) => reaper::run(task, self.status, &sandbox.spare, sandbox.command_line),
            }
        }
    }

    /// Copies the needed part of the parent's descriptor table, and reports that.
    unsafe fn unshare_table(&self) -> Result<(), ChildError> {
        let Some((end, unshared)) = self.unshare_at else { return Ok(()) };
        let one = 1u64;
        // SAFETY: system calls on numbers and on an integer that lives through the call.
        unsafe {
            let unshare = libc::CLOSE_RANGE_UNSHARE;
            if libc::syscall(libc::SYS_close_range, end, libc::c_uint::MAX, unshare) < 0 {
                // Before Linux 5.9, the whole table has to be copied.
                check(Stage::Descriptors, i64::from(libc::unshare(libc::CLONE_FILES)))?;
            }
            libc::write(unshared, (&raw const one).cast(), size_of::<u64>());
        }
        Ok(())
    }

    /// Tries each program in turn. Returns the most informative errno if none can be executed.
    unsafe fn execute(&self) -> i32 {
        let mut worst = libc::ENOENT;
        for program in self.programs {
            if program.is_null() {
                break;
            }
            // SAFETY: the strings and lists end with zeros, and this process has a copy of the parent's memory.
            unsafe { libc::execve(*program, self.arguments.as_ptr(), self.environment.as_ptr()) };
            match errno() {
                libc::ENOENT | libc::ENOTDIR => {}
                // As in execvp(3), a later directory may still have an executable program of that name.
                libc::EACCES => worst = libc::EACCES,
                other => return other,
            }
        }
        worst
    }

    unsafe fn set_oom_score(&self) {
        let Some(score) = &self.plan.oom_score else { return };
        // SAFETY: both strings end with a zero byte. The descriptor is closed by execve at the latest.
        let written = unsafe {
            let fd = libc::open(oom::OWN_FILE.as_ptr(), libc::O_WRONLY | libc::O_CLOEXEC);
            let bytes = score.as_bytes();
            libc::write(fd, bytes.as_ptr().cast(), bytes.len())
        };
        if written < 0 {
            self.report_refused(Stage::OomScore, errno());
        }
    }

    /// Reports something that the task has to do without.
    fn report_refused(&self, stage: Stage, errno: i32) {
        self.report(ChildReport { stage, errno, fatal: false, step: None });
    }

    fn report(&self, report: ChildReport) {
        let ChildReport { stage, errno, fatal, step } = report;
        let [s0, s1, s2, s3] = (stage as u32).to_ne_bytes();
        let [e0, e1, e2, e3] = errno.to_ne_bytes();
        let [low, high] = step.unwrap_or(0).to_ne_bytes();
        let fatal = u8::from(fatal);
        let has_step = u8::from(step.is_some());
        let bytes: [u8; ChildReport::SIZE] = [s0, s1, s2, s3, e0, e1, e2, e3, fatal, has_step, low, high];
        // SAFETY: writes from an array on the stack. A pipe takes so few bytes atomically.
        unsafe { libc::write(self.report, bytes.as_ptr().cast(), bytes.len()) };
    }
}

fn without_step((stage, errno): (Stage, i32)) -> ChildError {
    (stage, errno, None)
}

fn check(stage: Stage, result: i64) -> Result<(), ChildError> {
    if result < 0 { Err((stage, errno(), None)) } else { Ok(()) }
}
