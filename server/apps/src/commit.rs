//! Accepts all jobs of a commit, or none.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use orch_acl::NamespaceCapability;
use orch_model::admission::check_change;
use orch_model::gitops::{GitSource, MAX_JOBS, Rendering, WantedVolume};
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey, document};
use orch_scheduler::what_if;
use orch_state::commands::{Acceptance, SourceStep};
use orch_state::{Command, State};
use serde::{Deserialize, Serialize};

use crate::order::{targets, targets_first};
use crate::rights::{Cluster, Rights};

/// The renderings in one entry of the log, unless a single one is larger.
const PART_BYTES: usize = 512 << 10;
/// Leaves room in an entry of the log, which has 8 MiB.
const MAX_RENDERING_BYTES: usize = 6 << 20;
const MAX_WARNINGS: usize = 20;
const MAX_WARNING_BYTES: usize = 1000;

/// All that the renderer is told about a source.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct RenderRequest {
    pub name: String,
    /// For jobs that name none.
    pub namespace: String,
    pub path: String,
    pub driver: String,
}

impl RenderRequest {
    pub fn of(source: &GitSource) -> Self {
        Self {
            name: source.key.name.clone(),
            namespace: source.key.namespace.to_string(),
            path: source.settings.path.clone(),
            driver: source.settings.driver.clone(),
        }
    }
}

/// The files of a commit, as jobs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RenderedCommit {
    pub id: String,
    pub renderings: Vec<Arc<Rendering>>,
    /// For a job with a driver or an option that the renderer does not know: the messages, which have its lines.
    pub doubts: Vec<(JobKey, String)>,
    /// The paths of those below the source's folder. Their files are not fetched.
    pub submodules: Vec<String>,
    pub warnings: Vec<String>,
}

/// A commit of which all jobs would be admitted.
pub(crate) struct CheckedCommit {
    /// Those for this region.
    pub(crate) renderings: Vec<Arc<Rendering>>,
    pub(crate) warnings: Vec<String>,
}

/// The steps that store a commit, in their order. The error names the first file that is refused.
pub fn accept(
    state: &State,
    cluster: Cluster<'_>,
    source: &GitSource,
    commit: &RenderedCommit,
) -> Result<Vec<SourceStep>, String> {
    let CheckedCommit { renderings, warnings } = check(state, &Rights::new(state, cluster, source)?, commit)?;
    let stored = |job: &JobKey| state.managed_job(&source.key, job).filter(|managed| managed.is_wanted());
    let keys: BTreeSet<JobKey> = renderings.iter().map(|rendering| rendering.job.key()).collect();
    let wanted = state.managed_jobs(&source.key).filter(|managed| managed.is_wanted());
    let removed = wanted.map(|managed| managed.key()).filter(|key| !keys.contains(key)).collect();

    let mut steps = Vec::new();
    let mut staged = 0;
    let mut part = Vec::new();
    let mut part_bytes = 0;
    for rendering in renderings {
        if stored(&rendering.job.key()).is_some_and(|managed| managed.rendering == rendering) {
            continue;
        }
        let bytes = document::encode(&rendering).map_err(|error| error.to_string())?.len();
        if bytes > MAX_RENDERING_BYTES {
            return Err(format!("{}: a job can have {} MiB, with its text", rendering.file, MAX_RENDERING_BYTES >> 20));
        }
        if part_bytes + bytes > PART_BYTES && !part.is_empty() {
            let offset = staged;
            staged += part.len();
            steps.push(SourceStep::Stage { offset, renderings: std::mem::take(&mut part) });
            part_bytes = 0;
        }
        part_bytes += bytes;
        part.push(rendering);
    }
    steps.push(SourceStep::Accept(Acceptance {
        commit: commit.id.clone(),
        staged,
        renderings: part,
        removed,
        warnings,
    }));
    Ok(steps)
}

pub(crate) fn check(state: &State, rights: &Rights<'_>, commit: &RenderedCommit) -> Result<CheckedCommit, String> {
    if commit.renderings.len() > MAX_JOBS {
        return Err(format!("a source can have {MAX_JOBS} jobs: give a part of them to another source"));
    }
    if let Some(odd) = commit.renderings.iter().find(|rendering| rendering.file.contains(char::is_control)) {
        return Err(format!("the name of the file {:?} has a control character", odd.file));
    }
    let mut warnings = commit.warnings.clone();
    for submodule in &commit.submodules {
        let wanted = state.managed_jobs(&rights.source.key).filter(|managed| managed.is_wanted());
        if wanted.map(|managed| Path::new(&managed.rendering.file)).any(|file| file.starts_with(submodule)) {
            return Err(format!(
                "{submodule:?} has become a submodule, which is not fetched, so its jobs would count as removed"
            ));
        }
        warnings.push(format!("{submodule:?} is a submodule, which is not fetched"));
    }
    let (renderings, skipped): (Vec<_>, Vec<_>) =
        commit.renderings.iter().cloned().partition(|rendering| is_for(rights.cluster.region, &rendering.job));
    skipped.iter().try_for_each(|rendering| check_handover(state, rights, rendering))?;
    warnings.extend(
        skipped.iter().map(|rendering| format!("{}: skipped, because it is for another region", rendering.file)),
    );
    if renderings.is_empty() {
        let problem = format!("the commit has no jobs below {:?}", format!("/{}", rights.source.settings.path));
        // For a new source that is a mistake in its path. Later, somebody has removed the files.
        if rights.source.applied_commit.is_empty() {
            return Err(problem + ": job files end with .nomad.hcl, .nomad or .nomad.json");
        }
        warnings.push(problem);
    }
    check_twins(&renderings)?;

    let renderings = targets_first(renderings, |rendering| &rendering.job);
    let awaited: BTreeSet<JobKey> = renderings.iter().flat_map(|rendering| targets(&rendering.job)).collect();
    let mut future = state.clone();
    let mut seed = Seed::new(state.last_index().0);
    for rendering in &renderings {
        let key = rendering.job.key();
        let admitted = admit(&future, rights, rendering).map_err(|cause| {
            let doubts = commit.doubts.iter().filter(|(job, _)| *job == key).map(|(_, doubt)| format!("\n{doubt}"));
            format!("{}: job {:?}: {cause}{}", rendering.file, key.job_id.as_str(), doubts.collect::<String>())
        })?;
        warnings.extend(admitted.report.warnings.iter().map(|warning| format!("{}: {warning}", rendering.file)));
        warnings.extend(edited_volumes(state, rights.source, rendering).map(|name| {
            format!("warning: the volume {name:?} exists, so the change of its file has no effect: `orch volume create` updates it")
        }));
        // Cycles, and dependencies that can never be met, show only beside the new versions of the others.
        if awaited.contains(&key) {
            let command = admitted.into_command(EvalId::from_uuid(seed.uuid()));
            what_if::commit(&mut future, Command::RegisterJob(Box::new(command)));
        }
    }
    Ok(CheckedCommit { renderings, warnings: limited(warnings) })
}

