//! The server: consensus, client sessions, scheduling and the control plane behind the HTTP API.
//!
//! The state and the commands that change it are defined in [`orch_state`]. This crate replicates the commands and acts
//! on their effects. It never runs tasks.
//!
//! Modules depend only on those before them:
//!
//! 1. [`config`], [`clock`], `metrics`, [`backup`]: values and formats.
//! 2. [`data_dir`]: the identity of this server.
//! 3. [`transport`]: connections, and messages between servers.
//! 4. [`consensus`]: the replicated log and state. The only module that knows openraft.
//! 5. [`keyring`]: encrypts the secrets in the replicated state.
//! 6. [`cluster`]: forming, joining and leaving a cluster.
//! 7. [`enrolment`], [`federation`]: certificates of agents and what they permit; requests to other regions.
//! 8. [`sessions`]: connected clients, their heartbeats and updates, and the services that they follow.
//! 9. [`leader`]: scheduling, failure detection and housekeeping.
//! 10. [`rpc`], [`control_plane`]: requests of clients and other servers, and of the HTTP API.
//! 11. [`server`]: starts and stops the parts.
//!
//! Three bounds keep an overloaded server responsive. It limits the pending writes of users, and answers further ones
//! with status 429. It runs fewer evaluations at a time while many proposals wait. And the thread that writes snapshots
//! rests three quarters of its time, because it shares the disk with the log.
//!
//! A server that shuts down transfers leadership first, so that writes are forwarded instead of refused. Then it stops
//! the tasks of the leader and the sessions, stops Raft, and syncs the log.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod apps;
pub mod backup;
pub mod clock;
pub mod cluster;
pub mod config;
pub mod consensus;
pub mod control_plane;
pub mod data_dir;
pub mod enrolment;
pub mod federation;
pub mod keyring;
pub mod leader;
mod receivers;
mod repositories;
pub mod rpc;
pub mod server;
pub mod sessions;
pub mod transport;

mod metrics;
mod owner;
mod pool_target;

pub use config::Config;
pub use server::{Server, StopMode};
