//! Tests of the whole agent with a fake server and the mock driver.

#![allow(clippy::unwrap_used, reason = "tests")]

mod node;
mod server;

mod allocations;
mod devices;
mod lifecycle;
mod migration;
mod recovery;
mod requests;
mod retries;
mod succession;
mod tasks;
mod templates;
mod tokens;
