//! The files of `convert -out`.

use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use anyhow::{Context as _, bail};
use orch_import::{JobFile, Secrets, Volume, VolumeKind};

use crate::output::shell_word;
use crate::terminal;

pub(crate) struct OutputFile {
    pub(crate) name: String,
    pub(crate) text: String,
    pub(crate) is_private: bool,
    /// The command that submits it, up to the path.
    pub(crate) command: String,
}

impl OutputFile {
    /// Makes it a file of another namespace than the default one, in a directory of that name.
    pub(crate) fn move_to(&mut self, namespace: &str) {
        self.name = format!("{namespace}/{}", self.name);
        self.command = format!("ORCH_NAMESPACE={} {}", shell_word(namespace), self.command);
    }
}

/// In the order in which they are to be submitted. The translation lets no `/` into a name.
pub(crate) fn of(volumes: Vec<Volume>, variables: &[Secrets], jobs: Vec<JobFile>) -> Vec<OutputFile> {
    let mut files = Vec::new();
    for volume in volumes {
        let command = match volume.kind {
            VolumeKind::Created | VolumeKind::Provisioned => "orch volume create ",
            VolumeKind::Registered | VolumeKind::Share => "orch volume register ",
            VolumeKind::External => continue,
        }
        .to_owned();
        let is_private = matches!(volume.kind, VolumeKind::Share | VolumeKind::Provisioned);
        files.push(OutputFile { name: format!("{}.volume.hcl", volume.name), text: volume.text, is_private, command });
    }
    for secrets in variables.iter().filter(|secrets| !secrets.items.is_empty()) {
        let name = format!("{}.nsv.hcl", secrets.path.trim_start_matches("nomad/jobs/").replace('/', "."));
        files.push(OutputFile {
            name,
            text: variable_file(secrets),
            is_private: true,
            command: "orch var put -out none @".to_owned(),
        });
    }
    for job in jobs {
        let name = format!("{}.nomad.hcl", job.name);
        files.push(OutputFile { name, text: job.text, is_private: false, command: "orch job run ".to_owned() });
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

pub(crate) fn write(directory: &Path, files: &[OutputFile]) -> anyhow::Result<()> {
    // The files are meant to be edited, so a second conversion must not replace them.
    if let Some(file) = files.iter().find(|file| directory.join(&file.name).symlink_metadata().is_ok()) {
        bail!("{} exists: remove it, or choose another directory", directory.join(&file.name).display());
    }
    for file in files {
        let path = directory.join(&file.name);
        let parent = path.parent().unwrap_or(directory);
        fs::create_dir_all(parent).with_context(|| format!("cannot create {}", parent.display()))?;
        let created =
            File::options().write(true).create_new(true).mode(if file.is_private { 0o600 } else { 0o666 }).open(&path);
        let written = created.and_then(|mut created| created.write_all(file.text.as_bytes()));
        written.with_context(|| format!("cannot write {}", path.display()))?;
        terminal::line(format!("{}{}", file.command, shell_word(&path.display().to_string())));
    }
    Ok(())
}
