//! Accepts all jobs and services of a commit, or none.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use orch_acl::NamespaceCapability;
use orch_model::apps::{App, RenderedCommit, Rendering};
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey, document};
use orch_scheduler::what_if;
use orch_state::commands::{Acceptance, AdvanceApp, AppStep, ChangeSource, SourceChange, TooNew};
use orch_state::{Command, RULES_WITH_APPS, State};

use crate::check::{admit, check_files, check_twins, limited, one_short_line};
use crate::data::{DataSurvey, has_volume};
use crate::order::{targets, targets_first};
use crate::rights::{Cluster, Rights};
use crate::services;

/// The renderings in one entry of the log, unless a single one is larger.
const PART_BYTES: usize = 512 << 10;
/// Leaves room in an entry of the log, which has 8 MiB.
const MAX_RENDERING_BYTES: usize = 6 << 20;

/// A commit of which all jobs would be admitted.
pub(crate) struct CheckedCommit {
    /// With the changed renderings of this region.
    acceptance: Acceptance,
    /// The state once the commit is accepted.
    pub(crate) accepted: State,
}

/// The steps that store a commit, in their order. The error names the first file that is refused.
pub fn accept(state: &State, cluster: Cluster<'_>, app: &App, commit: &RenderedCommit) -> Result<Vec<AppStep>, String> {
    let mut acceptance = check(state, &Rights::new(state, cluster, app)?, commit)?.acceptance;
    let mut steps = Vec::new();
    let mut staged = 0;
    let mut part = Vec::new();
    let mut part_bytes = 0;
    for rendering in std::mem::take(&mut acceptance.renderings) {
        let bytes = document::encode(&rendering).map_err(|error| error.to_string())?.len();
        if bytes > MAX_RENDERING_BYTES {
            return Err(format!("{}: a job can have {} MiB, with its text", rendering.file, MAX_RENDERING_BYTES >> 20));
        }
        if part_bytes + bytes > PART_BYTES && !part.is_empty() {
            let offset = staged;
            staged += part.len();
            steps.push(AppStep::Stage { offset, renderings: std::mem::take(&mut part) });
            part_bytes = 0;
        }
        part_bytes += bytes;
        part.push(rendering);
    }
    steps.push(AppStep::Accept(Acceptance { staged, renderings: part, ..acceptance }));
    Ok(steps)
}

pub(crate) fn check(state: &State, rights: &Rights<'_>, commit: &RenderedCommit) -> Result<CheckedCommit, String> {
    let app = rights.app;
    check_files(&commit.renderings)?;
    let mut warnings = commit.warnings.clone();
    for submodule in &commit.submodules {
        let wanted = state.managed_jobs(&rights.app.key).filter(|managed| managed.is_wanted());
        let mut files = wanted.map(|managed| &managed.rendering.file).chain(app.wanted_services().map(|it| &it.file));
        if files.any(|file| Path::new(file).starts_with(submodule)) {
            return Err(format!(
                "{submodule:?} has become a submodule, which is not fetched, so its jobs would count as removed"
            ));
        }
        warnings.push(format!("{submodule:?} is a submodule, which is not fetched"));
    }
    let (renderings, skipped): (Vec<_>, Vec<_>) =
        commit.renderings.iter().cloned().partition(|rendering| is_for(rights.cluster.region, &rendering.job));
    skipped.iter().try_for_each(|rendering| check_region(state, rights, rendering))?;
    warnings.extend(
        skipped.iter().map(|rendering| format!("{}: skipped, because it is for another region", rendering.file)),
    );
    if renderings.is_empty() && commit.services.is_empty() {
        let path = app.source.as_ref().map_or("", |source| &source.settings.path);
        let problem = format!("the commit has no jobs below {:?}", format!("/{}", path));
        // For a new source that is a mistake in its path. Later, somebody has removed the files.
        if app.applied_commit().is_empty() {
            return Err(problem + ": job files end with .nomad.hcl, .nomad or .nomad.json");
        }
        warnings.push(problem);
    }
    check_twins(&renderings)?;
    services::check_files(&commit.services, &renderings)?;
    if state.rules() < RULES_WITH_APPS
        && let Some(first) = commit.services.first()
    {
        return Err(format!("{}: {TooNew}", first.file));
    }

    let renderings = targets_first(renderings, |rendering| &rendering.job);
    let awaited: BTreeSet<JobKey> = renderings.iter().flat_map(|rendering| targets(&rendering.job)).collect();
    let mut acceptance = acceptance(state, app, commit, &renderings);
    let accepted = assume(state, app, &acceptance);
    let stored = accepted.app(&app.key).map_or(app, Arc::as_ref);
    let data = DataSurvey::new(&accepted, stored);
    let mut future = accepted.clone();
    for managed in stored.services.iter().filter(|managed| managed.is_wanted) {
        let file = &managed.rendering.file;
        services::permit(rights, managed).map_err(|cause| format!("{file}: {cause}"))?;
        // They name the jobs of others.
        if rights.permit(&managed.key().namespace.into(), &[NamespaceCapability::ReadJob]).is_ok() {
            warnings
                .extend(services::warnings(&accepted, stored, managed).iter().map(|text| format!("{file}: {text}")));
        }
    }
    services::rehearse(&mut future, stored, rights.cluster.now).map_err(|cause| cause.message)?;
    let mut seed = Seed::new(state.last_index().0);
    for rendering in &renderings {
        let key = rendering.job.key();
        let managed = accepted.managed_job(&app.key, &key).ok_or("the source has changed meanwhile")?;
        let admitted = admit(&future, rights, &data, &data.localized(managed)).map_err(|cause| {
            let doubts = commit.doubts.iter().filter(|(job, _)| *job == key).map(|(_, doubt)| format!("\n{doubt}"));
            format!("{}: job {:?}: {cause}{}", rendering.file, key.job_id.as_str(), doubts.collect::<String>())
        })?;
        warnings.extend(admitted.report.warnings.iter().map(|warning| format!("{}: {warning}", rendering.file)));
        warnings.extend(edited_volumes(state, app, rendering).into_iter().map(|name| {
            format!("warning: the volume {name:?} exists, so the change of its file has no effect: `orch volume create` updates it")
        }));
        // Cycles, and dependencies that can never be met, show only beside the new versions of the others.
        if awaited.contains(&key) {
            let command = admitted.into_command(EvalId::from_uuid(seed.uuid()));
            what_if::commit(&mut future, Command::RegisterJob(Box::new(command)));
        }
    }
    acceptance.warnings = limited(warnings);
    Ok(CheckedCommit { acceptance, accepted })
}

