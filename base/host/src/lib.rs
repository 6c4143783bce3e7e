//! Linux interfaces for an agent that runs processes, each call with its counterpart that undoes it.
//!
//! - [`process`] identifies processes so that a reused pid is noticed.
//! - [`cgroup`] limits, measures and kills groups of processes.
//! - [`limits`] has resource limits, [`oom`] the out-of-memory score.
//! - [`signals`] and [`capabilities`] list names, [`users`] resolves users and groups, and [`confine`] changes to them.
//! - [`mounts`] lists and unmounts file systems, [`files`] replaces files atomically, and [`checksum`] hashes them.
//! - [`tree`] removes and measures directory trees without leaving them, and [`disk`] says whether a disk is short of room.
//! - [`local_secret`] finds the secret for a port of this machine, and [`peer_user`] the user of a connection.
//! - [`routes`] lists the networks of this machine, and [`sockets`] reads the state of connections and ports.
//! - [`udp`] replies from the address that was asked, and [`clock`] keeps a time that the machine's clock cannot move.
//! - [`memory`] is the allocator of this process, and [`sampler`] finds where it spends CPU time.
//! - [`logs`] names rotated log files, and [`programs`] makes downloaded programs executable.
//!
//! If the host refuses something that a workload can do without, the call returns a [`Warning`] instead of an error.
//!
//! Only [`udp`] needs an async runtime. This crate knows no tasks, jobs or allocations.
#![allow(unsafe_code, reason = "pidfd, rlimit and signal calls have no safe wrapper that fits")]
#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod capabilities;
pub mod cgroup;
pub mod checksum;
pub mod clock;
pub mod confine;
pub mod disk;
pub mod files;
pub mod limits;
pub mod local_secret;
pub mod logs;
pub mod memory;
pub mod mounts;
pub mod oom;
pub mod peer_user;
pub mod process;
pub mod programs;
pub mod routes;
pub mod sampler;
pub mod signals;
pub mod sockets;
pub mod tree;
pub mod udp;
pub mod users;
mod warning;

pub use process::{PidFd, ProcessId};
pub use warning::Warning;
