//! Fetches artifacts: downloads and unpacks files that jobs name, in a sandboxed child process.
//!
//! The agent's half ([`Fetcher`]) parses the source, starts the child, then checks the files that the child left in its
//! scratch directory and moves them to their destination. The child's half ([`child_main`]) gives up its privileges
//! before it opens a connection or reads an archive. The crate knows nothing of jobs, allocations or agents.
//!
//! Begin with `fetcher`, the whole path of one artifact. `protocol` holds the messages between the two processes,
//! `child` the downloads, `unpack` the archive formats and `placement` the checks before anything reaches the
//! allocation. `cache` keeps artifacts for later starts.
//!
//! [`repository`] follows a branch for the servers, with children that are confined in the same way.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

pub mod repository;

mod aws;
mod cache;
mod child;
mod config;
mod dir;
mod error;
mod failure;
mod fetcher;
mod netrc;
mod placement;
mod process;
mod protocol;
mod redact;
mod request;
mod resume;
mod source;
mod tree;
mod unpack;
mod workspace;

pub use aws::AwsProfile;
pub use child::child_main;
pub use config::{Config, ExtraPath};
pub use error::Error;
pub use fetcher::{Download, Fetcher};
pub use request::{JobVersion, Mode, Request, Tenant, destination};

/// First argument of the child process. A program that gets it must call [`child_main`].
pub const CHILD: &str = "__artifact";
