//! `orch completion`.

use clap::{Args, ValueEnum};

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Args)]
pub(crate) struct CompletionArgs {
    /// The shell that loads the script
    #[arg(value_name = "shell")]
    shell: Shell,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum Shell {
    Bash,
    Zsh,
    Fish,
}

pub(super) fn run(args: &CompletionArgs) -> CommandResult {
    terminal::out(match args.shell {
        Shell::Bash => include_str!("orch.bash"),
        Shell::Zsh => include_str!("orch.zsh"),
        Shell::Fish => include_str!("orch.fish"),
    });
    Ok(SUCCESS)
}
