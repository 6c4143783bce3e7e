//! `orch compose convert`.

use std::path::PathBuf;

use super::Services;
use super::project::{ProjectFlags, TranslationFlags, print_warnings};
use crate::commands::imported::files;
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;
use orch_render::{Disk, Translation};

#[derive(Debug, clap::Args)]
pub(super) struct ConvertArgs {
    #[command(flatten)]
    only: Services,
    /// Write the jobs, volumes and secrets to files in this directory, and print the commands that submit them
    #[arg(long, value_name = "directory")]
    out: Option<PathBuf>,
    #[command(flatten)]
    translation: TranslationFlags,
}

pub(super) fn run(args: &ConvertArgs, flags: &ProjectFlags) -> CommandResult {
    let translation = Translation::new(&flags.load(&args.only.names)?, &Disk, &args.translation.options())?;
    print_warnings(&translation);
    translation.jobs.iter().flat_map(|job| &job.advice).for_each(|advice| terminal::err(advice.to_string()));
    let conversion = translation.conversion;
    match &args.out {
        Some(directory) => {
            files::write(directory, &files::of(conversion.volumes, &conversion.secrets, conversion.jobs))?
        }
        None => terminal::out(conversion.jobs.iter().map(|job| job.text.as_str()).collect::<Vec<_>>().join("\n")),
    }
    Ok(SUCCESS)
}
