//! The sandbox of a task as data.
//!
//! Drivers compute it before the fork, because nothing can be allocated between fork and exec, where its steps are
//! carried out.

use std::path::{Path, PathBuf};

use orch_driver::Propagation;
use serde::{Deserialize, Serialize};

/// The isolation of a task from the host.
///
/// It always has a mount namespace of its own, so the host sees none of its mounts, and all of them disappear with the
/// last process.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sandbox {
    pub namespaces: Namespaces,
    /// The directory of the host that becomes `/`, with the mounts below it.
    pub root: PathBuf,
    /// Mounted on `root` before it becomes `/`.
    pub layers: Option<Layers>,
    /// Whether the host's files are unmounted inside. If not, they are only covered, which is the only way on hosts
    /// whose root is an initial RAM disk.
    pub pivot: bool,
    /// Carried out in this order after the root has changed.
    pub steps: Vec<Step>,
    /// Paths of the program inside the sandbox. The first executable one is used, and `SpawnSpec::command` is only its
    /// name.
    pub programs: Vec<PathBuf>,
    pub privileges: Privileges,
    /// BPF instructions of the system call filter, each as the kernel's eight bytes. Empty for no filter.
    pub filter: Vec<u64>,
}

/// An overlay of an image and the changes of a task. All are directories of the host.
///
/// Their paths must not contain `:`, `,` or `\`. `changes` and `work` must be on one file system that supports
/// overlays.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layers {
    /// The read-only lower layer.
    pub image: PathBuf,
    /// The upper layer, which gets the changes.
    pub changes: PathBuf,
    /// The kernel's work directory; empty at the first use.
    pub work: PathBuf,
}

/// The namespaces of a task besides its mount namespace.
///
/// In a process namespace the task is not process 1. That is a copy of the supervisor without its memory, which reaps
/// orphans and forwards signals. So signals have their default actions in the task, as they would not have in process
/// 1.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespaces {
    pub pid: bool,
    pub ipc: bool,
    pub uts: bool,
}

/// The privileges of a task beyond its user's. The task can never gain more.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Privileges {
    /// The bounding set of capabilities as a bit mask. Root has them all.
    pub bounding: u64,
    /// The ambient set: capabilities that the task has as any user.
    pub ambient: u64,
    /// The Landlock scopes to which the task is confined, as a bit mask. Ignored by kernels that do not support them.
    pub scopes: u64,
}

impl Privileges {
    /// The Landlock scope of abstract Unix sockets (`LANDLOCK_SCOPE_ABSTRACT_UNIX_SOCKET`).
    pub const ABSTRACT_SOCKETS: u64 = 1 << 0;
    /// The Landlock scope of signals (`LANDLOCK_SCOPE_SIGNAL`).
    pub const SIGNALS: u64 = 1 << 1;
}

/// A step of building a task's file system. Paths are absolute inside the sandbox unless stated otherwise, and mount
/// points must exist.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Bind-mounts a directory or file of the host, with the mounts below it. Device files in it do not work.
    Bind {
        /// The path on the host.
        source: PathBuf,
        target: PathBuf,
        read_only: bool,
        propagation: Propagation,
    },
    /// Mounts a file system of the kernel. No part of `target` may be a symbolic link.
    Filesystem {
        kind: String,
        target: PathBuf,
        data: String,
        flags: MountFlags,
    },
    /// Creates a character device.
    Node {
        path: PathBuf,
        major: u32,
        minor: u32,
    },
    /// Creates a directory with mode 0755.
    Directory {
        path: PathBuf,
    },
    Symlink {
        path: PathBuf,
        content: PathBuf,
    },
    /// Makes the mount at this path read-only.
    Seal {
        path: PathBuf,
    },
    /// Makes a file or directory read-only. Only an optional one may be missing.
    Lock {
        path: PathBuf,
        is_optional: bool,
    },
    /// Makes a file or directory appear empty if it exists. For files, `/dev/null` must exist already.
    Hide {
        path: PathBuf,
    },
}

impl Step {
    /// The path inside the sandbox that the step changes.
    pub fn target(&self) -> &Path {
        match self {
            Self::Bind { target, .. } | Self::Filesystem { target, .. } => target,
            Self::Node { path, .. }
            | Self::Directory { path }
            | Self::Symlink { path, .. }
            | Self::Seal { path }
            | Self::Lock { path, .. }
            | Self::Hide { path } => path,
        }
    }
}

/// Mount options of a kernel file system. Set-user-id bits never have an effect.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountFlags {
    pub read_only: bool,
    /// Whether device files work.
    pub devices: bool,
    /// Whether programs can be executed.
    pub executables: bool,
}
