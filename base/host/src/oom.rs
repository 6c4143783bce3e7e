//! The score by which the kernel chooses a process to kill when memory runs out.

use std::io;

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
