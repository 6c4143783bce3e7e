//! The files of host volumes: the [`plugins`] that create their directories. All functions block.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod error;
pub mod plugins;

pub use error::Error;
