//! The two child processes. Each gives up its privileges before it touches somebody else's data.

use std::path::Path;
use std::process::ExitCode;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::git;
use super::protocol::{GitRequest, Order, Report};
use crate::child::confine::{Cage, confine, make_directories};
use crate::child::{read_spec, watch_agent, write_report};
use crate::failure::Failure;

pub(super) const MEMORY_BYTES: u64 = 1 << 30;

/// Runs the child that runs git. The program must not have started a thread.
pub fn git_main() -> ExitCode {
    serve(true, |directory, request: GitRequest| {
        make_directories(directory).map_err(|failure| failure.reason)?;
        git::run(directory, &request)
    })
}

/// Runs the child that reads a checkout: `read` gets its directory and the request. The program must not have started a thread.
pub fn reader_main<R: DeserializeOwned, T: Serialize>(read: impl FnOnce(&Path, R) -> Result<T, String>) -> ExitCode {
    serve(false, read)
}

fn serve<R: DeserializeOwned, T: Serialize>(
    is_git: bool,
    work: impl FnOnce(&Path, R) -> Result<T, String>,
) -> ExitCode {
    let mut gaps = Vec::new();
    let confined = read_spec().and_then(|order: Order<R>| {
        let cage = Cage {
            confinement: &order.confinement,
            writable: is_git.then_some(&order.directory),
            readable: vec![&order.directory],
            has_network: is_git,
            memory_bytes: MEMORY_BYTES,
            file_bytes: Some(git::MAX_BYTES),
        };
        confine(&cage, &mut gaps)?;
        watch_agent()?;
        Ok::<_, Failure>(order)
    });
    let result = confined.map_err(|failure| failure.reason).and_then(|order| work(&order.directory, order.request));
    write_report(&Report { gaps, result })
}
