//! Third-party task drivers, which speak Nomad's plugin protocol.
//!
//! The supervisor runs each plugin, so it outlives the agent. A plugin that dies is started again, and gets its tasks back.
//!
//! Reading order: `connection`, `schema`, `process`, `plugin`, `records`, `output`, `request`, `task`, `exec`, `driver`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod connection;
mod driver;
mod exec;
mod output;
mod plugin;
mod process;
mod records;
mod request;
mod schema;
mod task;

pub use driver::ExternalDriver;
pub use process::{NodeFacts, PluginProgram, stop_unconfigured};
pub use records::count_unfinished_tasks;

#[allow(unreachable_pub, clippy::all, reason = "generated")]
mod messages {
    include!(concat!(env!("OUT_DIR"), "/driver.rs"));
}
