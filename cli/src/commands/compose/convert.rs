//! `orch compose convert`.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use orch_compose::{Conversion, Secrets, VolumeKind};

use super::Services;
use super::project::{ProjectFlags, Translation, TranslationFlags};
use crate::exit::{CommandResult, SUCCESS};
use crate::output::shell_word;
use crate::terminal;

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

struct OutputFile {
    name: String,
    text: String,
    is_private: bool,
    /// The command that submits it, up to the path.
    command: &'static str,
}

pub(super) fn run(args: &ConvertArgs, flags: &ProjectFlags) -> CommandResult {
    let translation = Translation::new(&flags.load(&args.only.names)?, &args.translation.options())?;
    translation.print_warnings();
    translation.jobs.iter().flat_map(|job| &job.advice).for_each(|advice| terminal::err(advice.to_string()));
    let conversion = translation.conversion;
    match &args.out {
        Some(directory) => write(directory, &files(conversion))?,
        None => terminal::out(conversion.jobs.iter().map(|job| job.text.as_str()).collect::<Vec<_>>().join("\n")),
    }
    Ok(SUCCESS)
}

/// In the order in which they are to be submitted. The translation lets no `/` into a name.
fn files(conversion: Conversion) -> Vec<OutputFile> {
    let mut files = Vec::new();
    for volume in conversion.volumes {
        let command = match volume.kind {
            VolumeKind::Created => "orch volume create ",
            VolumeKind::Registered | VolumeKind::Share => "orch volume register ",
            VolumeKind::External => continue,
        };
        let is_private = volume.kind == VolumeKind::Share;
        files.push(OutputFile { name: format!("{}.volume.hcl", volume.name), text: volume.text, is_private, command });
    }
    for secrets in conversion.secrets.iter().filter(|secrets| !secrets.items.is_empty()) {
        let name = format!("{}.nsv.hcl", secrets.path.trim_start_matches("nomad/jobs/").replace('/', "."));
        files.push(OutputFile { name, text: variable_file(secrets), is_private: true, command: "orch var put @" });
    }
    for job in conversion.jobs {
        let name = format!("{}.nomad.hcl", job.name);
        files.push(OutputFile { name, text: job.text, is_private: false, command: "orch job run " });
    }
    files
}

fn variable_file(secrets: &Secrets) -> String {
    orch_hcl::write(|file| {
        file.attribute("path", &secrets.path.as_str().into());
        file.map_or_block(
            "items",
            secrets.items.iter().map(|(key, value)| (key.clone(), value.as_str().into())).collect(),
        );
    })
}

fn write(directory: &Path, files: &[OutputFile]) -> anyhow::Result<()> {
    // The files are meant to be edited, so a second conversion must not replace them.
    if let Some(file) = files.iter().find(|file| directory.join(&file.name).symlink_metadata().is_ok()) {
        bail!("{} exists: remove it, or choose another directory", directory.join(&file.name).display());
    }
    fs::create_dir_all(directory).with_context(|| format!("cannot create {}", directory.display()))?;
    for file in files {
        let path = directory.join(&file.name);
        let created =
            File::options().write(true).create_new(true).mode(if file.is_private { 0o600 } else { 0o666 }).open(&path);
        let written = created.and_then(|mut created| created.write_all(file.text.as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        terminal::line(format!("{}{}", file.command, shell_word(&path.display().to_string())));
    }
    Ok(())
}
