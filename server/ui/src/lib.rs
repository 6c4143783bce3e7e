//! The files of the web UI: the pages in `web/`, and the libraries from npm that they import.
//!
//! Only the binary depends on this crate, so that a changed page rebuilds nothing else. `orch_http` serves the files.
//!
//! The pages are plain ES modules that use the same API as the command line. The build script installs the libraries of
//! the lock file, and joins them into the files in `web/lib`. It also joins our modules into one file for the frame and
//! a few for each page, and compresses everything for the binary. The modules of a checkout run unjoined.
//!
//! One `SharedWorker` holds the token and one event stream for all tabs, because a browser opens only six connections
//! to a host. Events carry no objects: they tell a page to read its routes again (`web/core/read.js`). The server
//! counts, filters and pages, so no page reads all allocations.

/// Each file's path and its contents, compressed with gzip. Empty if the build could not run npm.
pub const FILES: &[(&str, &[u8])] = &include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// A hash of all files, which is part of their addresses.
pub const HASH: &str = include_str!(concat!(env!("OUT_DIR"), "/hash"));
