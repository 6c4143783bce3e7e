//! The `orch` program: the agent, the commands that talk to it, and the helper processes that the agent starts.

#![cfg_attr(test, allow(clippy::unwrap_used, reason = "tests"))]

mod env;
mod exit;
mod terminal;

mod output;

mod advice;
mod context;
mod https_options;
mod interactive;
mod local_token;
mod monitor;
mod resolve;
mod retry;
mod views;

mod browser;
mod command_line;
mod commands;

use std::ffi::OsString;
use std::process::ExitCode;

use orch_agent::{Edition, ServerPart, WasmPart};

/// The optional parts of this build.
const EDITION: Edition = Edition {
    server: if cfg!(feature = "server") { Some(ServerPart::LINKED) } else { None },
    wasm: if cfg!(feature = "wasm") { Some(WasmPart::LINKED) } else { None },
};

/// Does what the arguments of this process ask for. The process must still have a single thread.
pub fn run() -> ExitCode {
    let mut args: Vec<OsString> = std::env::args_os().skip(1).collect();
    // First of all, while the process has a single thread.
    match orch_agent::run_helper(&mut args, EDITION) {
        Ok(None) => {}
        Ok(Some(code)) => return code,
        Err(error) => {
            terminal::err(terminal::describe(&error));
            return ExitCode::FAILURE;
        }
    }
    if cfg!(feature = "server") && args.first().is_some_and(|first| first == orch_fetch::repository::READER_CHILD) {
        return commands::render_main();
    }
    let failure = command_line::failure_code(&args);
    match command_line::parse(args, failure) {
        Ok(cli) => commands::run(cli, failure).into(),
        Err(code) => code.into(),
    }
}
