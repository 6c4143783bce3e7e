//! `orch pack render`.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use orch_hcl::Source;
use orch_pack::RenderedFile;

use super::input::{LoadedPack, PackArgs};
use crate::exit::{CommandResult, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct RenderArgs {
    #[command(flatten)]
    pack: PackArgs,
    /// Write the files below this directory, instead of printing them
    #[arg(short = 'o', long, value_name = "directory")]
    to_dir: Option<PathBuf>,
    /// Replace files that exist there
    #[arg(short = 'y', long)]
    auto_approve: bool,
    /// Leave indentation and alignment as the templates have them
    #[arg(long)]
    no_format: bool,
    /// Also render outputs.tpl
    #[arg(long)]
    render_output_template: bool,
    /// Leave out the files that are no jobs
    #[arg(long)]
    skip_aux_files: bool,
}

pub(super) fn run(args: &RenderArgs) -> CommandResult {
    let LoadedPack { pack, host, .. } = args.pack.load_with_values()?;
    let mut files = pack.render(&host)?;
    files.retain(|file| file.is_job() || !args.skip_aux_files);
    for file in
        files.iter_mut().filter(|file| !args.no_format && (file.is_job() || file.template.ends_with(".hcl.tpl")))
    {
        // Text with a mistake is shown as it is, because that is how its author finds the mistake.
        if let Ok(formatted) = orch_hcl::format(&Source::new(&file.template, &file.text)) {
            file.text = formatted;
        }
    }
    if args.render_output_template {
        let path = Path::new(&pack.metadata.name).join("outputs.tpl");
        files.push(RenderedFile { path, template: String::new(), text: pack.render_outputs(&host)? });
    }
    match &args.to_dir {
        Some(directory) => write(directory, &files, args.auto_approve)?,
        None => files
            .iter()
            .for_each(|file| terminal::line(format!("{}:\n\n{}\n", file.path.display(), file.text.trim_end()))),
    }
    Ok(SUCCESS)
}

fn write(directory: &Path, files: &[RenderedFile], may_replace: bool) -> anyhow::Result<()> {
    for path in files.iter().map(|file| directory.join(&file.path)) {
        ensure!(may_replace || path.symlink_metadata().is_err(), "{} exists: -y replaces it", path.display());
    }
    for file in files {
        let path = directory.join(&file.path);
        let written =
            fs::create_dir_all(path.parent().unwrap_or(directory)).and_then(|()| fs::write(&path, &file.text));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        terminal::line(path.display().to_string());
    }
    Ok(())
}
