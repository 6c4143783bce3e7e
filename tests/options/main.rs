//! Every option that is accepted is applied: `jobs.txt` and `configuration.txt` say for each key how that is known.
//!
//! These tests keep both lists complete, and run the parsers on the keys that are listed as warned of or refused.
#![allow(clippy::unwrap_used, reason = "tests")]

mod configuration;
mod drivers;
mod jobs;
mod list;
