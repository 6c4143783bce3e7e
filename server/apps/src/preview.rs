//! What a commit, or a `sync` of the applied one, would change.

use std::sync::Arc;

use orch_api::apps::ServiceDiff;
use orch_model::apps::{App, ManagedJob, RenderedCommit, Rendering, Resize};
use orch_model::diff::same_spec;
use orch_model::{Job, JobKey};
use orch_state::State;

use crate::check::admit;
use crate::commit::check;
use crate::data::{DataSurvey, has_volume};
use crate::health::is_in_service;
use crate::ownership::conflict;
use crate::rights::{Cluster, Rights};
use crate::{intentions, services};

#[derive(Debug)]
pub struct Preview {
    pub jobs: Vec<JobPreview>,
    pub services: Vec<ServiceDiff>,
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
    app: &App,
    commit: Option<&RenderedCommit>,
) -> Result<Preview, String> {
    let rights = Rights::new(state, cluster, app)?;
    let checked = commit.map(|commit| check(state, &rights, commit)).transpose()?;
    let (state, warnings) = match &checked {
        Some(checked) => (&checked.accepted, checked.warnings().to_vec()),
        None => (state, app.warnings.clone()),
    };
    let app = state.app(&app.key).map_or(app, Arc::as_ref);
    let data = DataSurvey::new(state, app);
    let losses = data.losses(&[]);
    let mut jobs = Vec::new();
    for managed in state.managed_jobs(&app.key) {
        if managed.is_wanted() {
            let mut job = of_wanted(state, &rights, &data, managed);
            for loss in losses.iter().filter(|loss| loss.heir.job == job.key) {
                job.notes.insert(0, format!("{}. Otherwise the commit waits for `sync -confirm`", loss.sentence()));
            }
            jobs.push(job);
        } else if state.job_row(&managed.key()).is_some_and(|row| is_in_service(row)) {
            let fate = if app.prunes() { "it would be stopped" } else { "it would go on running, as an orphan" };
            jobs.push(JobPreview {
                key: managed.key(),
                file: managed.rendering.file.clone(),
                changed_job: None,
                differs: true,
                notes: vec![format!("Its file is gone, so {fate}")],
            });
        }
    }
    jobs.retain(|job| job.differs || !job.notes.is_empty());
    Ok(Preview { jobs, services: services::differences(state, app), warnings })
}

/// Whose data a job takes.
pub(crate) fn handover_notes(data: &DataSurvey<'_>, job: &Job) -> Vec<String> {
    let givers = data.givers_of(job).into_iter();
    givers.map(|giver| format!("It takes {} from {}, which is stopped first", giver.store, giver.described())).collect()
}

fn of_wanted(state: &State, rights: &Rights<'_>, data: &DataSurvey<'_>, managed: &ManagedJob) -> JobPreview {
    let file = managed.rendering.file.clone();
    let mut preview = JobPreview { key: managed.key(), file, changed_job: None, differs: false, notes: Vec::new() };
    if managed.current().is_some_and(|applied| applied.is_completed) {
        return preview;
    }

    let rendering = data.localized(managed);
    preview.notes = side_effects(state, managed, &rendering);
    preview.notes.extend(handover_notes(data, &rendering.job));
    match admit(state, rights, data, &rendering) {
        Ok(admitted) => {
            preview.notes.extend(conflict(state, rights.app, managed, admitted.job()));
            preview.changed_job = changed_job(state, managed, admitted.job().clone());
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
fn side_effects(state: &State, managed: &ManagedJob, rendering: &Rendering) -> Vec<String> {
    let Rendering { job, intentions, volumes, .. } = rendering;
    let mut notes = Vec::new();
    for volume in volumes.iter().filter(|volume| !has_volume(state, &job.namespace, &volume.name)) {
        notes.push(format!("The volume {:?} would be created", volume.name));
    }
    notes.extend(intentions::notes(state, managed.written_intentions(), intentions));
    notes
}
