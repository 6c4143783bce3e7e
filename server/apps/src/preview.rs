//! What a commit, or a `sync` of the applied one, would change.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::diff::same_spec;
use orch_model::gitops::{GitSource, ManagedJob, Rendering, Resize};
use orch_model::{Job, JobKey, StateIndex};
use orch_state::State;

use crate::commit::{CheckedCommit, RenderedCommit, admit, check, has_volume};
use crate::health::is_in_service;
use crate::plan::conflict;
use crate::rights::{Cluster, Rights};

#[derive(Debug)]
pub struct Preview {
    pub jobs: Vec<JobPreview>,
    pub warnings: Vec<String>,
}

#[derive(Debug)]
pub struct JobPreview {
    pub key: JobKey,
    pub file: String,
    /// The job that would be registered, if it differs from the stored one.
    pub changed_job: Option<Job>,
    pub differs: bool,
    pub notes: Vec<String>,
}

/// Without a `commit`, the stored renderings are compared. The error says why the commit would be refused.
pub fn preview(
    state: &State,
    cluster: Cluster<'_>,
    source: &GitSource,
    commit: Option<&RenderedCommit>,
) -> Result<Preview, String> {
    let rights = Rights::new(state, cluster, source)?;
    let CheckedCommit { renderings, warnings } = match commit {
        Some(commit) => check(state, &rights, commit)?,
        None => {
            let wanted = state.managed_jobs(&source.key).filter(|managed| managed.is_wanted());
            CheckedCommit {
                renderings: wanted.map(|managed| Arc::clone(&managed.rendering)).collect(),
                warnings: source.warnings.clone(),
            }
        }
    };
    let keys: BTreeSet<JobKey> = renderings.iter().map(|rendering| rendering.job.key()).collect();
    let mut jobs: Vec<_> = renderings.into_iter().map(|rendering| of_wanted(state, &rights, rendering)).collect();
    let gone =
        state.managed_jobs(&source.key).filter(|managed| managed.applied.is_some() && !keys.contains(&managed.key()));
    for managed in gone {
        if state.job_row(&managed.key()).is_some_and(|row| is_in_service(row)) {
            let fate =
                if source.settings.prune { "it would be stopped" } else { "it would go on running, as an orphan" };
            let notes = vec![format!("Its file is gone, so {fate}")];
            jobs.push(JobPreview {
                key: managed.key(),
                file: managed.rendering.file.clone(),
                changed_job: None,
                differs: true,
                notes,
            });
        }
    }
    jobs.retain(|job| job.differs || !job.notes.is_empty());
    Ok(Preview { jobs, warnings })
}

fn of_wanted(state: &State, rights: &Rights<'_>, rendering: Arc<Rendering>) -> JobPreview {
    let key = rendering.job.key();
    let source = rights.source;
    let later = StateIndex(state.last_index().0 + 1);
    let stored = state.managed_job(&source.key, &key).map(|stored| ManagedJob::clone(stored));
    let mut managed = stored.unwrap_or_else(|| ManagedJob::new(source.key.clone(), Arc::clone(&rendering), later));
    managed.follow(Arc::clone(&rendering), later);
    let mut preview =
        JobPreview { key, file: rendering.file.clone(), changed_job: None, differs: false, notes: Vec::new() };
    if managed.current().is_some_and(|applied| applied.is_completed) {
        return preview;
    }

    preview.notes = side_effects(state, &managed);
    match admit(state, rights, &rendering) {
        Ok(admitted) => {
            preview.notes.extend(conflict(state, source, admitted.job()));
            preview.changed_job = changed_job(state, &managed, admitted.job().clone());
        }
        Err(cause) => preview.notes.push(format!("It would be refused: {cause}")),
    }
    preview.differs = preview.changed_job.is_some() || !preview.notes.is_empty();
    preview.notes.extend(managed.resizes.iter().map(|Resize { group, task, resource, value }| {
        format!("Task {task:?} of group {group:?} keeps `{} = {value}` from a recommendation", resource.key())
    }));
    preview
}

fn changed_job(state: &State, managed: &ManagedJob, mut job: Job) -> Option<Job> {
    let stored = state.job(&job.key()).map(Arc::as_ref);
    managed.keep_own_decisions(&mut job, stored);
    let is_undrifted =
        managed.current().zip(stored).is_some_and(|(applied, stored)| managed.is_equivalent(&applied.job, stored));
    job.pin_variables(|namespace, path| state.items_index(namespace, path));
    (!is_undrifted && !stored.is_some_and(|stored| same_spec(stored, &job))).then_some(job)
}

/// The changes of volumes and intentions.
fn side_effects(state: &State, managed: &ManagedJob) -> Vec<String> {
    let Rendering { job, intentions, volumes, .. } = &*managed.rendering;
    let mut notes = Vec::new();
    for volume in volumes.iter().filter(|volume| !has_volume(state, job, &volume.name)) {
        notes.push(format!("The volume {:?} would be created", volume.name));
    }
    for intention in intentions {
        if state.intention(&intention.key()).is_none_or(|stored| stored.action != intention.action) {
            notes.push(format!("The intention {intention} would be written"));
        }
    }
    let kept: BTreeSet<_> = intentions.iter().map(|intention| intention.key()).collect();
    for former in
        managed.applied.iter().flat_map(|applied| &applied.intentions).filter(|former| !kept.contains(&former.key()))
    {
        notes.push(format!("The intention {former} would be deleted"));
    }
    notes
}
