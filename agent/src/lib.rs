//! The agent: starts and stops server, client, drivers and HTTP API in one process, and the helper processes that
//! they need.
//!
//! The entry points are [`run()`] and [`run_helper`]; `parts` wires the components together.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod banner;
mod consul;
mod consul_api;
mod cpu_profile;
mod described;
mod diagnostics;
mod driver_plugins;
mod drivers;
mod edition;
mod expiry;
mod helpers;
mod host;
mod http;
mod https;
mod launch;
mod local_callers;
mod log_file;
mod log_line;
mod log_monitors;
mod logging;
mod memory;
mod metrics;
mod network_wait;
mod openness;
mod parts;
mod ports;
mod process;
mod proxies;
mod refusal;
mod rpc_certificate;
mod run;
mod runtime_metrics;
mod scratch;
mod signals;
mod systemd;
mod telemetry;
mod watchdog;

pub use edition::{Edition, ServerPart, WasmPart};
pub use helpers::run_helper;
pub use orch_http::UiFiles;
pub use run::{Outcome, run, validate};

/// The version of this build.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
