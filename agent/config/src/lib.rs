//! Reads configuration files and flags, and builds the configuration of each part of an agent from them.
//!
//! One table, [`keys`], lists every key. A key is supported, ignored with a warning because its feature does not exist
//! yet, or refused because ignoring it would weaken the security that the operator expects. Later sources override
//! earlier ones: files in the given order, directories in lexical order, then flags. The crate starts nothing and does
//! not inspect the machine; facts about it come in with [`Host`].
//!
//! Begin with [`load`] and the table of keys. `source` and `file` read all settings into `merged`. One file for each
//! part of the agent then builds its configuration: `server`, `client`, `http`, `logging`. A test in `reference` writes
//! the table to `docs/configuration.md`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod keys;

mod acme;
mod addresses;
mod agent;
mod artifacts_and_templates;
mod audit;
mod autoscaler;
mod backup;
mod client;
mod common;
mod consul;
mod devices;
mod edge;
mod file;
mod host;
mod http;
mod https;
mod ingress;
mod keyring;
mod logging;
mod merged;
mod plugins;
#[cfg(test)]
mod reference;
mod scaled_pools;
mod server;
mod sockaddr;
mod source;
mod stand_in;
mod telemetry;
mod ui;
mod value;
mod vault;

pub use agent::{Agent, Error, load};
pub use audit::AuditConfig;
pub use consul::ConsulConfig;
pub use host::Host;
pub use http::{ConnectionLimit, HttpConfig};
pub use https::HttpsConfig;
pub use logging::{LogFile, LogFormat, LogLevel, LoggingConfig};
pub use plugins::DriverProgram;
pub use source::{DevExtra, Flag, Sources};
pub use telemetry::TelemetryConfig;
pub use vault::VaultConfig;

#[cfg(test)]
mod tests;
