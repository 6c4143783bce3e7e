//! `orch wasm …`.

use std::fs::File;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow, ensure};
use clap::Subcommand;
use orch_agent::WasmPart;
use orch_host::files::{self, Durability, Mode};

use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum WasmCommand {
    /// Compile a module ahead, for nodes with allow_precompiled that have this version of orch and this architecture
    Compile {
        /// The .wasm or .wat file
        module: PathBuf,
        /// The file to write; default: the module's name with .cwasm
        #[arg(long, value_name = "FILE")]
        output: Option<PathBuf>,
        /// For a task that sets fuel
        #[arg(long)]
        fuel: bool,
    },
}

pub(crate) fn run(command: WasmCommand, part: Option<WasmPart>) -> CommandResult {
    let WasmCommand::Compile { module, output, fuel } = command;
    let part = part.context("this binary was built without Wasm")?;
    let output = output.unwrap_or_else(|| module.with_extension("cwasm"));
    ensure!(output != module, "the output would replace {}: give another with -output", module.display());
    let mut file = File::open(&module).with_context(|| format!("cannot read {}", module.display()))?;
    let code = (part.precompile)(&mut file, fuel)
        .map_err(|reason| anyhow!("cannot compile {}: {reason}", module.display()))?;
    files::replace(&output, &code, Mode::Ordinary, Durability::Unsynced)
        .with_context(|| format!("cannot write {}", output.display()))?;
    terminal::line(format!("Wrote {}", output.display()));
    Ok(SUCCESS)
}
