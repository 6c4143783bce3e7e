//! The `orch` binary: the agent, the commands that talk to it, and the helper processes that the agent starts.
//!
//! Helpers fork or drop privileges, so they start while the process has a single thread, before anything else is set
//! up.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod exit;
mod output;
mod terminal;

mod env;

mod context;
mod https_options;
mod interactive;
mod monitor;
mod resolve;
mod retry;
mod views;

mod agent;

mod command_line;
mod commands;

use std::ffi::OsString;
use std::process::ExitCode;

use orch_supervisor::{AgentCommand, SupervisorArgs, run_as_init, run_supervisor, speak_with_init};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The version of this build.
const VERSION: &str = env!("CARGO_PKG_VERSION");

const AGENT: &str = "agent";
/// First argument of the process that supervises the tasks of an agent.
const SUPERVISOR: &str = "supervisor";
/// First argument of an agent that [`run_as_container_init`] started. The descriptor of a socket to process 1 follows,
/// then the agent's own arguments.
const SUPERVISED: &str = "supervised";

fn main() -> ExitCode {
    let mut args: Vec<OsString> = std::env::args_os().skip(1).collect();
    match args.first().and_then(|first| first.to_str()) {
        Some(SUPERVISOR) => return exit_code(supervise(args.into_iter().skip(1))),
        Some(orch_supervisor::enter::MODE) => return orch_supervisor::enter::main(),
        Some(orch_driver_wasm::CHILD) => return orch_driver_wasm::child_main(),
        Some(orch_artifact::CHILD) => return orch_artifact::child_main(),
        Some(orch_ingress::CHILD) => return orch_ingress::child_main(),
        Some(orch_relay::CHILD) => return orch_relay::child_main(),
        Some(AGENT) if std::process::id() == 1 => return exit_code(run_as_container_init(args)),
        Some(SUPERVISED) => {
            let fd = args.get(1).and_then(|fd| fd.to_str()).and_then(|fd| fd.parse().ok());
            if let Some(Err(error)) = fd.map(speak_with_init) {
                terminal::err(format!("cannot use the socket to process 1: {error}"));
                return ExitCode::FAILURE;
            }
            args.drain(..args.len().min(2));
        }
        _ => {}
    }
    let failure = command_line::failure_code(&args);
    match command_line::parse(args, failure) {
        Ok(cli) => commands::run(cli, failure).into(),
        Err(code) => code.into(),
    }
}

/// Runs the agent as a child of this process, which is process 1 of a container.
///
/// The kernel kills all processes of a container when process 1 ends. With the agent as a child, tasks survive its
/// restart.
fn run_as_container_init(args: Vec<OsString>) -> anyhow::Result<ExitCode> {
    let exe = std::env::current_exe()?;
    Ok(run_as_init(AgentCommand { exe, args, born: SUPERVISED.into() })?)
}

fn supervise(args: impl Iterator<Item = OsString>) -> anyhow::Result<ExitCode> {
    Ok(run_supervisor(SupervisorArgs::parse(args)?)?)
}

fn exit_code(result: anyhow::Result<ExitCode>) -> ExitCode {
    result.unwrap_or_else(|error| {
        terminal::err(terminal::describe(&error));
        ExitCode::FAILURE
    })
}
