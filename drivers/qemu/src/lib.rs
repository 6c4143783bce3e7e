//! The driver `qemu`: runs a disk image as a virtual machine.
//!
//! The emulator is a child of the supervisor, and sees the host as a task of `raw_exec` does. Read in this order:
//! `config`, `image`, `command_line`, `driver`.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod command_line;
mod config;
mod driver;
mod image;

pub use config::{Config, OPTIONS};
pub use driver::Qemu;
