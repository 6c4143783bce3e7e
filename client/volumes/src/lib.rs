//! The files of host volumes: the [`plugins`] that create their directories, and [`archive`]s of what is in them.
//! All functions block.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod archive;
mod error;
pub mod plugins;

pub use error::Error;
