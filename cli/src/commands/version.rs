//! `orch version`.

use orch_agent::VERSION;

use crate::env::is_called_nomad;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

/// The version of Nomad whose dialect this build speaks.
const DIALECT: &str = "2.0.6";

pub(super) fn run() -> CommandResult {
    if is_called_nomad() {
        terminal::line(format!("Nomad v{DIALECT}"));
    }
    terminal::line(format!("orch v{VERSION}"));
    if orch_ui::HASH.is_empty() {
        terminal::line("built without web UI");
    }
    Ok(SUCCESS)
}
