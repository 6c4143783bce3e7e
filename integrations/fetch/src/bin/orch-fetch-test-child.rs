//! The child process that downloads artifacts, as a program of its own for this crate's integration tests.

use std::process::ExitCode;

fn main() -> ExitCode {
    orch_fetch::child_main()
}
