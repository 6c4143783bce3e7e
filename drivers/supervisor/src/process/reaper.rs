//! Process 1 of a task's process namespace. It reaps orphans, forwards signals, and ends with the task.
//!
//! The kernel delivers to process 1 only signals that it handles, so a task in that place would ignore SIGINT and
//! SIGTERM by default. This process is a copy of the supervisor that has unmapped its memory. It only makes system
//! calls, and never returns.

use std::mem::{MaybeUninit, size_of};
use std::os::fd::RawFd;

use crate::sys;

/// The number of memory ranges that are unmapped. If there are more, the largest ones are chosen.
const RANGES: usize = 48;
/// The only capability that process 1 keeps: to signal processes of other users.
const CAP_KILL: u64 = 1 << 5;

/// Memory of this process that a forked copy does not need.
#[derive(Debug, Clone, Copy)]
pub(super) struct SpareMemory {
    /// Start and length of the heap, and of the stacks of other threads.
    ranges: [(usize, usize); RANGES],
    /// The lowest address of the main thread's stack, if that is the stack in use.
    stack: Option<usize>,
    page_size: usize,
}

impl Default for SpareMemory {
    fn default() -> Self {
        Self { ranges: [(0, 0); RANGES], stack: None, page_size: 1 }
    }
}

impl SpareMemory {
    /// Reads the memory map. Finds nothing if that is unreadable.
    pub(super) fn find() -> Self {
        let maps = std::fs::read_to_string("/proc/self/maps").unwrap_or_default();
        let here = 0u8;
        // errno is in the thread's own data, and the stack is in use: both have to stay.
        // SAFETY: only the address is taken.
        let errno = unsafe { libc::__errno_location() }.addr();
        Self::of(&maps, [errno, (&raw const here).addr()])
    }

    fn of(maps: &str, used: [usize; 2]) -> Self {
        let mut found: Vec<(usize, usize)> = Vec::new();
        let mut end_of_file = 0;
        let mut stack = None;
        for line in maps.lines() {
            let mut words = line.split_ascii_whitespace();
            let range = words.next().and_then(|range| range.split_once('-'));
            let Some((Ok(start), Ok(end))) =
                range.map(|(start, end)| (usize::from_str_radix(start, 16), usize::from_str_radix(end, 16)))
            else {
                continue;
            };
            let private = words.next().is_some_and(|mode| mode.starts_with("rw") && mode.ends_with('p'));
            let name = words.nth(3);
            // An anonymous range directly after a file is the program's zero-initialised data.
            let of_program = name.is_none() && start == end_of_file;
            if name.is_some_and(|name| name.starts_with('/')) || of_program {
                end_of_file = end;
            }
            let anonymous = name.is_none_or(|name| name == "[heap]" || name.starts_with("[anon"));
            let is_used = used.iter().any(|address| (start..end).contains(address));
            if private && anonymous && !of_program && !is_used {
                found.push((start, end - start));
            }
            if is_used && name == Some("[stack]") {
                stack = Some(start);
            }
        }
        found.sort_by_key(|(_, length)| std::cmp::Reverse(*length));
        let mut ranges = [(0, 0); RANGES];
        ranges.iter_mut().zip(found).for_each(|(range, found)| *range = found);
        Self { ranges, stack, page_size: usize::try_from(orch_host::process::page_size()).unwrap_or(usize::MAX) }
    }
}

/// The memory range that contains the command line of this process.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct CommandLine {
    start: usize,
    end: usize,
}

impl CommandLine {
    /// The new command line, which `ps` shows on the host and in the task.
    const NAME: &[u8] = b"orch-init\0";

    /// Returns an empty range if it cannot be determined.
    pub(super) fn find() -> Self {
        std::fs::read_to_string("/proc/self/stat").ok().and_then(|stat| Self::of(&stat)).unwrap_or_default()
    }

    fn of(stat: &str) -> Option<Self> {
        // The second field is the program's name, which may contain anything. The range is in fields 48 and 49.
        let mut fields = stat.rsplit_once(')')?.1.split_ascii_whitespace().skip(45);
        let start = fields.next()?.parse().ok()?;
        let end = fields.next()?.parse().ok()?;
        (start != 0 && end > start).then_some(Self { start, end })
    }

    /// Overwrites the command line with [`Self::NAME`]. Async-signal-safe.
    ///
    /// # Safety
    /// The range must belong to this process, and nothing may read the arguments afterwards.
    unsafe fn rename(self) {
        let Some(last) = self.end.checked_sub(1).filter(|last| last.saturating_sub(self.start) > Self::NAME.len())
        else {
            return;
        };
        for (address, byte) in (self.start..last).zip(Self::NAME) {
            // SAFETY: the arguments are on the stack, which is writable.
            unsafe { std::ptr::with_exposed_provenance_mut::<u8>(address).write_volatile(*byte) };
        }
        // If the last byte is not zero, the kernel ends the line at the first zero byte.
        // SAFETY: as above.
        unsafe { std::ptr::with_exposed_provenance_mut::<u8>(last).write_volatile(b'.') };
    }
}

/// Gives this process a name of its own, before there is a task that could read the inherited one. That is the supervisor's
/// command line, which contains paths of the host.
///
/// # Safety
/// Only for a forked child: nothing may read the arguments afterwards.
pub(super) unsafe fn take_name(line: CommandLine) {
    // SAFETY: a system call on a constant; the caller vouches for the arguments.
    unsafe {
        libc::syscall(libc::SYS_prctl, libc::PR_SET_NAME, c"orch-init".as_ptr(), 0, 0, 0);
        line.rename();
    }
}

