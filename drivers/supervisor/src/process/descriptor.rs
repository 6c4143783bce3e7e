//! Taking ownership of raw descriptors.

use std::io;
use std::os::fd::{FromRawFd, OwnedFd};

/// Takes a descriptor that was inherited over exec, and sets close-on-exec again.
pub(super) fn inherited(fd: i32) -> io::Result<OwnedFd> {
    // SAFETY: the previous program left this descriptor open for us, and nothing else in this process uses it.
    let fd = unsafe { OwnedFd::from_raw_fd(fd) };
    nix::fcntl::fcntl(&fd, nix::fcntl::FcntlArg::F_SETFD(nix::fcntl::FdFlag::FD_CLOEXEC))?;
    Ok(fd)
}
