//! The supervisor of a node whose directory was deleted while it ran. No agent can reach it, so its tasks would run for ever.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use orch_host::cgroup::{CgroupLayout, Hierarchies};
use orch_host::process::{self, PidFd};
use tracing::warn;

use crate::args::SupervisorArgs;
use crate::spec::Lifetime;

/// A killed process may hang in the kernel.
const KILL_TIMEOUT: Duration = Duration::from_secs(15);
const KILL_ROUND: Duration = Duration::from_millis(20);

/// Ends each supervisor that has the socket of this node, but the mark of another. Blocks.
pub(super) fn end_former(socket: &Path, node_mark: &str) {
    // One that stops with its agent ends by itself.
    let is_former = |args: &SupervisorArgs| {
        args.socket == socket && args.node_mark != node_mark && matches!(args.lifetime, Lifetime::Outlives)
    };
    for pid in process::all().unwrap_or_default().iter().map(|process| process.pid) {
        let Some(args) = arguments(pid).filter(is_former) else { continue };
        // Checked again with the process held, because its ID may have been reused.
        let Ok(held) = PidFd::open(pid) else { continue };
        if arguments(pid).filter(is_former).is_none() || !shares_files(pid) {
            continue;
        }
        warn!(pid, "ending the tasks of a former node, whose directory was deleted");
        if !kill_tasks(pid, &args) {
            warn!(pid, "tasks of a former node did not end");
        }
        let _has_ended = held.signal(libc::SIGKILL);
    }
}

/// Kills the descendants of a supervisor, which adopts orphans, and what a supervisor before it has left in control groups.
fn kill_tasks(supervisor: i32, args: &SupervisorArgs) -> bool {
    let layout = Hierarchies::detect().ok().map(|found| CgroupLayout::new(found, &args.cgroup_parent, &args.node_mark));
    let deadline = Instant::now() + KILL_TIMEOUT;
    while Instant::now() < deadline {
        let mut is_empty = true;
        for task in process::descendants(supervisor).unwrap_or_default().iter().filter(|task| !task.is_dead()) {
            is_empty = false;
            let _has_ended = PidFd::open(task.pid).and_then(|task| task.signal(libc::SIGKILL));
        }
        if let Some(layout) = &layout {
            for group in layout.list().iter().map(|name| layout.open(name)) {
                is_empty &= group.kill().and_then(|()| group.remove()).is_ok();
            }
            layout.remove_roots();
        }
        if is_empty {
            return true;
        }
        std::thread::sleep(KILL_ROUND);
    }
    false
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