/// The volumes of a job that exist, and that the commit defines in another way than the one before.
fn edited_volumes<'a>(state: &'a State, source: &GitSource, rendering: &'a Rendering) -> impl Iterator<Item = &'a str> {
    let former =
        state.managed_job(&source.key, &rendering.job.key()).map_or(&[][..], |managed| &managed.rendering.volumes);
    let is_edited = move |volume: &&WantedVolume| {
        former.iter().any(|former| former.name == volume.name && former.definition != volume.definition)
            && has_volume(state, &rendering.job, &volume.name)
    };
    rendering.volumes.iter().filter(is_edited).map(|volume| volume.name.as_str())
}

/// A job for several regions is the source's in the first of them.
fn is_for(region: &str, job: &Job) -> bool {
    job.regions().next().map_or(["", "global", region].contains(&job.region.as_str()), |first| first == region)
}

/// A skipped job would count as removed, and its prune would stop it in regions where git still wants it.
fn check_handover(state: &State, rights: &Rights<'_>, skipped: &Rendering) -> Result<(), String> {
    let Some(managed) = state.managed_job(&rights.source.key, &skipped.job.key()) else { return Ok(()) };
    let Some(applied) = &managed.applied else { return Ok(()) };
    if applied.job.regions().chain(skipped.job.regions()).next().is_none() {
        return Ok(());
    }
    Err(format!(
        "{}: the job {:?} is this source's, so {:?} must stay its first region. To give it to another region, delete \
         the source and apply it again",
        skipped.file,
        skipped.job.id.as_str(),
        rights.cluster.region
    ))
}

fn check_twins(renderings: &[Arc<Rendering>]) -> Result<(), String> {
    let mut jobs = BTreeMap::new();
    let mut intentions = BTreeMap::new();
    for Rendering { job, file, intentions: own, .. } in renderings.iter().map(Arc::as_ref) {
        if let Some(other) = jobs.insert(job.key(), file) {
            return Err(format!("{file}: the job {:?} is also in {other}", job.id.as_str()));
        }
        for intention in own {
            if let Some(other) = intentions.insert(intention.key(), file) {
                return Err(format!("{file}: the intention {intention} is also one of {other}"));
            }
        }
    }
    Ok(())
}

/// Admission, and what a source adds to it.
pub(crate) fn admit(
    state: &State,
    rights: &Rights<'_>,
    rendering: &Rendering,
) -> Result<orch_admission::AdmittedJob, String> {
    let job = &rendering.job;
    let admitted = rights.admit(state, job)?;
    if let Some(intention) =
        rendering.intentions.iter().find(|intention| intention.destination.namespace != job.namespace.as_str())
    {
        return Err(format!("the destination of the intention {intention} is not in the job's namespace"));
    }
    if rendering.volumes.iter().any(|volume| !has_volume(state, job, &volume.name)) {
        rights.permit(&job.namespace, &[NamespaceCapability::HostVolumeCreate])?;
    }
    // The job of somebody else is a conflict, which holds up no other job.
    let is_own = state.ownership(&job.key()).is_some_and(|owned| owned.source == rights.source.key);
    let change = state.job(&job.key()).filter(|_| is_own).map(|stored| check_change(stored, admitted.job()));
    match change.filter(|change| !change.is_accepted()) {
        Some(change) => Err(format!("{change}: purge the job first, or give it another name")),
        None => Ok(admitted),
    }
}

/// Whether the namespace of `job` has the volume, or the configuration of a node has.
pub(crate) fn has_volume(state: &State, job: &Job, name: &str) -> bool {
    let usage = state.usage();
    let mut nodes = usage.rows_with_volume(name).iter().filter_map(|row| usage.at(*row)?.node.as_deref());
    let is_created = |volume: &Arc<orch_model::HostVolume>| {
        volume.name == name
            && volume.namespace == job.namespace
            && volume.state != orch_model::volume::VolumeState::Pending
    };
    nodes.any(|node| node.described.configured_volume(name).is_some()) || state.host_volumes().any(is_created)
}

fn limited(mut warnings: Vec<String>) -> Vec<String> {
    let more = warnings.len().saturating_sub(MAX_WARNINGS);
    warnings.truncate(MAX_WARNINGS);
    warnings.iter_mut().for_each(|warning| warning.truncate(warning.floor_char_boundary(MAX_WARNING_BYTES)));
    warnings.extend((more > 0).then(|| format!("and {more} more warnings")));
    warnings
}
