//! What servers, clients and commands know of task drivers.
//!
//! Each built-in driver has one [`Description`], and nodes report the [`Isolation`] of their plugins. Other code asks for
//! these properties and never compares a driver's name, which `tests/architecture.rs` checks.

mod built_in;
pub mod image;
mod permission;
mod requests;

pub use built_in::{AGENT_UPGRADE, BUILT_IN, DOCKER, EXEC, JAVA, MOCK, PODMAN, QEMU, RAW_EXEC, WASM};
pub use permission::{Permission, Request, USUAL_CAPABILITIES};
pub(crate) use requests::{Settings, engine_mounts, has_writable_mount};

/// How the names of the network interfaces begin that engines and CNI plugins create for containers.
pub const CONTAINER_INTERFACES: [&str; 5] = ["docker", "br-", "podman", "cni", "veth"];

/// A built-in driver.
#[derive(Debug, Clone, Copy)]
pub struct Description {
    /// The name in job files and in `plugin` blocks.
    pub name: &'static str,
    pub isolation: Isolation,
    /// The keys of a task's `config`.
    pub options: &'static [&'static str],
    /// The key that every task must set.
    pub required_option: Option<&'static str>,
    /// The key that says what a task runs.
    pub program: Option<Program>,
    pub traits: &'static [Trait],
    /// The keys that older clients would refuse or ignore.
    pub(crate) recent_options: &'static [&'static str],
    /// Finds the settings of a task that need the operator's permission.
    pub(crate) requests: fn(Settings<'_>) -> Vec<Request>,
}

impl Description {
    const fn new(name: &'static str, isolation: Isolation) -> Self {
        Self {
            name,
            isolation,
            options: &[],
            required_option: None,
            program: None,
            traits: &[],
            recent_options: &[],
            requests: |_| Vec::new(),
        }
    }

    /// The built-in driver of that name.
    pub fn of(name: &str) -> Option<&'static Self> {
        BUILT_IN.iter().find(|driver| driver.name == name)
    }
}

/// The names of all built-in drivers.
pub fn names() -> Vec<&'static str> {
    BUILT_IN.iter().map(|driver| driver.name).collect()
}

/// What separates the tasks of a driver from their node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Isolation {
    /// Nothing: a task is a program of the node.
    None,
    /// Namespaces, and a root directory with parts of the node. Tasks run as users of the node.
    Sandbox,
    /// A container with the files and users of an image.
    Container,
    /// A guest of an emulator. The emulator is a program of the node, and the job chooses its arguments.
    Emulator,
    /// The runtime of WebAssembly.
    Wasm,
}

impl Isolation {
    const ALL: [Self; 5] = [Self::None, Self::Sandbox, Self::Container, Self::Emulator, Self::Wasm];

    /// The node attribute in which a plugin's isolation is reported, with [`Self::as_str`] as its value.
    pub fn attribute(driver: &str) -> String {
        format!("driver.{driver}.isolation")
    }

    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Sandbox => "sandbox",
            Self::Container => "container",
            Self::Emulator => "emulator",
            Self::Wasm => "wasm",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|isolation| isolation.as_str() == text)
    }

    /// Whether a job reaches the files of the node like any program of its user.
    pub const fn reaches_node(self) -> bool {
        matches!(self, Self::None | Self::Emulator)
    }

    /// Whether the driver forwards a port of the node to another port in the task.
    pub const fn forwards_ports(self) -> bool {
        matches!(self, Self::Container | Self::Emulator)
    }

    /// Whether the node's denylist of users applies by default: the task's user is one of the node, and root would undo the isolation.
    pub const fn depends_on_user(self) -> bool {
        matches!(self, Self::Sandbox | Self::Emulator)
    }
}

/// A key of a task's `config` that says what the task runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Program {
    Image(&'static str),
    Command(&'static str),
}

/// A behaviour of a driver that does not follow from its [`Isolation`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trait {
    /// A task replaces the binary of the agent and restarts it.
    ReplacesAgent,
    /// An `exec` check without a command runs the `HEALTHCHECK` of the image.
    RunsHealthCheckOfImage,
    /// The ports in a task's own `network` block are published without being named in `ports`.
    PublishesPortsOfTask,
    /// A proxy accepts connections to a published port before the task listens.
    ProxiesPublishedPorts,
    /// A task enters the network of its group through another container, whose host name and hardware address it has.
    JoinsNetworkOfContainer,
    /// Output that is not UTF-8 reaches the logs as U+FFFD.
    LogsOnlyUtf8,
}
