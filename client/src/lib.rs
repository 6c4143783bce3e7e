//! The client agent: registers its machine as a node, runs the allocations that the servers place there, and reports
//! their status. Tasks outlive the agent.
//!
//! [`Client::start`] returns a [`Service`], which runs the agent, and a [`Handle`], through which the HTTP API uses it.
//!
//! Decisions are made by code without I/O: `alloc::runner::machine`, `event_loop::desired`, `event_loop::outbox` and `node::gc`.
//! The loops around them carry out what they decide. Drivers, HTTP routes and reading of settings don't belong here.
//!
//! Start reading at `client` and `event_loop`, then `alloc::runner` and `alloc::hooks`. What these parts share is in
//! `context`, in one group for each subject.
//!
//! Some limits need no server. The state machines of the runners apply `max_run_duration` and `schedule`. The event
//! loop applies `stop_on_client_after`, which counts from the last answered heartbeat.
//!
//! A client that shuts down announces its restart (or, with `leave_on_*`, that it leaves), writes its state, and
//! detaches from its tasks. With `drain_on_shutdown`, it has the servers drain its node before it leaves.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod alloc;
mod client;
mod clock;
pub mod config;
mod context;
pub mod download_window;
pub mod error;
mod event_loop;
mod job_logs;
mod local_node;
mod log_archive;
mod log_files;
mod loops;
mod metrics;
mod networks;
mod node;
mod node_metrics;
mod probe;
mod sealed;
mod services;
mod session;
mod state;
mod timeline;
mod usage_history;
pub mod watchdog;

#[cfg(test)]
mod testing;

pub use alloc::dir::set_aside::set_data_aside;
pub use client::{Client, Service};
pub use config::Config;
pub use error::Error;
pub use local_node::Handle;
pub use node::copies::discard_identity;
pub use node::fingerprint::{Interface, core_speeds, hostname, interfaces};
pub use node::identity::node_id;
pub use state::FORMAT as STATE_FORMAT;
