//! Resource limits: capturing the limits with which the agent started, and raising the agent's own.

use std::fmt;
use std::io;
use std::str::FromStr;

use nix::fcntl::{FcntlArg, fcntl};
use serde::{Deserialize, Serialize};

use crate::Warning;

/// The number of resource limits in Linux (`RLIM_NLIMITS`).
const KINDS: u32 = 16;
/// `RLIMIT_NOFILE`, which is the same on every supported architecture.
const NOFILE: u32 = 7;
/// Each takes 8 bytes of the kernel's memory.
const EXPECTED_DESCRIPTORS: u64 = 4096;

/// The soft and hard values of all resource limits at one moment.
///
/// The agent raises some of its limits. Its tasks get the original values back.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalLimits {
    entries: Vec<ResourceLimit>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ResourceLimit {
    kind: u32,
    soft: u64,
    hard: u64,
}

impl OriginalLimits {
    /// The present limits of this process. Call this before changing any.
    pub fn capture() -> Self {
        let entries = (0..KINDS)
            .filter_map(|kind| get(kind).ok().map(|(soft, hard)| ResourceLimit { kind, soft, hard }))
            .collect();
        Self { entries }
    }

    /// Restores the limits in this process and passes the errno of each failure to `refused`.
    ///
    /// Async-signal-safe if `refused` is: it does not allocate, so it may run between fork and exec.
    pub fn restore(&self, mut refused: impl FnMut(i32)) {
        for entry in &self.entries {
            if let Err(errno) = set_raw(entry.kind, entry.soft, entry.hard) {
                refused(errno);
            }
        }
    }

    /// Drops the limits that this process has already, so that restoring costs a system call only for each difference.
    ///
    /// Only for a process that does not change its limits any more, because its children inherit them.
    pub fn forget_current(&mut self) {
        self.entries.retain(|entry| get(entry.kind).ok() != Some((entry.soft, entry.hard)));
    }

    /// The soft and hard limit of open files.
    pub fn open_files(&self) -> Option<(u64, u64)> {
        self.entries.iter().find(|entry| entry.kind == NOFILE).map(|entry| (entry.soft, entry.hard))
    }
}

/// Formats the limits for a command line: `kind:soft:hard,…`, all numbers.
impl fmt::Display for OriginalLimits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, ResourceLimit { kind, soft, hard }) in self.entries.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            write!(f, "{comma}{kind}:{soft}:{hard}")?;
        }
        Ok(())
    }
}

/// The string is not a list of limits.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("\"{0}\" is not a resource limit: write kind:soft:hard")]
pub struct ParseLimitsError(String);

impl FromStr for OriginalLimits {
    type Err = ParseLimitsError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let entry = |part: &str| {
            let mut numbers = part.splitn(3, ':');
            let kind = numbers.next()?.parse().ok()?;
            let soft = numbers.next()?.parse().ok()?;
            let hard = numbers.next()?.parse().ok()?;
            Some(ResourceLimit { kind, soft, hard })
        };
        let entries = text
            .split(',')
            .filter(|part| !part.is_empty())
            .map(|part| entry(part).ok_or_else(|| ParseLimitsError(part.to_owned())))
            .collect::<Result<_, _>>()?;
        Ok(Self { entries })
    }
}

/// Raises the limit of open files of this process to `wanted`, or as far as the host allows.
///
/// Returns the new limit, with a warning if it is below `wanted`.
pub fn raise_open_files(wanted: u64) -> io::Result<(u64, Option<Warning>)> {
    let (soft, hard) = get(NOFILE)?;
    if soft >= wanted {
        return Ok((soft, None));
    }
    if set_raw(NOFILE, wanted, hard.max(wanted)).is_ok() {
        return Ok((wanted, None));
    }
    let clamped = wanted.min(hard);
    set_raw(NOFILE, clamped, hard).map_err(io::Error::from_raw_os_error)?;
    let warning = (clamped < wanted).then(|| {
        Warning::without_path(format!("raising the limit of open files from {clamped} to {wanted}"), libc::EPERM)
    });
    Ok((clamped, warning))
}

/// Enlarges this process's table of descriptors. Call this while it has a single thread, and after raising its limit.
///
/// The kernel doubles a full table, from 64 entries on. If threads share it, each doubling blocks the caller for 10 ms
/// or more.
pub fn grow_descriptor_table() {
    let most = get(NOFILE).map_or(0, |(soft, _)| soft.min(EXPECTED_DESCRIPTORS));
    let last = i32::try_from(most.saturating_sub(1)).unwrap_or_default();
    // After a failure, the table grows when it has to.
    if let Ok(copy) = fcntl(io::stderr(), FcntlArg::F_DUPFD_CLOEXEC(last)) {
        let _closed = nix::unistd::close(copy);
    }
}

fn get(kind: u32) -> io::Result<(u64, u64)> {
    let mut limit = libc::rlimit64 { rlim_cur: 0, rlim_max: 0 };
    let none: *const libc::rlimit64 = std::ptr::null();
    // SAFETY: the last argument points to a rlimit64 that lives through the call; pid 0 is this process.
    let result = unsafe { libc::syscall(libc::SYS_prlimit64, 0, kind, none, &raw mut limit) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok((limit.rlim_cur, limit.rlim_max)) }
}

fn set_raw(kind: u32, soft: u64, hard: u64) -> Result<(), i32> {
    let limit = libc::rlimit64 { rlim_cur: soft, rlim_max: hard };
    let none: *mut libc::rlimit64 = std::ptr::null_mut();
    // SAFETY: the third argument points to a rlimit64 that lives through the call; pid 0 is this process.
    let result = unsafe { libc::syscall(libc::SYS_prlimit64, 0, kind, &raw const limit, none) };
    // SAFETY: errno is a thread-local integer of the C library.
    if result < 0 { Err(unsafe { *libc::__errno_location() }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_parsed_from_their_own_format() {
        let limits = OriginalLimits::capture();
        assert!(limits.open_files().is_some());
        assert_eq!(limits.to_string().parse::<OriginalLimits>().unwrap(), limits);
        assert!("7:12".parse::<OriginalLimits>().is_err());
    }

    #[test]
    fn the_table_of_descriptors_grows_as_far_as_the_limit_allows() {
        let size = || {
            let status = std::fs::read_to_string("/proc/self/status").unwrap();
            status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap().trim().parse::<u64>().unwrap()
        };
        set_raw(NOFILE, 512, get(NOFILE).unwrap().1).unwrap();
        grow_descriptor_table();
        assert_eq!(size(), 512);
        assert!(!std::fs::exists("/proc/self/fd/511").unwrap());
    }

    #[test]
    fn a_limit_beyond_the_hosts_is_clamped_with_a_warning() {
        let before = OriginalLimits::capture();
        let (now, warning) = raise_open_files(u64::from(u32::MAX)).unwrap();
        assert_eq!(now < u64::from(u32::MAX), warning.is_some());
        let mut refused = Vec::new();
        before.restore(|errno| refused.push(errno));
        assert_eq!(refused, []);
        let mut changed = before.clone();
        changed.forget_current();
        assert_eq!(
            changed.open_files(),
            (before != OriginalLimits::capture()).then_some(before.open_files()).flatten()
        );
    }
}
