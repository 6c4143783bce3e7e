//! `orch version`.

use orch_agent::VERSION;

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

pub(super) fn run() -> CommandResult {
    terminal::line(format!("orch v{VERSION}"));
    Ok(SUCCESS)
}