/// Waits for the end of `task`, writes its raw status to `status`, and exits.
///
/// # Safety
/// Only for a forked child with one thread and all signals blocked: this removes all descriptors, and memory that any
/// other code would need.
pub(super) unsafe fn run(task: i32, status: RawFd, spare: &SpareMemory, line: CommandLine) -> ! {
    // Copied to the stack, because its memory is about to be unmapped.
    let spare = *spare;
    // SAFETY: system calls that use numbers, memory of this stack, and memory that nothing below uses.
    unsafe {
        libc::syscall(libc::SYS_close_range, 0, status - 1, 0);
        libc::syscall(libc::SYS_close_range, status + 1, libc::c_uint::MAX, 0);
        // Keeps a task of the same user from reading this process. If it fails, the process keeps capabilities that no
        // one can use.
        let _unchanged = sys::hide_process().and_then(|()| sys::set_capabilities(CAP_KILL, 0));
        for (start, length) in spare.ranges {
            if length > 0 {
                libc::syscall(libc::SYS_munmap, start, length);
            }
        }
        // The arguments lie at the top of the stack, and `ps` reads them.
        let (bottom, top) = spare.stack.map_or((usize::MAX, 0), |bottom| (bottom, line.start));
        wait_for(task, status, bottom, top, spare.page_size)
    }
}

/// Frees the stack from `bottom` to `top` except for its own frame, then does the work of [`run`]. The supervisor keeps
/// writing to its stack, so each fork would be left with a copy of its own.
///
/// # Safety
/// As for [`run`]. The frames of the callers are lost, so this takes only numbers, which are passed in registers.
#[inline(never)]
unsafe fn wait_for(task: i32, status: RawFd, bottom: usize, top: usize, page_size: usize) -> ! {
    /// More than the frame of this function, also without optimisation.
    const FRAME: usize = 1536;
    let here = 0u8;
    let here = (&raw const here).addr();
    // SAFETY: system calls that use numbers and this frame. Both ranges are whole pages of the stack outside the frame.
    unsafe {
        free_pages(bottom, here.saturating_sub(FRAME), page_size);
        free_pages(here.saturating_add(FRAME), top, page_size);
        let all = [u64::MAX; 1];
        loop {
            let mut raw: libc::c_int = 0;
            let no_usage = std::ptr::null_mut::<libc::rusage>();
            let ended = libc::syscall(libc::SYS_wait4, -1, &raw mut raw, libc::WNOHANG, no_usage);
            if ended == libc::c_long::from(task) {
                libc::syscall(libc::SYS_write, status, &raw const raw, size_of::<libc::c_int>());
                let code = if libc::WIFSIGNALED(raw) { 128 + libc::WTERMSIG(raw) } else { libc::WEXITSTATUS(raw) };
                libc::syscall(libc::SYS_exit_group, code);
            }
            if ended > 0 {
                continue;
            }
            let mut info = MaybeUninit::<libc::siginfo_t>::uninit();
            let forever = std::ptr::null::<libc::timespec>();
            let signal =
                libc::syscall(libc::SYS_rt_sigtimedwait, all.as_ptr(), info.as_mut_ptr(), forever, size_of::<u64>());
            if signal > 0 && signal != libc::c_long::from(libc::SIGCHLD) {
                // Before its setsid, the task has no process group.
                if libc::syscall(libc::SYS_kill, -task, signal) < 0 {
                    libc::syscall(libc::SYS_kill, task, signal);
                }
            }
        }
    }
}

/// Replaces the whole pages between `start` and `end` with zeros, which take no memory.
unsafe fn free_pages(start: usize, end: usize, page_size: usize) {
    let first = start.div_ceil(page_size);
    let last = end / page_size;
    if first < last {
        // SAFETY: the caller vouches for the range.
        unsafe { libc::syscall(libc::SYS_madvise, first * page_size, (last - first) * page_size, libc::MADV_DONTNEED) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_is_spare_and_the_programs_own_data_is_not() {
        let maps = "\
55d0-55e0 r-xp 00000000 08:01 11 /usr/bin/orch
55e0-55f0 rw-p 00010000 08:01 11 /usr/bin/orch
55f0-5600 rw-p 00000000 00:00 0 
6000-6100 rw-p 00000000 00:00 0          [heap]
7000-7010 rw-p 00000000 00:00 0 
7020-7060 rw-p 00000000 00:00 0 
7060-7070 ---p 00000000 00:00 0 
7100-7200 rw-s 00000000 00:01 5 /memfd:x (deleted)
7f00-8000 rw-p 00000000 00:00 0          [stack]
";
        let found = SpareMemory::of(maps, [0x7005, 0x7f80]);
        assert_eq!(found.stack, Some(0x7f00));
        assert_eq!(SpareMemory::of(maps, [0x7005, 0x7030]).stack, None, "another thread's stack is in use");
        let found: Vec<_> = found.ranges.into_iter().filter(|(_, length)| *length > 0).collect();
        assert_eq!(found, [(0x6000, 0x100), (0x7020, 0x40)]);
    }

    #[test]
    fn the_command_line_is_found_after_any_program_name() {
        let fields = (3..=52).map(|field| field.to_string()).collect::<Vec<_>>().join(" ");
        assert_eq!(CommandLine::of(&format!("1 (a) b) {fields}")), Some(CommandLine { start: 48, end: 49 }));
        assert_eq!(CommandLine::of("1 (a) S 1"), None);
        let own = CommandLine::find();
        assert!(own.end > own.start && own.start > 0);
    }

    #[test]
    fn the_running_process_has_spare_memory() {
        assert!(SpareMemory::find().ranges.iter().any(|(_, length)| *length > 0));
    }
}
