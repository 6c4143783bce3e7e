//! The supervisor and the processes of Wasm tasks, without the rest of the agent, for this crate's integration tests
//! and benchmark.

use std::process::ExitCode;

use orch_host::memory::Allocator;
use orch_supervisor::{SupervisorArgs, run_supervisor};

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

#[expect(clippy::print_stderr, reason = "a program prints its errors to stderr")]
fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|first| first == orch_driver_wasm::CHILD) {
        return orch_driver_wasm::child_main();
    }
    let args = SupervisorArgs::parse(std::env::args_os().skip(1)).map_err(Box::<dyn std::error::Error>::from);
    match args.and_then(|args| run_supervisor(args).map_err(Into::into)) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}
