//! Low descriptors for children.
//!
//! The supervisor has two pipes per task. If each fork copied and each exec closed them all, starting a task would cost
//! more with every running one. So a child shares the supervisor's descriptor table at first and immediately copies
//! only its lowest part, where the descriptors that it needs have been put. The supervisor waits for that copy, which
//! takes no longer than scheduling the child.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::poll::{PollFd, PollFlags, PollTimeout};
use nix::sys::eventfd::{EfdFlags, EventFd};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::{Pid, dup3};

/// Enough for two outputs, the report, the status, and the control groups of a host with every controller.
const COUNT: usize = 16;
/// Milliseconds between checks whether the child has ended.
const POLL_MS: u16 = 20;
/// After this time the child is killed. It can only hang because its control group is frozen.
const UNSHARE_TIMEOUT: Duration = Duration::from_secs(5);

/// The reserved descriptors. They refer to `/dev/null` unless they are lent to a child.
#[derive(Debug)]
pub(super) struct DescriptorSlots {
    slots: Vec<OwnedFd>,
    lent: usize,
    /// The child writes here when it has its own table.
    unshared: EventFd,
}

impl DescriptorSlots {
    /// Reserves the lowest free descriptors.
    pub(super) fn reserve(null: BorrowedFd<'_>) -> io::Result<Self> {
        let unshared = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        let slot = |_| {
            let fd = fcntl(null, FcntlArg::F_DUPFD_CLOEXEC(3))?;
            super::descriptor::inherited(fd)
        };
        Ok(Self { slots: (0..COUNT).map(slot).collect::<io::Result<_>>()?, lent: 0, unshared })
    }

    /// Duplicates `fds` into slots for the next child and returns their numbers; `None` if there are too few slots.
    pub(super) fn lend(&mut self, fds: &[BorrowedFd<'_>]) -> io::Result<Option<Vec<RawFd>>> {
        if fds.len() > self.slots.len() {
            return Ok(None);
        }
        self.lent = fds.len();
        let pairs = fds.iter().zip(&mut self.slots);
        pairs
            .map(|(fd, slot)| dup3(fd, slot, OFlag::O_CLOEXEC).map(|()| slot.as_raw_fd()))
            .collect::<Result<_, _>>()
            .map(Some)
            .map_err(io::Error::from)
    }

    /// Closes the duplicates.
    pub(super) fn take_back(&mut self, null: BorrowedFd<'_>) {
        for slot in self.slots.iter_mut().take(std::mem::take(&mut self.lent)) {
            // Both descriptors are open and signals are blocked, so this cannot fail.
            let _replaced = dup3(null, slot, OFlag::O_CLOEXEC);
        }
    }

    /// The first descriptor that a child does not need.
    pub(super) fn end(&self) -> RawFd {
        let last = self.slots.iter().map(AsRawFd::as_raw_fd).chain([self.unshared.as_raw_fd()]).max();
        last.map_or(RawFd::MAX, |last| last + 1)
    }

    /// The descriptor to which the child writes eight bytes when it has its own table.
    pub(super) fn unshared(&self) -> RawFd {
        self.unshared.as_raw_fd()
    }

    /// Waits until `child` has its own table or has ended.
    ///
    /// # Errors
    /// `TimedOut` if neither happened in time. The child has then been killed.
    pub(super) fn wait_until_unshared(&self, child: i32) -> io::Result<()> {
        let begun = Instant::now();
        let mut given_up = false;
        loop {
            let mut polled = [PollFd::new(self.unshared.as_fd(), PollFlags::POLLIN)];
            let ready = nix::poll::poll(&mut polled, PollTimeout::from(POLL_MS)).unwrap_or(0);
            if ready > 0 && self.unshared.read().is_ok() {
                return if given_up { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) };
            }
            if has_ended(child) {
                return if given_up { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) };
            }
            if begun.elapsed() > UNSHARE_TIMEOUT && !given_up {
                given_up = true;
                // SAFETY: kill takes two integers, and the child was not reaped, so the pid is its own.
                unsafe { libc::kill(child, libc::SIGKILL) };
            }
        }
    }
}

/// Whether a child has ended. Leaves its status to be reaped.
fn has_ended(child: i32) -> bool {
    let flags = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
    match waitid(Id::Pid(Pid::from_raw(child)), flags) {
        Ok(WaitStatus::StillAlive) => false,
        Ok(_) | Err(Errno::ECHILD) => true,
        Err(_) => false,
    }
}
