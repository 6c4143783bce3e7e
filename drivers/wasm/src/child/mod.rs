//! The hidden subcommands: compiling modules and running tasks.
//!
//! Suggested reading order: `compile`; `run`, `status`, `code`, `confine`, `grants`, `ledger`, `memory`, `clock`; `link`,
//! `program` and `server`; then what guests import: `sockets`, `egress`, `settings` and `keyvalue`.

mod agent_socket;
mod clock;
mod code;
mod compile;
mod confine;
mod egress;
mod grants;
mod keyvalue;
mod ledger;
mod link;
mod memory;
mod outcome;
mod program;
mod run;
mod server;
mod settings;
mod sockets;
mod status;

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

use self::compile::CompilerError;
pub use self::compile::precompile;
use crate::subcommands::{CHECK, CHILD, COMPILE, IDENTIFY, REFUSED, RUN};

/// Runs the subcommand in the arguments after [`CHILD`].
///
/// Must be called before any thread is started, because privileges are dropped per thread.
pub fn child_main() -> ExitCode {
    let args: Vec<OsString> = std::env::args_os().skip(2).collect();
    let result = match args.as_slice() {
        [subcommand, dir] if subcommand == RUN => return run::run(Path::new(dir)),
        [subcommand, codegen] if subcommand == COMPILE => compile::compile(&codegen.to_string_lossy()),
        [subcommand, code] if subcommand == CHECK => compile::check(&code.to_string_lossy()),
        [subcommand, codegen] if subcommand == IDENTIFY => compile::identify(&codegen.to_string_lossy()),
        _ => Err(CompilerError::Local(format!("{CHILD} is for internal use by the agent"))),
    };
    let (text, code) = match result {
        Ok(()) => return ExitCode::SUCCESS,
        Err(CompilerError::Module(text)) => (text, ExitCode::from(REFUSED)),
        Err(CompilerError::Local(text)) => (text, ExitCode::FAILURE),
    };
    status::log(&status::truncate(text, status::MAX_ERROR_BYTES));
    code
}
