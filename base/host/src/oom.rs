//! The score by which the kernel chooses a process to kill when memory runs out.

use std::fs::OpenOptions;
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;

use nix::fcntl::OFlag;

/// The valid scores.
pub const RANGE: std::ops::RangeInclusive<i32> = -1000..=1000;

/// The file with a process's own score.
pub const OWN_FILE: &std::ffi::CStr = c"/proc/self/oom_score_adj";

/// Limits `score` to the valid range.
pub fn clamp(score: i32) -> i32 {
    score.clamp(*RANGE.start(), *RANGE.end())
}

/// The score of `pid`.
pub fn get(pid: i32) -> io::Result<i32> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/oom_score_adj"))?;
    text.trim().parse().map_err(io::Error::other)
}

/// Sets the score of this process, which its children inherit.
pub fn set_own(score: i32) -> io::Result<()> {
    std::fs::write("/proc/self/oom_score_adj", score.to_string())
}

/// The default score of a task that may use more than the `reserved` bytes, on a machine with `of_machine` bytes.
///
/// The kernel adds a process's thousandths of the memory. So such tasks die before those that cannot exceed their
/// reservation, and first the one that is furthest above it.
pub fn score_above(reserved: u64, of_machine: u64) -> i32 {
    let permille = u128::from(reserved) * 1000 / u128::from(of_machine.max(1));
    (1000 - i32::try_from(permille).unwrap_or(1000)).max(1)
}

/// The bytes of memory of this machine.
pub fn machine_memory() -> u64 {
    nix::sys::sysinfo::sysinfo().map_or(u64::MAX, |found| found.ram_total())
}

/// Whether the kernel's log says that its last kill in the control group with `name` in its path was not for the limit of
/// that group. `false` if the log cannot be read. Blocks.
pub fn was_killed_for_others(name: &str) -> bool {
    let Ok(mut log) = OpenOptions::new().read(true).custom_flags(OFlag::O_NONBLOCK.bits()).open("/dev/kmsg") else {
        return false;
    };
    let mut verdict = false;
    // Each read returns one record.
    let mut record = [0; 8192];
    while let Ok(length @ 1..) = log.read(&mut record) {
        verdict = is_kill_for_others(&String::from_utf8_lossy(&record[..length]), name).unwrap_or(verdict);
    }
    verdict
}

/// `None` if the record is not about a kill in that group.
fn is_kill_for_others(record: &str, name: &str) -> Option<bool> {
    let (_, fields) = record.split_once(";oom-kill:")?;
    let is_named = |key| fields.split(',').any(|field| field.starts_with(key) && field.contains(name));
    is_named("task_memcg=").then(|| !is_named("oom_memcg="))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_task_that_is_furthest_above_its_reservation_has_the_highest_sum() {
        let badness = |reserved, used: i32| score_above(reserved, 1000) + used;
        assert!(badness(50, 100) > badness(300, 320) && badness(300, 320) > badness(300, 200));
        assert_eq!(score_above(5000, 1000), 1);
    }

    #[test]
    fn the_kernel_names_the_group_whose_limit_was_reached() {
        let kill =
            |cause: &str| format!("6,9,1,-;oom-kill:constraint=X,cpuset=abc,{cause},task_memcg=/docker/abc,pid=7");
        assert_eq!(is_kill_for_others(&kill("oom_memcg=/docker/abc"), "abc"), Some(false));
        assert_eq!(is_kill_for_others(&kill("oom_memcg=/docker"), "abc"), Some(true));
        assert_eq!(is_kill_for_others(&kill("global_oom"), "abc"), Some(true));
        assert_eq!(is_kill_for_others(&kill("global_oom"), "def"), None);
    }
}
