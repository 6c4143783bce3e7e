//! Durable storage for servers and clients: a write-ahead log, a key-value journal, and a file for one small value.
//!
//! - [`Log`] holds records under consecutive indexes, with a vote and metadata beside them: a server's Raft log. One
//!   writer thread groups commits. A write that a crash left unfinished is cut off; any other damage is an error that
//!   names file and offset.
//! - [`Journal`] holds the latest value of each key: a client's local state. Damaged records are reported and skipped;
//!   they never prevent the start.
//! - [`SlotFile`] holds one small value. An interrupted write leaves the previous value intact.
//!
//! All I/O goes through [`LogDisk`], so that tests can run the same code on `testing::FaultDisk` (feature `testing`),
//! which injects errors and power failures.
//!
//! This crate does not interpret records, and it depends neither on Raft nor on an async runtime or a clock.
//!
//! # Why not an existing crate
//!
//! Recovery must distinguish an unfinished write from damage, and must never drop an acknowledged record silently.
//! Testing that needs a replaceable disk. The alternatives have other goals:
//!
//! - `raft-engine` is made for many Raft groups that share one log.
//! - `raft-log` grows its files with every write, which makes each sync slower than in a preallocated file.
//! - `redb` is a B-tree: slower if every commit is synced, and one damaged page can cost the whole file.
//! - `fjall` is an LSM tree, whose compaction is of no use for a log.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]
#![allow(
    clippy::disallowed_types,
    reason = "poisoning is wanted: after a panic, the state of a log may be inconsistent"
)]

mod disk;
mod error;
mod format;
mod journal;
mod log;
mod op;
mod options;
mod recovery;
mod segment;
mod slot_file;
mod state;
mod table;
pub mod testing;
mod writer;

pub use disk::{DiskFile, LogDisk, RealDisk};
pub use error::Error;
pub use journal::{Damage, Journal, JournalOptions};
pub use log::Log;
pub use op::{Done, Records};
pub use options::{OnFatal, Options};
pub use recovery::{Recovery, TornTail};
pub use slot_file::{MAX_SLOT_BYTES, SlotFile};