impl CheckedCommit {
    pub(crate) fn warnings(&self) -> &[String] {
        &self.acceptance.warnings
    }
}

/// What changes if the source has `renderings` from now on.
fn acceptance(state: &State, app: &App, commit: &RenderedCommit, renderings: &[Arc<Rendering>]) -> Acceptance {
    let keys: BTreeSet<JobKey> = renderings.iter().map(|rendering| rendering.job.key()).collect();
    let wanted = state.managed_jobs(&app.key).filter(|managed| managed.is_wanted());
    let is_stored = |rendering: &Arc<Rendering>| {
        let stored = state.managed_job(&app.key, &rendering.job.key());
        stored.is_some_and(|managed| managed.is_wanted() && managed.rendering == *rendering)
    };
    let mut acceptance = Acceptance {
        commit: commit.id.clone(),
        renderings: renderings.iter().filter(|rendering| !is_stored(rendering)).cloned().collect(),
        removed: wanted.map(|managed| managed.key()).filter(|key| !keys.contains(key)).collect(),
        ..Acceptance::default()
    };
    acceptance.services = services::changed(Some(app), commit.services.clone());
    if state.rules() >= RULES_WITH_APPS {
        acceptance.subject = one_short_line(&commit.subject);
        acceptance.author = one_short_line(&commit.author);
    }
    acceptance
}

fn assume(state: &State, app: &App, acceptance: &Acceptance) -> State {
    let mut future = state.clone();
    // A paused source can be compared with git too.
    let resume = ChangeSource { key: app.key.clone(), change: SourceChange::Resume };
    what_if::commit(&mut future, Command::ChangeSource(Box::new(resume)));
    if let Some(stored) = future.app(&app.key) {
        let step = AdvanceApp::new(stored, AppStep::Accept(acceptance.clone()));
        what_if::commit(&mut future, Command::AdvanceApp(Box::new(step)));
    }
    future
}

/// The volumes of a job that exist, and that the commit defines in another way than the one before.
fn edited_volumes<'a>(state: &State, app: &App, rendering: &'a Rendering) -> Vec<&'a str> {
    let Some(former) = state.managed_job(&app.key, &rendering.job.key()) else { return Vec::new() };
    let mut edited = Vec::new();
    for volume in &rendering.volumes {
        let before = former.rendering.volumes.iter().find(|before| before.name == volume.name);
        let is_edited = before.is_some_and(|before| before.definition != volume.definition);
        if is_edited && has_volume(state, &rendering.job.namespace, &volume.name) {
            edited.push(volume.name.as_str());
        }
    }
    edited
}

/// A job for several regions is the source's in the first of them.
fn is_for(region: &str, job: &Job) -> bool {
    job.regions().next().map_or(["", "global", region].contains(&job.region.as_str()), |first| first == region)
}

/// A skipped job would count as removed, and its prune would stop it in regions where git still wants it.
fn check_region(state: &State, rights: &Rights<'_>, skipped: &Rendering) -> Result<(), String> {
    let Some(managed) = state.managed_job(&rights.app.key, &skipped.job.key()) else { return Ok(()) };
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
