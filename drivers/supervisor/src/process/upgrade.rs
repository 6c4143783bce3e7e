//! Upgrading the supervisor in place: new program, same process id and children.
//!
//! The state is passed in a memory file that stays open over exec, like the lock, the listening socket and the pipes.
//! Connections are closed, and the agent reconnects. If exec fails, the old program continues. If the new program
//! cannot read the state, it ends, and the agent passes the tasks to a new supervisor as after any other loss.

use std::ffi::{CString, OsStr, OsString};
use std::fs::File;
use std::io::{self, Read, Seek, Write};
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use nix::fcntl::{FcntlArg, FdFlag, fcntl};
use nix::sys::memfd::{MFdFlags, memfd_create};
use serde::{Deserialize, Serialize};

use super::descriptor::inherited;
use super::run_error::RunError;
use super::supervisor::Supervisor;
use super::tasks::Phase;
use crate::args::{RESUME, SupervisorArgs};
use crate::frame;
use crate::spec::TaskEntry;

/// The version of [`SavedState`]. Version 1 had no sandboxes and was never released.
const STATE_VERSION: u8 = 2;

/// Resources of the previous program.
pub(super) struct Inheritance {
    pub(super) lock: File,
    pub(super) listener: std::os::unix::net::UnixListener,
    pub(super) tasks: Vec<InheritedTask>,
}

pub(super) struct InheritedTask {
    entry: TaskEntry,
    pipes: Vec<OwnedFd>,
    status: Option<OwnedFd>,
    child: bool,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedState {
    lock: RawFd,
    listener: RawFd,
    tasks: Vec<SavedTask>,
}

#[derive(Debug, Serialize, Deserialize)]
struct SavedTask {
    entry: TaskEntry,
    pipes: Vec<RawFd>,
    status: Option<RawFd>,
    /// Whether the task is a child of this process, so that its exit status will be available.
    child: bool,
}

impl Supervisor {
    /// Executes the requested program, if any. Returns if there is none, a child has not executed its program yet, or
    /// exec fails.
    pub(super) fn upgrade_if_requested(&mut self) {
        if self.upgrade.is_none() || self.tasks.values().any(|task| matches!(task.phase, Phase::Starting(_))) {
            return;
        }
        if let Some(exe) = self.upgrade.take() {
            let state = self.state();
            let _old_program_continues = self.execute(&exe, &state);
            for fd in self.descriptors() {
                let _is_open = fcntl(fd, FcntlArg::F_SETFD(FdFlag::FD_CLOEXEC));
            }
            self.hang_up_ungreeted();
        }
    }

    fn state(&self) -> SavedState {
        let task = |task: &super::tasks::Task| {
            let mut entry = task.entry.clone();
            if let Phase::Flushing(status) = &task.phase {
                entry.exit = Some(*status);
            }
            let pipes = task.outputs.iter().map(|output| output.pipe.as_raw_fd()).collect();
            SavedTask {
                entry,
                pipes,
                status: task.status.as_ref().map(AsRawFd::as_raw_fd),
                child: self.children.contains_key(&task.entry.process.pid) && task.adopted.is_none(),
            }
        };
        SavedState {
            lock: self.lock.as_raw_fd(),
            listener: self.listener.as_raw_fd(),
            tasks: self.tasks.values().filter(|task| task.is_known()).map(|known| task(known)).collect(),
        }
    }

    fn descriptors(&self) -> impl Iterator<Item = std::os::fd::BorrowedFd<'_>> {
        let pipes = self.tasks.values().flat_map(|task| &task.outputs).map(|output| output.pipe.as_fd());
        let statuses = self.tasks.values().filter_map(|task| task.status.as_ref()).map(AsFd::as_fd);
        [self.lock.as_fd(), self.listener.as_fd()].into_iter().chain(pipes).chain(statuses)
    }

    fn execute(&self, exe: &Path, state: &SavedState) -> io::Result<()> {
        let mut file = File::from(memfd_create(c"orch-supervisor", MFdFlags::empty())?);
        file.write_all(&[STATE_VERSION])?;
        file.write_all(&frame::encode(state)?)?;
        file.rewind()?;
        for fd in self.descriptors() {
            fcntl(fd, FcntlArg::F_SETFD(FdFlag::empty()))?;
        }
        // The present command line, including the arguments that select this mode.
        let own = std::env::args_os().skip(1).take_while(|arg| arg != RESUME);
        let resume = [OsString::from(RESUME), file.as_raw_fd().to_string().into()];
        let text = |text: &OsStr| CString::new(text.as_bytes()).map_err(io::Error::other);
        let exe = text(exe.as_os_str())?;
        let mut args = vec![exe.clone()];
        for arg in own.chain(resume) {
            args.push(text(&arg)?);
        }
        // Signals stay blocked over exec, so no SIGCHLD is lost.
        nix::unistd::execv(&exe, &args).map(|never| match never {}).map_err(io::Error::from)
    }

    /// Continues with the tasks of the previous program.
    pub(super) fn take_over(&mut self, tasks: Vec<InheritedTask>) {
        for InheritedTask { entry, pipes, status, child } in tasks {
            let key = entry.key.clone();
            if child && entry.exit.is_none() {
                self.children.insert(entry.process.pid, key);
                self.insert(entry, Phase::Running, pipes, status);
            } else if self.adopt(entry, pipes).1 {
                self.first_process_ended(&key, crate::spec::ProcessExit::UNKNOWN);
            }
        }
    }
}

/// Reads the state of the previous program from the memory file `fd`.
pub(super) fn inherit(args: &SupervisorArgs, fd: RawFd) -> Result<Inheritance, RunError> {
    let failed =
        |source| RunError::System { action: format!("taking over the state at {}", args.socket.display()), source };
    let read = || {
        let mut bytes = Vec::new();
        File::from(inherited(fd)?).read_to_end(&mut bytes)?;
        let state = match bytes.split_first() {
            Some((&STATE_VERSION, state)) => frame::decode::<SavedState>(state)?,
            Some((version, _)) => {
                return Err(io::Error::other(format!("the state has version {version}, not {STATE_VERSION}")));
            }
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
        };
        let tasks = state.tasks.into_iter().map(|SavedTask { entry, pipes, status, child }| {
            let pipes = pipes.into_iter().map(inherited).collect::<io::Result<_>>()?;
            let status = status.map(inherited).transpose()?;
            Ok(InheritedTask { entry, pipes, status, child })
        });
        Ok(Inheritance {
            tasks: tasks.collect::<io::Result<_>>()?,
            lock: inherited(state.lock)?.into(),
            listener: inherited(state.listener)?.into(),
        })
    };
    read().map_err(failed)
}
