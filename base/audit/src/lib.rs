//! A log of JSON records that cannot be changed unnoticed: each record holds the SHA-256 of the one before.
//!
//! [`AuditLog`] writes the records and rotates their file, [`verify()`] checks them. What they say is up to the caller.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod chain;
mod file;
mod log;
mod read;
mod verify;

use std::path::PathBuf;
use std::time::Duration;

pub use self::log::{AuditError, AuditLog};
pub use self::read::read_backwards;
pub use self::verify::{Damage, Verified, verify};

/// Whether a record must be on the disk before its request is carried out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Guarantee {
    /// A request whose record cannot be written fails.
    Enforced,
    BestEffort,
}

/// The file of an audit log.
#[derive(Debug, Clone)]
pub struct AuditFile {
    pub path: PathBuf,
    pub guarantee: Guarantee,
    /// Mode of new files.
    pub mode: u32,
    /// Size at which a file is rotated; 0 for no limit.
    pub rotate_bytes: u64,
    /// Age at which a file is rotated; zero for no limit.
    pub rotate_after: Duration,
    /// Number of rotated files to keep; 0 keeps all.
    pub max_files: usize,
}
