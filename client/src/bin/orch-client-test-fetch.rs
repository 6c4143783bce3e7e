//! Replaces the orch binary as the program that downloads artifacts in tests.

use std::process::ExitCode;

fn main() -> ExitCode {
    orch_fetch::child_main()
}
