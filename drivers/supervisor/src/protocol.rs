//! Messages between agent and supervisor.
//!
//! They are sent in frames (see `frame`). The first one in each direction is a [`Hello`], whose layout is fixed, so
//! that every version can read it. All others are encoded with postcard and require the same [`VERSION`].

use std::fmt;
use std::path::PathBuf;

use orch_host::Warning;
use serde::{Deserialize, Serialize};

use crate::spec::{ProcessExit, SpawnSpec, TaskEntry, TaskKey, TaskUsage};

/// Must be increased with every change of a message type.
pub const VERSION: u16 = 6;

/// The reply of a process that has become the supervisor, to the process that requested it. Any other reply is an error
/// text.
pub(crate) const READY: &[u8] = b"ready";

const MAGIC: &[u8; 8] = b"orch-sup";

/// The first message in each direction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) version: u16,
    pub(crate) intent: Intent,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Intent {
    /// Exchange requests and replies in this version.
    Talk,
    /// Execute this program instead, keeping process id, children and tasks. The connection is closed when that was
    /// tried.
    Upgrade { exe: PathBuf },
}

impl Hello {
    pub(crate) fn encode(&self) -> Vec<u8> {
        use std::os::unix::ffi::OsStrExt;
        let mut body = MAGIC.to_vec();
        body.extend(self.version.to_le_bytes());
        match &self.intent {
            Intent::Talk => body.push(0),
            Intent::Upgrade { exe } => {
                body.push(1);
                body.extend(exe.as_os_str().as_bytes());
            }
        }
        body
    }

    pub(crate) fn decode(body: &[u8]) -> Option<Self> {
        use std::os::unix::ffi::OsStrExt;
        let rest = body.strip_prefix(MAGIC)?;
        let (version, rest) = rest.split_first_chunk::<2>()?;
        let intent = match rest.split_first()? {
            (0, _) => Intent::Talk,
            (1, exe) => Intent::Upgrade { exe: std::ffi::OsStr::from_bytes(exe).into() },
            _ => return None,
        };
        Some(Self { version: u16::from_le_bytes(*version), intent })
    }
}

/// A request of the agent. It gets one reply with the same id.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct AgentMessage {
    pub(crate) id: u64,
    pub(crate) request: Request,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Send every task with its pipes, then `Done`. From then on, exits are reported.
    Attach,
    Start(Box<SpawnSpec>),
    /// Take over a task of a lost supervisor. The read ends of its pipes are sent along if the agent has them.
    Adopt(Box<TaskEntry>),
    Signal {
        key: TaskKey,
        signal: i32,
    },
    Kill {
        key: TaskKey,
    },
    Forget {
        key: TaskKey,
    },
    Stats {
        key: TaskKey,
    },
    /// Restrict a task to these CPUs, in the format of control groups.
    Confine {
        key: TaskKey,
        cpus: String,
    },
    List,
    /// Kill and remove every control group that belongs to no task. The reply is sent before they are gone.
    Sweep,
    Shutdown {
        kill_tasks: bool,
    },
}

/// A message of the supervisor.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum SupervisorMessage {
    Reply {
        id: u64,
        reply: Reply,
    },
    /// A task in reply to `Attach`, with the read ends of its pipes.
    Attached(Box<TaskEntry>),
    /// A task has ended, and its output up to then is in its log.
    Exited {
        key: TaskKey,
        status: ProcessExit,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Reply {
    Done,
    /// The read ends of the task's pipes are sent along.
    Started {
        entry: Box<TaskEntry>,
        warnings: Vec<Warning>,
    },
    NotStarted {
        stage: Stage,
        errno: i32,
        detail: Option<PathBuf>,
    },
    ZeroByte {
        what: String,
    },
    Exists,
    Stats(Box<TaskUsage>),
    Tasks(Vec<TaskEntry>),
    /// The names of the groups that are being removed.
    Swept(Vec<String>),
    UnknownTask,
    NotRunning,
    Failed {
        errno: i32,
    },
}

/// A step of starting a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[repr(u32)]
pub enum Stage {
    /// Creating the output pipes.
    Pipe = 1,
    /// `clone3`.
    Fork = 2,
    /// `setsid`.
    Session = 3,
    /// Joining the control group.
    Cgroup = 4,
    /// Writing `oom_score_adj`.
    OomScore = 5,
    /// Restoring resource limits.
    Limits = 6,
    /// Setting up descriptors 0 to 2 and closing all others.
    Descriptors = 7,
    /// Changing to the task's user.
    User = 8,
    /// Changing to the working directory.
    WorkDir = 9,
    /// `execve`.
    Exec = 10,
    /// Mounting the task's file systems.
    Mount = 11,
    /// Changing the root directory.
    Root = 12,
    /// Dropping capabilities.
    Capabilities = 13,
    /// Installing the system call filter.
    Filter = 14,
    /// Mounting the task's image.
    Image = 15,
    /// Entering the task's network.
    Network = 16,
}

impl Stage {
    const ALL: [Self; 16] = [
        Self::Pipe,
        Self::Fork,
        Self::Session,
        Self::Cgroup,
        Self::OomScore,
        Self::Limits,
        Self::Descriptors,
        Self::User,
        Self::WorkDir,
        Self::Exec,
        Self::Mount,
        Self::Root,
        Self::Capabilities,
        Self::Filter,
        Self::Image,
        Self::Network,
    ];

    pub(crate) fn from_number(number: u32) -> Option<Self> {
        Self::ALL.into_iter().find(|stage| *stage as u32 == number)
    }
}

impl fmt::Display for Stage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Pipe => "creating the output pipes",
            Self::Fork => "forking",
            Self::Session => "creating a session",
            Self::Cgroup => "joining the control group",
            Self::OomScore => "setting the out-of-memory score",
            Self::Limits => "restoring the resource limits",
            Self::Descriptors => "setting up the descriptors",
            Self::User => "changing the user",
            Self::WorkDir => "entering the working directory",
            Self::Exec => "executing the program",
            Self::Mount => "mounting the task's file systems",
            Self::Root => "changing the root directory",
            Self::Capabilities => "dropping capabilities",
            Self::Filter => "installing the system call filter",
            Self::Network => "entering the network of the allocation",
            Self::Image => "mounting the image (the allocations must be on a file system that can carry an overlay)",
        })
    }
}

#[cfg(test)]
#[path = "protocol_tests.rs"]
mod tests;
