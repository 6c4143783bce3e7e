//! Runs a task: maps its module, opens its files and ports, drops privileges, links the module and runs it.

use std::fs::File;
use std::io::Write;
use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::process::ExitCode;

use nix::sys::resource::{Resource, getrlimit, setrlimit};

use super::code::CodeFile;
use super::confine::confine;
use super::grants::Grants;
use super::link::{Linked, link};
use super::outcome::Outcome;
use super::server::{Dispatcher, Reports};
use super::status::{FaultReporter, failed, log, send};
use super::{program, server};
use crate::run_dir::{ChildStatus, RunDir};

/// Runs the linked program or server until it exits.
type Start = Box<dyn FnOnce() -> Outcome>;

/// Runs the task with the run directory `dir`.
pub(super) fn run(dir: &Path) -> ExitCode {
    let dir = RunDir::at(dir.to_owned());
    // Opened before privileges are dropped, which makes the directory inaccessible.
    let files = dir.status_sender().and_then(|status| Ok((status, dir.create_exit_reason()?)));
    let (mut status, mut reason_file) = match files {
        Ok(files) => files,
        Err(error) => {
            log(&format!("cannot open the files in the run directory: {error}"));
            return ExitCode::FAILURE;
        }
    };
    let (start, warnings) = match prepare(&dir, &status) {
        Ok(prepared) => prepared,
        Err(failure) => {
            send(&mut status, &failure);
            return ExitCode::FAILURE;
        }
    };
    send(&mut status, &ChildStatus::Ready { warnings });
    drop(status);
    let outcome = start();
    if let Some(reason) = &outcome.reason {
        log(&reason.message);
        // If this fails, the agent still has the exit code.
        let json = serde_json::to_vec(reason).map_err(Into::into);
        let _written = json.and_then(|json| reason_file.write_all(&json));
    }
    ExitCode::from(outcome.code)
}

/// Opens everything that needs the agent's privileges, drops these, and links the module. Also returns warnings.
fn prepare(dir: &RunDir, status: &File) -> Result<(Start, Vec<String>), ChildStatus> {
    let plan = dir.take_plan().map_err(|error| failed(format!("cannot read the plan: {error}")))?;
    let unusable = |error| ChildStatus::BadArtifact { message: format!("cannot map the compiled module: {error:#}") };
    let file = CodeFile::open(&plan.code).map_err(unusable)?;
    let code = file.load().map_err(unusable)?;
    let listeners = plan.listen.iter().map(bind).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    let grants = Grants::open(&plan).map_err(failed)?;
    let report_files = status.try_clone().and_then(|pipe| Ok((pipe, dir.create_request_stats()?)));
    let (pipe, stats) = report_files.map_err(|error| failed(format!("cannot open the files for reports: {error}")))?;
    // Each connection and each file of an instance takes one. The usual soft limit protects only callers of `select`.
    let _kept = getrlimit(Resource::RLIMIT_NOFILE).and_then(|(_, hard)| setrlimit(Resource::RLIMIT_NOFILE, hard, hard));
    let warnings = confine(&plan, &grants.dirs, &file).map_err(failed)?;

    let start: Start = match link(&code, &plan.code).map_err(failed)? {
        Linked::Program(linked) => Box::new(move || program::run(linked, &grants, plan.timeout)),
        Linked::Server(handler) => {
            let reports = Reports::new(FaultReporter::new(pipe), stats);
            let dispatcher = Dispatcher::new(&plan, file, handler, grants, reports).map_err(failed)?;
            Box::new(server::prepare(dispatcher, listeners).map_err(failed)?)
        }
    };
    Ok((start, warnings))
}

fn bind(address: &SocketAddr) -> Result<TcpListener, String> {
    let listener = TcpListener::bind(address).map_err(|error| format!("cannot listen on {address}: {error}"))?;
    listener.set_nonblocking(true).map_err(|error| format!("cannot listen on {address}: {error}"))?;
    Ok(listener)
}
