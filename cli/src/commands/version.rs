//! `orch version`.

use orch_agent::VERSION;

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

pub(super) fn run() -> CommandResult {
    terminal::line(format!("orch v{VERSION}"));
    if orch_ui::HASH.is_empty() {
        terminal::line("built without web UI");
    }
    Ok(SUCCESS)
}
