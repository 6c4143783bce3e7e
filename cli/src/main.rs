//! The `orch` binary. `packaging/build` optimises this crate for speed, so the commands are in a library.

use std::process::ExitCode;

use orch_host::memory::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    orch_cli::run()
}
