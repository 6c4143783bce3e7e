//! What an isolated task gets of its node only with the operator's permission.
//!
//! One policy holds for all drivers:
//! 1. A driver's description finds the [`Request`]s in a task as it is written. A variable counts as its worst value.
//! 2. Each node reports the [`Permission`]s that its configuration gives.
//! 3. Admission refuses a new request that no node permits, and binds the task by a constraint to the nodes that do.
//! 4. A node checks that constraint again at each start.
//!
//! A task that was stored before its request needed a permission has no such constraint, and so keeps what it has.

/// The capabilities that container engines give by default. A driver refuses all others unless its node names them.
pub const USUAL_CAPABILITIES: [&str; 14] = [
    "audit_write",
    "chown",
    "dac_override",
    "fowner",
    "fsetid",
    "kill",
    "mknod",
    "net_bind_service",
    "net_raw",
    "setfcap",
    "setgid",
    "setpcap",
    "setuid",
    "sys_chroot",
];

/// A permission that the configuration of a node gives to the tasks of a driver.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    /// One of the [`USUAL_CAPABILITIES`], for a user of the node.
    Capability(&'static str),
    /// Whichever capabilities the node lists.
    ListedCapabilities,
    /// A user or group of the node other than `nobody`, such as `www-data` or `shadow`.
    SystemGroups,
    HostPid,
    HostIpc,
    /// A container with fewer barriers: another profile of seccomp, AppArmor or SELinux, an unusual device, or the network of
    /// a container that is not orch's.
    Unconfined,
    Privileged,
    /// Paths of the node, and the named volumes of the engine.
    Volumes,
}

impl Permission {
    pub fn all() -> impl Iterator<Item = Self> {
        let others = [
            Self::ListedCapabilities,
            Self::SystemGroups,
            Self::HostPid,
            Self::HostIpc,
            Self::Unconfined,
            Self::Privileged,
            Self::Volumes,
        ];
        USUAL_CAPABILITIES.into_iter().map(Self::Capability).chain(others)
    }

    /// The node attribute that lists the [names](Self::name) of a driver's permissions, separated by commas.
    pub fn attribute(driver: &str) -> String {
        format!("driver.{driver}.permits")
    }

    /// Stored jobs have it in constraints, so it never changes.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Capability(name) => name,
            Self::ListedCapabilities => "listed_caps",
            Self::SystemGroups => "system_groups",
            Self::HostPid => "host_pid",
            Self::HostIpc => "host_ipc",
            Self::Unconfined => "unconfined",
            Self::Privileged => "privileged",
            Self::Volumes => "volumes",
        }
    }

    /// The line that gives it, and where it stands.
    pub fn advice(self, driver: &str) -> String {
        let line = match self {
            Self::Capability(name) => &format!("allow_caps = [\"net_bind_service\", \"{name}\"]"),
            Self::ListedCapabilities => "allow_caps = [\"net_bind_service\", …]",
            Self::SystemGroups => "denied_host_gids = \"\"",
            Self::HostPid => "allowed_modes { pid = [\"host\"] }",
            Self::HostIpc => "allowed_modes { ipc = [\"host\"] }",
            Self::Unconfined => "allow_unconfined = true",
            Self::Privileged => "allow_privileged = true",
            Self::Volumes => "volumes { enabled = true }",
        };
        // All drivers with a sandbox take these from one block.
        let is_of_sandbox = matches!(self, Self::SystemGroups | Self::HostPid | Self::HostIpc);
        let plugin = if is_of_sandbox { super::EXEC.name } else { driver };
        format!("write `{line}` in the `config` of the node's `plugin \"{plugin}\"`")
    }
}

/// A setting of a task that needs a permission.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Request {
    pub permission: Permission,
    /// The key and its value, such as `cap_add "chown"`. Another value is another request.
    pub setting: String,
}

impl Request {
    pub(super) fn new(permission: Permission, key: &str, value: &str) -> Self {
        Self { permission, setting: format!("{key} {value:?}") }
    }
}
