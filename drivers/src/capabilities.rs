//! The features of a driver.

use serde::{Deserialize, Serialize};

/// The features that a driver supports. The agent refuses a task that needs another feature before it starts anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capabilities {
    /// Tasks can be sent signals.
    pub signals: bool,
    /// Commands can be run inside a task.
    pub exec: bool,
    /// Volumes can be mounted at paths of the task's own file system.
    pub mounts: bool,
    /// Tasks can use devices of the host.
    pub devices: bool,
    /// How tasks are isolated from the host's files.
    pub fs_isolation: FsIsolation,
    /// The task's output goes to the log files of [`LogSpec`](crate::LogSpec).
    pub logs: bool,
}

/// How tasks are isolated from the host's files.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FsIsolation {
    /// Not at all: tasks see the host's paths.
    #[default]
    None,
    /// By a root directory that holds parts of the host.
    Chroot,
    /// By a container image.
    Image,
}
