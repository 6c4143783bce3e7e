//! The supervisor: one small process per node that is the parent of all exec-like tasks, and the agent's side of it.
//!
//! - [`run_supervisor`] is the process. It has two threads and no async runtime. One forks, reaps, and serves a Unix
//!   socket, and never touches a disk; the other moves the output of tasks from their pipes into rotated log files.
//! - [`run_as_init`] does the same as process 1 of a container, with the agent as its child.
//! - [`Handle`] is the agent's side. It starts a supervisor if none is running, and keeps duplicates of every pipe, so
//!   that tasks survive the death of the supervisor. The next one adopts them; only their exit codes are lost.
//! - [`SupervisedDriver`] implements a driver whose tasks run in the supervisor. A [`TaskPlanner`] supplies what is
//!   specific to the driver. [`DriverTasks`] is for drivers that need more control, and [`enter`] runs commands inside
//!   tasks.
//!
//! This crate knows no jobs, allocations or restart policies: to it, a task is a key, a command line and limits.
//!
//! The agent starts the supervisor with the first task. Tasks outlive the agent because they are the supervisor's
//! children, and the supervisor keeps their exit statuses until the agent has read them. As process 1, it restarts an
//! agent that dies while tasks run.
#![allow(unsafe_code, reason = "clone3, the code between it and exec, splice, and descriptors received over a socket")]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod args;
mod client;
pub mod enter;
mod error;
mod frame;
mod frame_stream;
mod hash;
mod own_program;
mod privileges;
mod process;
mod protocol;
mod sandbox;
mod scratch;
mod socket;
mod spec;
mod sys;
mod tasks;
pub mod testing;

pub use args::{ArgsError, SupervisorArgs};
pub use client::{Handle, Options, Service, speak_with_init};
pub use error::{Error, StartError};
pub use process::{AgentCommand, RunError, run_as_init, run_supervisor};
pub use protocol::{Stage, VERSION as PROTOCOL_VERSION};
pub use sandbox::{Layers, MountFlags, Namespaces, Privileges, Sandbox, Step};
pub use scratch::{ScratchDir, ScratchFate};
pub use spec::{
    CgroupSpec, Lifetime, LogSpec, NetworkSpec, ProcessExit, SpawnSpec, Started, TaskContext, TaskEntry, TaskKey,
    TaskUsage,
};
pub use tasks::{
    DriverTasks, HostPrograms, PlannedTask, ShutdownRequest, SupervisedDriver, TaskPlanner, id_ranges_of, limits_of,
    oom_score_of, quota_of,
};
