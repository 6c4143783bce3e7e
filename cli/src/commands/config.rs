//! `orch config …`.

use std::path::PathBuf;

use clap::Subcommand;
use orch_config::Sources;

use crate::env::is_called_nomad;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum ConfigCommand {
    /// Check the configuration of an agent without starting it
    Validate {
        /// Files and directories, as for -config of the agent
        #[arg(required = true)]
        paths: Vec<PathBuf>,
    },
}

pub(super) fn run(ConfigCommand::Validate { paths }: ConfigCommand) -> CommandResult {
    let sources = Sources { files: paths, as_nomad: is_called_nomad(), ..Sources::default() };
    for warning in orch_agent::validate(&sources, crate::EDITION)? {
        terminal::err(format!("Warning: {warning}"));
    }
    terminal::line("Configuration is valid!");
    Ok(SUCCESS)
}
