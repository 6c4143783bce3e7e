//! The `Driver` trait with its types, and a conformance suite for its implementations.
//!
//! A driver is written and tested without an agent: it gets a complete [`TaskSpec`] and returns a [`TaskHandle`], which
//! the agent stores. Concrete drivers are crates of their own.
//!
//! Read in this order: [`spec`], [`handle`], [`capabilities`], [`exec`], [`driver`], [`error`], [`config`],
//! [`resolver`], [`log_times`], then `conformance`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod capabilities;
pub mod config;
pub mod conformance;
mod download;
pub mod driver;
pub mod error;
pub mod exec;
pub mod handle;
pub mod log_times;
pub mod resolver;
pub mod spec;
pub mod task_api;

mod start_step;

pub use capabilities::{Capabilities, FsIsolation};
pub use config::ConfigReader;
pub use download::{DownloadGuard, FetchFrom, ProgramCheck};
pub use driver::{Driver, Fingerprint, Health};
pub use error::Error;
pub use exec::{ExecControl, ExecSession, ExecSpec, TerminalSize};
pub use handle::{ExitStatus, RequestStats, TaskHandle, TaskStats};
pub use spec::{
    Forwarding, LogSpec, Progress, Propagation, StopSpec, TaskDevice, TaskDirs, TaskId, TaskLimits, TaskMount,
    TaskNetwork, TaskPort, TaskSpec,
};
pub use start_step::start_step;
