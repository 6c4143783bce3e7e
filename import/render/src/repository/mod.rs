//! The files of a commit → jobs and services.
//!
//! Paths are relative to the checkout, which is the working directory. So neither a job nor an error depends on where that is.

mod compose;
mod folders;
mod job_files;
mod kube;
mod output;
mod services;
mod skipped;

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use orch_hcl::{Confinement, Source};
use orch_import::Engine;
use orch_model::apps::{RenderRequest, RenderedCommit};
use orch_model::mesh::Intention;
use orch_pack::{Host as _, MAX_BYTES};

use self::folders::{Found, INTENTIONS_ENDING, Unit};
use self::output::Output;
use crate::confined::{ConfinedHost, Environment};
use crate::intentions_file;

struct Repository<'a> {
    /// Canonical.
    root: &'a Path,
    request: &'a RenderRequest,
}

/// `root` is the working directory, as a canonical path.
pub fn render(root: &Path, request: &RenderRequest) -> anyhow::Result<RenderedCommit> {
    let repository = Repository { root, request };
    let mut output = Output::new(&request.namespace);
    let Found { units, others } = folders::find(&repository)?;
    // Such as the target of a link, or a file that a Compose project includes.
    let mut read = Vec::new();
    for unit in units {
        match unit {
            Unit::Job { file, stem } => {
                job_files::job(&repository, &file, &stem, &mut output)?;
                read.push(file);
            }
            Unit::Service { file, stem } => {
                services::service(&repository, &file, &stem, &mut output)?;
                read.push(file);
            }
            Unit::Volume(file) => {
                output.declare_volume(repository.read(&file)?)?;
                read.push(file);
            }
            Unit::Submodule(folder) => output.add_submodule(&folder),
            Unit::Pack(folder) => job_files::pack(&repository, &folder, &mut output)?,
            Unit::Compose(folder) => read.extend(compose::project(&repository, &folder, &mut output)?),
            Unit::Manifests { folder, files } => {
                kube::manifests(&repository, &folder, &files, &mut output)?;
                read.extend(files);
            }
        }
    }
    skipped::warn(&repository, &others, &read, &mut output);
    Ok(output.finish())
}

impl Repository<'_> {
    /// Access to all files of the commit. Relative paths begin in `folder`.
    fn confinement(&self, folder: &Path) -> Confinement {
        Confinement {
            base: folder.to_owned(),
            roots: vec![self.root.to_owned()],
            description: "the repository",
            is_repeatable: true,
        }
    }

    fn host(&self) -> ConfinedHost {
        ConfinedHost(self.confinement(Path::new("")), Environment::NONE)
    }

    fn bytes(&self, path: &Path) -> anyhow::Result<Vec<u8>> {
        let bytes = self.host().read(path).with_context(|| format!("cannot read {}", path.display()))?;
        ensure!(bytes.len() <= MAX_BYTES, "{} is larger than {} MiB", path.display(), MAX_BYTES >> 20);
        Ok(bytes)
    }

    fn read(&self, path: &Path) -> anyhow::Result<Source> {
        Source::from_bytes(path.display().to_string(), &self.bytes(path)?)
            .map_err(|diagnostic| anyhow::anyhow!("{diagnostic}"))
    }

    /// A link that leads nowhere is an error: to go without its values could do harm.
    fn read_if_present(&self, path: &Path) -> anyhow::Result<Option<Source>> {
        match path.symlink_metadata() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            _ => self.read(path).map(Some),
        }
    }

    /// Those in the file beside the job, pack or service at `stem`.
    fn intentions(&self, stem: &Path, namespace: &str) -> anyhow::Result<Vec<Intention>> {
        match self.read_if_present(&with_ending(stem, INTENTIONS_ENDING))? {
            Some(source) => Ok(intentions_file::decode(source, namespace)?.intentions),
            None => Ok(Vec::new()),
        }
    }

    fn engine(&self) -> Engine {
        if self.request.driver == Engine::Podman.name() { Engine::Podman } else { Engine::Docker }
    }

    /// The repository itself has the name of its source.
    fn name_of(&self, folder: &Path) -> String {
        folder.file_name().map_or_else(|| self.request.name.clone(), |name| name.to_string_lossy().into_owned())
    }
}

/// `prod/web` and `.vars.hcl` give `prod/web.vars.hcl`.
fn with_ending(stem: &Path, ending: &str) -> PathBuf {
    let mut path = stem.as_os_str().to_owned();
    path.push(ending);
    path.into()
}
