//! `orch fmt`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow};
use clap::ArgAction;

use super::spec_file;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct FmtArgs {
    /// Files, or directories with .hcl and .nomad files; - reads standard input and prints the result
    #[arg(default_value = ".")]
    paths: Vec<PathBuf>,
    /// Change nothing, and exit with 1 if a file is not formatted
    #[arg(long)]
    check: bool,
    /// Print the names of the files that were not formatted
    #[arg(long, value_name = "bool", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    list: bool,
    /// Overwrite the files; with -write=false -list=false, print the result
    #[arg(long, value_name = "bool", action = ArgAction::Set, num_args = 0..=1, require_equals = true)]
    #[arg(default_value_t = true, default_missing_value = "true")]
    write: bool,
    /// Include subdirectories
    #[arg(long)]
    recursive: bool,
}

pub(super) fn run(args: &FmtArgs) -> CommandResult {
    let mut files = Vec::new();
    for path in &args.paths {
        if path.is_dir() {
            args.find_files(path, &mut files)?;
        } else {
            files.push(path.clone());
        }
    }
    let mut code = SUCCESS;
    for file in files {
        // One invalid file does not keep the others from being formatted.
        code = code.max(args.format(&file).unwrap_or_else(|error| {
            terminal::err(terminal::describe(&error));
            FAILURE
        }));
    }
    Ok(code)
}

impl FmtArgs {
    fn find_files(&self, directory: &Path, files: &mut Vec<PathBuf>) -> anyhow::Result<()> {
        let entries = fs::read_dir(directory).and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths: Vec<PathBuf> = entries.with_context(|| format!("cannot read {}", directory.display()))?;
        paths.sort();
        for path in paths {
            if path.is_file() && path.extension().is_some_and(|it| it == "hcl" || it == "nomad") {
                files.push(path.strip_prefix(".").unwrap_or(&path).to_owned());
            } else if self.recursive && path.is_dir() && !path.is_symlink() {
                self.find_files(&path, files)?;
            }
        }
        Ok(())
    }

    fn format(&self, path: &Path) -> CommandResult {
        let source = spec_file::read(path)?;
        let formatted = orch_hcl::format(&source).map_err(|diagnostics| anyhow!("{diagnostics}"))?;
        let (is_stdin, differs) = (path == Path::new("-"), formatted != source.text());
        if differs && self.list && !is_stdin {
            terminal::line(source.name());
        }
        if self.check {
            return Ok(if differs { FAILURE } else { SUCCESS });
        }
        if is_stdin || !self.write && !self.list {
            terminal::out(formatted);
        } else if self.write && differs {
            // In place, so that owner, mode and links stay.
            fs::write(path, formatted).with_context(|| format!("cannot write {}", path.display()))?;
        }
        Ok(SUCCESS)
    }
}
