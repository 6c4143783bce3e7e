//! The files of the web UI: the pages in `web/`, and the libraries from npm that they import.
//!
//! Only the binary depends on this crate, so that a changed page rebuilds nothing else. `orch_http` serves the files.

/// Each file's path and its contents, compressed with gzip. Empty if the build could not run npm.
pub const FILES: &[(&str, &[u8])] = &include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// A hash of all files, which is part of their addresses.
pub const HASH: &str = include_str!(concat!(env!("OUT_DIR"), "/hash"));
