//! `orch pack info` and `orch pack generate var-file`.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use clap::Subcommand;
use orch_pack::Pack;

use super::input::PackArgs;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Pairs;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct InfoArgs {
    #[command(flatten)]
    pack: PackArgs,
}

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum GenerateCommand {
    /// Print a file of values for -var-file, with each variable and its default as a comment
    VarFile(VarFileArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct VarFileArgs {
    #[command(flatten)]
    pack: PackArgs,
    /// Write it to this file
    #[arg(short = 'o', long, value_name = "path")]
    to_file: Option<PathBuf>,
    /// Replace the file if it exists
    #[arg(short = 'y', long)]
    auto_approve: bool,
}

pub(super) fn run(args: &InfoArgs) -> CommandResult {
    let pack = args.pack.load()?.pack;
    let mut pairs = Pairs::new();
    pairs.add("Name", &pack.metadata.name).add_some("Version", &pack.metadata.version);
    pairs.add_some("Description", pack.metadata.description.trim()).add_some("Application", &pack.metadata.app_url);
    pairs.add_some("Dependencies", &pack.dependencies.keys().cloned().collect::<Vec<_>>().join(", "));
    terminal::line(pairs.render());
    for (name, variable) in pack.all_variables() {
        let kind = variable.type_text.split('(').next().filter(|kind| !kind.is_empty()).unwrap_or("any");
        let default = match &variable.default_text {
            Some(text) if text.contains('\n') => "with a default".to_owned(),
            Some(text) => format!("default {text}"),
            None => "no default".to_owned(),
        };
        terminal::line(format!("{name} ({kind}, {default})"));
        variable.description.trim().lines().for_each(|line| terminal::line(format!("    {line}")));
    }
    Ok(SUCCESS)
}

pub(super) fn generate(GenerateCommand::VarFile(args): &GenerateCommand) -> CommandResult {
    let text = var_file(&args.pack.load()?.pack);
    let Some(path) = &args.to_file else {
        terminal::out(text);
        return Ok(SUCCESS);
    };
    ensure!(args.auto_approve || path.symlink_metadata().is_err(), "{} exists: -y replaces it", path.display());
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))?;
    terminal::line(format!("Wrote {}", path.display()));
    Ok(SUCCESS)
}

fn var_file(pack: &Pack) -> String {
    let sections = pack.all_variables().into_iter().map(|(name, variable)| {
        let kind = if variable.type_text.is_empty() { String::new() } else { format!("type: {}", variable.type_text) };
        let assignment = format!("{name} = {}", variable.default_text.as_deref().unwrap_or("null"));
        let parts = [variable.description.trim(), &kind, &assignment];
        parts.iter().flat_map(|part| part.lines()).map(|line| format!("# {line}\n")).collect::<String>()
    });
    sections.collect::<Vec<_>>().join("\n")
}
