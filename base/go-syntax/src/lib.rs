//! Small formats in Go's syntax, which job files and tools written for Nomad use.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod duration;
pub mod regexp;
