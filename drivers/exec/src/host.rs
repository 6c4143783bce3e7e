//! Checks whether this host can isolate tasks.

use std::sync::LazyLock;

use caps::{CapSet, Capability};
use nix::errno::Errno;

use crate::capabilities::CapabilitySet;

/// The capabilities that the agent needs to build a sandbox.
const NEEDED: [Capability; 9] = [
    Capability::CAP_SYS_ADMIN,
    Capability::CAP_SYS_CHROOT,
    Capability::CAP_SETUID,
    Capability::CAP_SETGID,
    Capability::CAP_SETPCAP,
    Capability::CAP_MKNOD,
    Capability::CAP_CHOWN,
    Capability::CAP_DAC_OVERRIDE,
    Capability::CAP_KILL,
];

/// The reasons why this host cannot isolate tasks; empty if it can. Read once, because they do not change while the
/// agent is running.
pub(crate) static OBSTACLES: LazyLock<Vec<String>> = LazyLock::new(find_obstacles);

fn find_obstacles() -> Vec<String> {
    let mut obstacles = Vec::new();
    if !nix::unistd::geteuid().is_root() {
        obstacles.push("the agent is not running as root, so it cannot isolate tasks".to_owned());
        return obstacles;
    }
    let missing = CapabilitySet::from_iter(NEEDED) - held();
    if !missing.is_empty() {
        obstacles.push(format!("the agent lacks capabilities to isolate tasks: {missing}"));
    }
    if !has_mount_attributes() {
        obstacles.push("the kernel lacks mount_setattr: Linux 5.12 or later is required".to_owned());
    }
    if !std::path::Path::new("/proc/self/ns/pid").exists() {
        obstacles.push("the kernel lacks process namespaces".to_owned());
    }
    obstacles
}

pub(crate) fn can_limit_memory() -> bool {
    orch_host::cgroup::Hierarchies::detect().unwrap_or_default().has_controller("memory")
}

/// The permitted capabilities of this process, which limit those of its children. Empty if they cannot be read.
pub(crate) fn held() -> CapabilitySet {
    caps::read(None, CapSet::Permitted).unwrap_or_default().into_iter().collect()
}

/// Whether the kernel has Landlock scopes, which keep tasks in host namespaces from abstract sockets and other
/// processes.
pub(crate) fn has_scopes() -> bool {
    const VERSION: libc::c_uint = 1;
    const FIRST_WITH_SCOPES: libc::c_long = 6;
    let nothing = std::ptr::null::<libc::c_void>();
    // SAFETY: with this flag, the call only returns its version and reads no memory.
    unsafe { libc::syscall(libc::SYS_landlock_create_ruleset, nothing, 0_usize, VERSION) >= FIRST_WITH_SCOPES }
}

fn has_mount_attributes() -> bool {
    let nothing = std::ptr::null::<libc::c_void>();
    // SAFETY: the kernel rejects a structure of size 0 without reading it.
    unsafe { libc::syscall(libc::SYS_mount_setattr, -1, c"".as_ptr(), 0, nothing, 0) };
    Errno::last() != Errno::ENOSYS
}
