//! The child process: gives up its privileges, fetches one artifact, reports the result.

mod checksum;
pub(crate) mod confine;
mod content_encoding;
mod download_file;
mod fetch;
pub(crate) mod git;
mod http;
mod local;
mod retry;
mod s3;

use std::io::{self, BufRead, Read, Write};
use std::process::ExitCode;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::getpgrp;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::{Failure, FailureKind};
use crate::protocol::{FetchReport, FetchSpec};
use crate::resume::DOWNLOAD;

/// Maximum length of a [`FetchSpec`] in JSON.
const MAX_SPEC_BYTES: u64 = 16 * 1024 * 1024;

/// Result of a download, before unpacking.
enum Fetched {
    /// A file, in [`DOWNLOAD`].
    File,
    /// A directory tree, in [`OUT`](crate::protocol::OUT).
    Tree,
}

/// Runs the child process. The program must call it if its first argument is [`crate::CHILD`], before it starts a
/// thread.
///
/// It reads a request from stdin and writes a report to stdout. If stdin ends first, the agent is gone: the child then
/// kills itself and all processes that it started.
pub fn child_main() -> ExitCode {
    let report = match read_spec() {
        Ok(spec) => run(&spec),
        Err(failure) => FetchReport { notes: Vec::new(), result: Err(failure) },
    };
    write_report(&report)
}

pub(crate) fn write_report(report: &impl Serialize) -> ExitCode {
    let written = serde_json::to_vec(report).map_err(io::Error::from).and_then(|mut line| {
        line.push(b'\n');
        io::stdout().write_all(&line)
    });
    if written.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn download_too_large(limit: u64) -> Failure {
    Failure::new(FailureKind::TooLarge, format!("it has more than {limit} bytes (http_max_size)"))
}

pub(crate) fn read_spec<T: DeserializeOwned>() -> Result<T, Failure> {
    let mut line = String::new();
    io::stdin().lock().take(MAX_SPEC_BYTES).read_line(&mut line).map_err(Failure::local("cannot read the request"))?;
    serde_json::from_str(&line)
        .map_err(|error| Failure::new(FailureKind::Local, format!("the request is invalid ({error})")))
}

fn run(spec: &FetchSpec) -> FetchReport {
    let mut notes = Vec::new();
    let result = confine::confine_download(spec, &mut notes).and_then(|()| {
        watch_agent()?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(Failure::local("cannot start the async runtime"))?.block_on(fetch::fetch(spec))
    });
    FetchReport { notes, result }
}

/// Kills this process group once stdin ends. A thread of its own, because unpacking blocks the async runtime.
pub(crate) fn watch_agent() -> Result<(), Failure> {
    let watch = || {
        let mut rest = [0; 64];
        while io::stdin().lock().read(&mut rest).is_ok_and(|count| count > 0) {}
        // The group includes this process.
        if killpg(getpgrp(), Signal::SIGKILL).is_err() {
            std::process::abort();
        }
    };
    std::thread::Builder::new()
        .name("watch".into())
        .spawn(watch)
        .map(drop)
        .map_err(Failure::local("cannot start a thread"))
}
