//! The supervisor of a node whose directory was deleted while it ran. No agent can reach it, so its tasks would run for ever.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use orch_host::process::{self, PidFd};
use tracing::warn;

use crate::args::SupervisorArgs;

/// A supervisor kills its tasks at once, and waits for them.
const EXIT_TIMEOUT_MS: i32 = 15_000;

/// Ends each supervisor that has the socket of this node, but the mark of another. Blocks.
pub(super) fn end_former(socket: &Path, node_mark: &str) {
    for pid in process::all().unwrap_or_default().iter().map(|process| process.pid) {
        let is_former = || arguments(pid).is_some_and(|args| args.socket == socket && args.node_mark != node_mark);
        if !is_former() {
            continue;
        }
        // Checked again with the process held, because its ID may have been reused.
        let Some(held) = PidFd::open(pid).ok().filter(|_| is_former() && shares_files(pid)) else { continue };
        warn!(pid, "ending the tasks of a former node, whose directory was deleted");
        if !held.signal(libc::SIGTERM).and_then(|()| held.wait(EXIT_TIMEOUT_MS)).unwrap_or(false) {
            warn!(pid, "supervisor of a former node did not end");
        }
    }
}

fn arguments(pid: i32) -> Option<SupervisorArgs> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let words = line.strip_suffix(b"\0")?.split(|byte| *byte == 0).skip_while(|word| !word.starts_with(b"--"));
    SupervisorArgs::parse(words.map(|word| OsString::from_vec(word.to_vec()))).ok()
}

/// Whether a path means the same to that process, and it is of the same user. An agent in a container may use the same path.
fn shares_files(pid: i32) -> bool {
    let identity = |process: &str| {
        let root = std::fs::metadata(format!("/proc/{process}/root")).ok()?;
        Some((root.dev(), root.ino(), std::fs::metadata(format!("/proc/{process}")).ok()?.uid()))
    };
    identity(&pid.to_string()).is_some_and(|other| Some(other) == identity("self"))
}
