//! Finds the files and folders that give jobs and services.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use orch_pack::METADATA_FILE;

use super::{Repository, with_ending};

const JOB_ENDINGS: [&str; 3] = [".nomad.hcl", ".nomad.json", ".nomad"];
pub(super) const VALUES_ENDING: &str = ".vars.hcl";
pub(super) const INTENTIONS_ENDING: &str = ".intentions.hcl";
const VOLUME_ENDING: &str = ".volume.hcl";
const SERVICE_ENDING: &str = ".service.hcl";
const MANIFEST_ENDINGS: [&str; 3] = [".yaml", ".yml", ".json"];
const MANIFEST_FOLDER: &str = "kube";

/// Links can make a small commit look endless.
const MAX_ENTRIES: usize = 100_000;
const MAX_DEPTH: usize = 32;

pub(super) enum Unit {
    /// `stem` is the path without its ending.
    Job {
        file: PathBuf,
        stem: PathBuf,
    },
    Service {
        file: PathBuf,
        stem: PathBuf,
    },
    Volume(PathBuf),
    Submodule(PathBuf),
    Pack(PathBuf),
    Compose(PathBuf),
    Manifests {
        folder: PathBuf,
        files: Vec<PathBuf>,
    },
}

pub(super) struct Found {
    pub(super) units: Vec<Unit>,
    /// The files whose names make no unit.
    pub(super) others: Vec<PathBuf>,
}

struct Search<'a> {
    repository: &'a Repository<'a>,
    entries_left: usize,
    units: Vec<Unit>,
    others: Vec<PathBuf>,
    /// The files with values or intentions.
    companions: Vec<PathBuf>,
}

/// In the order of their paths. A folder that does not exist is an empty one, because git stores no other.
pub(super) fn find(repository: &Repository<'_>) -> anyhow::Result<Found> {
    let start = Path::new(&repository.request.path);
    let mut search =
        Search { repository, entries_left: MAX_ENTRIES, units: Vec::new(), others: Vec::new(), companions: Vec::new() };
    if let Ok(metadata) = Path::new(".").join(start).symlink_metadata() {
        ensure!(!metadata.is_file(), "{} is a file, and the path of a source is a folder", start.display());
        search.visit(start)?;
    }
    let mut expected = BTreeSet::new();
    for unit in &search.units {
        match unit {
            Unit::Job { stem, .. } | Unit::Pack(stem) => {
                expected.extend([VALUES_ENDING, INTENTIONS_ENDING].map(|ending| with_ending(stem, ending)));
            }
            Unit::Service { stem, .. } => expected.extend([with_ending(stem, INTENTIONS_ENDING)]),
            Unit::Volume(_) | Unit::Submodule(_) | Unit::Compose(_) | Unit::Manifests { .. } => {}
        }
    }
    // After a rename, its job would run without its values, or lose its intentions.
    if let Some(file) = search.companions.iter().find(|file| !expected.contains(*file)) {
        bail!(
            "{}: no job file or pack beside it has its name: rename it with its job or service, or remove it",
            file.display()
        );
    }
    Ok(Found { units: search.units, others: search.others })
}

fn stem(path: &Path, ending: &str) -> Option<PathBuf> {
    path.to_str()?.strip_suffix(ending).map(PathBuf::from)
}

fn has_name(files: &[PathBuf], names: &[&str]) -> bool {
    files.iter().any(|file| names.iter().any(|name| file.ends_with(name)))
}

impl Search<'_> {
    /// The files and the folders in `folder`, without hidden ones.
    fn entries(&mut self, folder: &Path) -> anyhow::Result<(Vec<PathBuf>, Vec<PathBuf>)> {
        ensure!(
            folder.components().count() <= MAX_DEPTH,
            "{} is more than {MAX_DEPTH} folders deep: do links form a cycle?",
            folder.display()
        );
        let listed = self.repository.host().entries(folder, self.entries_left);
        let mut entries = listed.with_context(|| format!("cannot read the folder {}", folder.display()))?;
        self.entries_left = self
            .entries_left
            .checked_sub(entries.len())
            .with_context(|| format!("a source can have {MAX_ENTRIES} files"))?;
        entries.retain(|path| !path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b".")));
        // It may have led to a folder with jobs, which must not look as if they were removed.
        if let Some(link) = entries.iter().find(|path| path.extension().is_none() && !path.exists()) {
            bail!("the link {} leads nowhere", link.display());
        }
        Ok(entries.into_iter().partition(|path| !path.is_dir()))
    }

    fn visit(&mut self, folder: &Path) -> anyhow::Result<()> {
        // git stores no other empty folders.
        if folder.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
            self.units.push(Unit::Submodule(folder.to_owned()));
            return Ok(());
        }
        if folder.ends_with(MANIFEST_FOLDER) {
            let files = self.manifests(folder)?;
            self.units.push(Unit::Manifests { folder: folder.to_owned(), files });
            return Ok(());
        }
        let (files, folders) = self.entries(folder)?;
        if has_name(&files, &[METADATA_FILE]) {
            self.units.push(Unit::Pack(folder.to_owned()));
            return Ok(());
        }
        if has_name(&files, &orch_compose::FILE_NAMES) {
            self.units.push(Unit::Compose(folder.to_owned()));
        }
        for file in files {
            if let Some(stem) = JOB_ENDINGS.iter().find_map(|ending| stem(&file, ending)) {
                self.units.push(Unit::Job { file, stem });
            } else if [VALUES_ENDING, INTENTIONS_ENDING].iter().any(|ending| stem(&file, ending).is_some()) {
                self.companions.push(file);
            } else if let Some(stem) = stem(&file, SERVICE_ENDING) {
                self.units.push(Unit::Service { file, stem });
            } else if stem(&file, VOLUME_ENDING).is_some() {
                self.units.push(Unit::Volume(file));
            } else {
                self.others.push(file);
            }
        }
        folders.iter().try_for_each(|folder| self.visit(folder))
    }

    fn manifests(&mut self, folder: &Path) -> anyhow::Result<Vec<PathBuf>> {
        let (mut files, folders) = self.entries(folder)?;
        ensure!(
            !has_name(&files, &["Chart.yaml", "kustomization.yaml", "kustomization.yml"]),
            "{} is for Helm or kustomize, which the servers do not run: commit their output instead",
            folder.display()
        );
        if let Some(file) = files.iter().find(|file| JOB_ENDINGS.iter().any(|ending| stem(file, ending).is_some())) {
            bail!("{} is a job file, but a folder named {MANIFEST_FOLDER} holds manifests", file.display());
        }
        files.retain(|file| MANIFEST_ENDINGS.iter().any(|ending| stem(file, ending).is_some()));
        for folder in folders {
            files.extend(self.manifests(&folder)?);
        }
        Ok(files)
    }
}
