//! Finds the output pipes of a task again after agent and supervisor, which held their read ends, have both died.

use std::fs::{self, File, OpenOptions};
use std::iter::once;
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::OpenOptionsExt as _;

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

use crate::spec::TaskEntry;

/// Maximum number of a task's processes that are searched. The first process of a sandbox has no pipes.
const MAX_PROCESSES: usize = 16;

/// New read ends for the task's standard output and error, or none.
pub(super) fn reopen(entry: &TaskEntry) -> Vec<OwnedFd> {
    if entry.logs.disabled || !entry.process.is_running() {
        return Vec::new();
    }
    let others = entry.cgroup.processes().unwrap_or_default();
    let processes: Vec<i32> = once(entry.process.pid).chain(others).take(MAX_PROCESSES).collect();
    let stream = |fd| processes.iter().find_map(|pid| unread_pipe(*pid, fd)).or_else(ended_pipe);
    [libc::STDOUT_FILENO, libc::STDERR_FILENO].into_iter().map(stream).collect::<Option<_>>().unwrap_or_default()
}

/// Opens a descriptor of a process for reading, if it is a pipe without a reader. The task may have redirected it.
fn unread_pipe(pid: i32, fd: i32) -> Option<OwnedFd> {
    // O_PATH keeps the file from being exchanged, and does not open what may be a device.
    let held = OpenOptions::new().read(true).custom_flags(libc::O_PATH).open(format!("/proc/{pid}/fd/{fd}")).ok()?;
    let path = format!("/proc/self/fd/{}", held.as_raw_fd());
    if !fs::read_link(&path).ok()?.as_os_str().as_bytes().starts_with(b"pipe:") {
        return None;
    }
    let open = |options: &mut OpenOptions| options.custom_flags(libc::O_NONBLOCK).open(&path).ok();
    if has_reader(&open(OpenOptions::new().write(true))?) {
        return None;
    }
    open(OpenOptions::new().read(true)).map(OwnedFd::from)
}

fn has_reader(write_end: &File) -> bool {
    let mut polled = [PollFd::new(write_end.as_fd(), PollFlags::POLLOUT)];
    let events = poll(&mut polled, PollTimeout::ZERO).ok().and_then(|_| polled[0].revents());
    events.is_none_or(|events| !events.contains(PollFlags::POLLERR))
}

/// Stands for a stream that the task has closed or redirected.
fn ended_pipe() -> Option<OwnedFd> {
    nix::unistd::pipe2(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).ok().map(|(read_end, _)| read_end)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn only_a_pipe_without_a_reader_is_opened() {
        let pid = i32::try_from(std::process::id()).unwrap();
        let (reader, mut writer) = std::io::pipe().unwrap();
        assert!(unread_pipe(pid, writer.as_raw_fd()).is_none());
        let file = tempfile::tempfile().unwrap();
        assert!(unread_pipe(pid, file.as_raw_fd()).is_none());
        drop(reader);
        let mut reopened = File::from(unread_pipe(pid, writer.as_raw_fd()).unwrap());
        writer.write_all(b"x").unwrap();
        assert_eq!(reopened.read(&mut [0; 2]).unwrap(), 1);
    }
}
