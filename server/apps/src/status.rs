//! The status and the history of an application of any kind, also of one that has no record.

use std::sync::Arc;

use orch_api::apps::{self as api, AppData, AppJob, AppRevision, AppStatus};
use orch_api::gitops::{SourceJob, SourceJobStatus};
use orch_model::apps::{AppKey, AppKind, DataStore, DataUse, ManagedJob, Removal, Revision};
use orch_model::{Job, JobKey, Timestamp};
use orch_state::State;

use crate::ownership::marked_jobs;
use crate::{health, standing};

#[derive(Debug, Clone, Copy)]
pub enum Detail<'a> {
    /// For a list, with the jobs that [`all_apps`](crate::all_apps) has found for the application.
    Summary(&'a [Arc<Job>]),
    Full,
}

/// `None` if there is no such application.
pub fn status(state: &State, key: &AppKey, detail: Detail<'_>, now: Timestamp) -> Option<api::App> {
    let marked = match detail {
        Detail::Summary(marked) => marked.to_vec(),
        Detail::Full => marked_jobs(state, key),
    };
    let recorded = state.app(key);
    if recorded.is_none() && marked.is_empty() {
        return None;
    }
    let is_full = matches!(detail, Detail::Full);
    let mut app =
        api::App { name: key.name.clone(), kind: key.kind, namespace: key.namespace.to_string(), ..Default::default() };
    let mut own = Vec::new();
    if let Some(recorded) = recorded {
        let standing = standing::of_app(state, recorded, now);
        app.jobs = standing.jobs.into_iter().map(|(managed, job)| of_record(state, managed, job, is_full)).collect();
        own.extend(recorded.is_paused.then_some(AppStatus::Paused));
        own.extend((!standing.error.is_empty()).then_some(AppStatus::Failed));
        own.extend(standing.is_pending.then_some(AppStatus::Progressing));
        own.extend(standing.services.iter().filter_map(|service| fault_of(service.status)));
        app.services = standing.services;
        app.error = standing.error;
        app.data_losses = standing.data_losses;
        app.pending = standing.is_pending;
        app.warnings.clone_from(&recorded.warnings);
    }
    // One that a revision has dropped and stopped still has its `meta`.
    let shown = marked
        .iter()
        .filter(|job| recorded.is_none() || state.job_row(&job.key()).is_some_and(|row| health::is_in_service(row)));
    for mut job in shown.filter_map(|job| of_marked(state, job, now)) {
        if recorded.is_some() {
            job.status = SourceJobStatus::Orphaned;
            job.reason = "It runs, although the revision lacks it".to_owned();
        }
        app.jobs.push(job);
    }
    app.jobs.sort_by(|one, other| (&one.namespace, &one.id).cmp(&(&other.namespace, &other.id)));
    app.status = own.into_iter().chain(app.jobs.iter().map(status_of)).min().unwrap_or(AppStatus::Healthy);
    app.revision = history(state, key).into_iter().next();
    if is_full {
        let stored = app.jobs.iter().filter_map(|job| state.job(&key_of(job)));
        app.data = stored.flat_map(|job| job.data_uses()).map(data_row).collect();
    }
    Some(app)
}

/// Newest first.
pub fn history(state: &State, key: &AppKey) -> Vec<AppRevision> {
    if key.kind != AppKind::Job {
        return state.revisions(key).rev().map(|revision| of_revision(revision)).collect();
    }
    let job = JobKey::new(&key.namespace, &key.name.as_str().into());
    let mut versions: Vec<_> = state.job_versions(&job).map(|version| of_version(state, version)).collect();
    versions.reverse();
    versions
}

fn of_revision(revision: &Revision) -> AppRevision {
    let author = match revision.accessor {
        Some(accessor) if revision.author.is_empty() => format!("token {accessor}"),
        Some(_) | None => revision.author.clone(),
    };
    let Revision { number, time, commit, subject, .. } = revision;
    AppRevision { number: *number, time: time.0, commit: commit.clone(), subject: subject.clone(), author }
}

fn of_version(state: &State, job: &Job) -> AppRevision {
    let submitter = state.submission(&job.version_key()).and_then(|submission| submission.submitter.as_ref());
    AppRevision {
        number: job.version,
        time: job.submit_time.0,
        commit: String::new(),
        subject: if job.stop { "stop".to_owned() } else { String::new() },
        author: submitter.map(|submitter| submitter.name.clone()).unwrap_or_default(),
    }
}

fn key_of(job: &AppJob) -> JobKey {
    JobKey::new(&job.namespace.as_str().into(), &job.id.as_str().into())
}

fn of_record(state: &State, managed: &ManagedJob, row: SourceJob, is_full: bool) -> AppJob {
    let key = managed.key();
    let stored = state.job(&key);
    let stopped = stored.is_some_and(|stored| stored.stop);
    let written = match managed.removal() {
        None => managed.current().is_some(),
        Some(Removal::Purge) => stored.is_none(),
        Some(_) => stopped || stored.is_none(),
    };
    let mut job = AppJob {
        id: row.id,
        namespace: row.namespace,
        file: row.file,
        status: row.status,
        reason: row.reason,
        stopped,
        dropped: !managed.is_wanted(),
        written,
        ..AppJob::default()
    };
    if !is_full {
        return job;
    }
    if let Some(applied) = managed.current() {
        let eval = state.evals_of_job(&key).find(|eval| eval.create_index == applied.index);
        job.eval_id = eval.map(|eval| eval.id.to_string()).unwrap_or_default();
    }
    let is_resting = managed.rendering.job.stop && stopped;
    if managed.is_wanted() && (!written || is_resting) {
        job.unwritten = Some(Arc::new(managed.rendering.job.clone()));
    }
    job
}

fn of_marked(state: &State, job: &Job, now: Timestamp) -> Option<AppJob> {
    let row = state.job_row(&job.key())?;
    let (status, reason) =
        health::of_launches(state, &job.key(), now).unwrap_or_else(|| health::of_row(state, row, now));
    Some(AppJob {
        id: job.id.to_string(),
        namespace: job.namespace.to_string(),
        status,
        reason,
        stopped: job.stop,
        written: true,
        ..AppJob::default()
    })
}

fn status_of(job: &AppJob) -> AppStatus {
    fault_of(job.status).unwrap_or(if job.stopped { AppStatus::Stopped } else { AppStatus::Healthy })
}

const fn fault_of(status: SourceJobStatus) -> Option<AppStatus> {
    match status {
        SourceJobStatus::Failed | SourceJobStatus::Conflict => Some(AppStatus::Failed),
        SourceJobStatus::Progressing | SourceJobStatus::Waiting => Some(AppStatus::Progressing),
        SourceJobStatus::Drifted | SourceJobStatus::Orphaned => Some(AppStatus::Drifted),
        SourceJobStatus::Healthy => None,
    }
}

fn data_row(used: DataUse) -> AppData {
    let (kind, source) = match used.store {
        DataStore::HostVolume(_, name) => ("host", name),
        DataStore::CsiVolume(_, id) => ("csi", id),
        DataStore::Path(path) => ("path", path),
        DataStore::EngineVolume(name) => ("engine", name),
    };
    let job = used.writer.job.job_id.to_string();
    AppData { r#type: kind.to_owned(), source, job, task: used.writer.task, destination: used.destination }
}
