//! Collects the jobs of a commit, and gives each the volumes that it mounts.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{bail, ensure};
use orch_hcl::Source;
use orch_import::{Volume, VolumeKind};
use orch_model::Job;
use orch_model::apps::{MAX_JOBS, RenderedCommit, Rendering, ServiceRendering, WantedVolume};

use crate::job_file::ReadJob;
use crate::volume_file::{self, VolumeSpec};

/// As for a volume in a request.
const MAX_VOLUME_BYTES: usize = 64 << 10;
/// That a group gives one volume.
const MAX_NEIGHBOURS: usize = 16;

pub(super) struct Output {
    /// For jobs and volumes that name none.
    pub(super) namespace: String,
    renderings: Vec<Rendering>,
    /// By namespace and name.
    volumes: BTreeMap<(String, String), DeclaredVolume>,
    commit: RenderedCommit,
}

struct DeclaredVolume {
    wanted: WantedVolume,
    /// Empty for a volume of a translation.
    file: String,
}

impl Output {
    pub(super) fn new(namespace: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            renderings: Vec::new(),
            volumes: BTreeMap::new(),
            commit: RenderedCommit::default(),
        }
    }

    pub(super) fn warn(&mut self, warning: impl ToString) {
        let text = warning.to_string();
        self.commit.warnings.push(if text.starts_with("warning") { text } else { format!("warning: {text}") });
    }

    pub(super) fn add_submodule(&mut self, folder: &std::path::Path) {
        self.commit.submodules.push(folder.display().to_string());
    }

    pub(super) fn add_job(&mut self, read: ReadJob, file: String) -> anyhow::Result<&mut Rendering> {
        ensure!(
            self.renderings.len() < MAX_JOBS,
            "{file}: a source can have {MAX_JOBS} jobs: give a part of them to another source"
        );
        let ReadJob { mut job, submission, doubts, warnings, .. } = read;
        if job.namespace.is_empty() {
            job.namespace = self.namespace.as_str().into();
        }
        if job.id.as_str().is_empty() {
            job.id = job.name.as_str().into();
        }
        warnings.iter().for_each(|warning| self.warn(warning));
        self.commit.doubts.extend(doubts.iter().map(|doubt| (job.key(), doubt.to_string())));
        let position = self.renderings.len();
        self.renderings.push(Rendering {
            job,
            file,
            text: submission.source,
            format: submission.format,
            variables: submission.variables,
            ..Rendering::default()
        });
        Ok(&mut self.renderings[position])
    }

    pub(super) fn add_service(&mut self, rendering: ServiceRendering) {
        self.commit.services.push(Arc::new(rendering));
    }

    /// Takes a file for `orch volume create`.
    pub(super) fn declare_volume(&mut self, source: Source) -> anyhow::Result<()> {
        let file = source.name().to_owned();
        match volume_file::decode(source)? {
            VolumeSpec::Host(spec) if spec.host_path.is_empty() => {
                let namespace = if spec.namespace.is_empty() { self.namespace.clone() } else { spec.namespace.clone() };
                self.declare(namespace, &spec, Vec::new(), file)
            }
            VolumeSpec::Host(_) | VolumeSpec::Csi(_) => {
                self.warn(format!("{file}: a source creates only new host volumes, so this one needs `orch volume`"));
                Ok(())
            }
        }
    }

    /// Takes the volumes of a Compose project or of manifests.
    pub(super) fn declare_translated(
        &mut self,
        namespace: &str,
        origin: &str,
        volumes: Vec<Volume>,
    ) -> anyhow::Result<()> {
        for volume in volumes {
            let spec = VolumeSpec::of(&volume)?;
            let Volume { name, kind, neighbours, .. } = volume;
            match (kind, spec) {
                (VolumeKind::Created, VolumeSpec::Host(spec)) => self.declare(namespace.to_owned(), &spec, neighbours, String::new())?,
                (VolumeKind::External, _) => {}
                _ => self.warn(format!(
                    "{origin}: a source creates only new host volumes, so {name:?} needs `orch volume`; `convert -out` writes its file"
                )),
            }
        }
        Ok(())
    }

    fn declare(
        &mut self,
        namespace: String,
        spec: &orch_api::HostVolume,
        neighbours: Vec<String>,
        file: String,
    ) -> anyhow::Result<()> {
        let definition = serde_json::to_string(spec)?;
        ensure!(
            definition.len() <= MAX_VOLUME_BYTES,
            "{file}: a volume has at most {} KiB as JSON",
            MAX_VOLUME_BYTES >> 10
        );
        let declared = DeclaredVolume {
            wanted: WantedVolume { name: spec.name.clone(), definition, neighbours, ..Default::default() },
            file,
        };
        match self.volumes.entry((namespace, spec.name.clone())) {
            Entry::Vacant(entry) => drop(entry.insert(declared)),
            // Projects may share a volume, and a file of the user takes the place of what a translation would create.
            Entry::Occupied(_) if declared.file.is_empty() => {}
            Entry::Occupied(mut entry) if entry.get().file.is_empty() => drop(entry.insert(declared)),
            Entry::Occupied(entry) => {
                bail!("{}: the volume {:?} is also in {}", declared.file, spec.name, entry.get().file)
            }
        }
        Ok(())
    }

    /// The declared volumes that `job` mounts, each with those that must be on its node.
    fn volumes_of(&self, job: &Job) -> Vec<WantedVolume> {
        let mut wanted = BTreeMap::new();
        for group in &job.task_groups {
            let requests = || group.volumes.values().filter(|request| request.r#type != "csi");
            for request in requests() {
                let start = (job.namespace.to_string(), request.source.clone());
                let candidates = self
                    .volumes
                    .range(start.clone()..)
                    .take_while(|((namespace, name), _)| *namespace == start.0 && name.starts_with(&start.1));
                for ((_, name), declared) in candidates {
                    let index = &name[request.source.len()..];
                    if request.per_alloc != index.starts_with('[') || !request.per_alloc && !index.is_empty() {
                        continue;
                    }
                    let beside = requests()
                        .take(MAX_NEIGHBOURS)
                        .map(|other| format!("{}{}", other.source, if other.per_alloc { index } else { "" }));
                    let volume = wanted.entry(name).or_insert_with(|| declared.wanted.clone());
                    volume.neighbours.extend(beside.filter(|other| other != name));
                    volume.neighbours.sort();
                    volume.neighbours.dedup();
                }
            }
        }
        wanted.into_values().collect()
    }

    pub(super) fn finish(mut self) -> RenderedCommit {
        let mut mounted = BTreeSet::new();
        for mut rendering in std::mem::take(&mut self.renderings) {
            rendering.volumes = self.volumes_of(&rendering.job);
            mounted.extend(
                rendering.volumes.iter().map(|volume| (rendering.job.namespace.to_string(), volume.name.clone())),
            );
            self.commit.renderings.push(Arc::new(rendering));
        }
        for (key, declared) in std::mem::take(&mut self.volumes) {
            if !declared.file.is_empty() && !mounted.contains(&key) {
                self.warn(format!(
                    "{}: the volume is not created, because no job of the source mounts it",
                    declared.file
                ));
            }
        }
        self.commit
    }
}
