//! A Compose project, as `orch compose up -upload` would run it.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use orch_compose::{ConvertOptions, Files, ListedFile, LoadOptions};
use orch_model::Namespace;
use orch_model::apps::NeededItems;

use super::{Output, Repository};
use crate::compose::Translation;
use crate::disk::Disk;

/// Compose works with absolute paths. It sees the checkout in a folder below this, which has the name of the source.
const VIRTUAL_PARENT: &str = "/orch-checkout";

struct VirtualFiles<'a> {
    repository: &'a Repository<'a>,
    root: PathBuf,
}

impl VirtualFiles<'_> {
    fn real(&self, path: &Path) -> io::Result<PathBuf> {
        let outside = |_| io::Error::new(io::ErrorKind::PermissionDenied, "it is outside the repository");
        self.repository.confinement(Path::new(".")).locate(path.strip_prefix(&self.root).map_err(outside)?)
    }
}

impl Files for VirtualFiles<'_> {
    fn read(&self, path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
        Disk.read(&self.real(path)?, max_bytes)
    }

    /// Git stores no owners.
    fn list(&self, path: &Path, _: &Path, max_files: usize) -> io::Result<Vec<ListedFile>> {
        let files = Disk.list(&self.real(path)?, self.repository.root, max_files)?;
        let virtual_path = |real: &Path| self.root.join(real.strip_prefix(".").unwrap_or(real));
        Ok(files
            .into_iter()
            .map(|file| ListedFile { path: virtual_path(&file.path), uid: 0, gid: 0, ..file })
            .collect())
    }
}

/// Returns the files that it has read.
pub(super) fn project(repository: &Repository<'_>, folder: &Path, output: &mut Output) -> anyhow::Result<Vec<PathBuf>> {
    let files = VirtualFiles { repository, root: Path::new(VIRTUAL_PARENT).join(&repository.request.name) };
    let main =
        orch_compose::FILE_NAMES.iter().map(|name| folder.join(name)).find(|path| path.symlink_metadata().is_ok());
    let origin = main.unwrap_or_default().display().to_string();
    let namespace = output.namespace.clone();
    let load = LoadOptions {
        working_directory: files.root.join(folder),
        names_from: Some(files.root.clone()),
        // Also if `COMPOSE_FILE` begins with a file of another folder.
        project_directory: Some(files.root.join(folder)),
        namespace: if namespace == Namespace::DEFAULT { String::new() } else { namespace.clone() },
        ..LoadOptions::default()
    };
    let project = orch_compose::load(&files, &load).with_context(|| format!("cannot load {origin}"))?;
    // `.env` is usually not in git. A sync is unattended, so with only a warning it would deploy an empty password.
    if let Some(name) = project.unset_variables().first() {
        bail!(
            "{origin}: the variable {name} has no value. For a password, use a secret with `external: true`; commit other \
             values in `.env`, or write ${{{name}:-}} if it may be empty"
        );
    }
    if let Some(service) =
        project.services().iter().find(|service| project.is_built(service) && !project.names_image(service))
    {
        bail!(
            "{origin}: the servers build no images: let CI push that of the service {service:?}, and name it in `image`"
        );
    }
    let options = ConvertOptions { engine: repository.engine(), uploads: true, ..ConvertOptions::default() };
    let Translation { conversion, jobs } = Translation::new(&project, &files, &options)?;
    project.warnings().iter().chain(&conversion.warnings).for_each(|warning| output.warn(warning));
    if let Some(key) = conversion.secrets.iter().flat_map(|secrets| secrets.items.keys()).next() {
        bail!(
            "{origin}: the secret {key:?} is in the repository: declare it with `external: true`, and write it with `orch var put`"
        );
    }

    for (job, read) in conversion.jobs.iter().zip(jobs) {
        if job.text.contains(VIRTUAL_PARENT) {
            bail!(
                "{origin}: a service uses a path of the checkout, which no node has: only files in the project's folder are uploaded"
            );
        }
        let rendering = output.add_job(read, origin.clone())?;
        let of_job =
            conversion.secrets.iter().filter(|secrets| secrets.path.starts_with(&format!("nomad/jobs/{}/", job.name)));
        rendering.needed_items =
            of_job.map(|secrets| NeededItems { path: secrets.path.clone(), keys: secrets.external.clone() }).collect();
    }
    output.declare_translated(&namespace, &origin, conversion.volumes)?;
    Ok(project.file_names().map(PathBuf::from).collect())
}
