//! The status of a recorded application and of its jobs. It is computed for each request, so drift shows at once.

use std::sync::Arc;

use orch_api::apps::{AppService, data_question};
use orch_api::gitops::{self as api, SourceJob, SourceJobStatus, SourceStatus};
use orch_model::Timestamp;
use orch_model::apps::{App, ManagedJob, Obstacle};
use orch_state::State;

use crate::data::DataSurvey;
use crate::health::{self, Standing};
use crate::orphans::{self, Fate};
use crate::plan::unconfirmed_losses;
use crate::services;

pub(crate) struct AppStanding<'a> {
    /// By namespace and ID.
    pub(crate) jobs: Vec<(&'a Arc<ManagedJob>, SourceJob)>,
    pub(crate) services: Vec<AppService>,
    pub(crate) error: String,
    pub(crate) data_losses: Vec<String>,
    pub(crate) is_pending: bool,
}

pub(crate) fn of_app<'a>(state: &'a State, app: &App, now: Timestamp) -> AppStanding<'a> {
    let data = DataSurvey::new(state, app);
    let mut data_losses = unconfirmed_losses(app, &data);
    let orphans = orphans::judge(state, app, &data, now);
    let mut jobs = Vec::new();
    for managed in state.managed_jobs(&app.key).filter(|managed| managed.is_wanted()) {
        let standing = if !data_losses.is_empty() && managed.current().is_none() {
            (SourceJobStatus::Waiting, "It is registered after `sync -confirm`".to_owned())
        } else {
            of_wanted(state, app, managed, now)
        };
        jobs.push((managed, row(managed, standing)));
    }
    for (managed, fate) in orphans.fates {
        jobs.extend(of_orphan(managed, fate).map(|standing| (managed, row(managed, standing))));
    }
    jobs.sort_by_key(|(managed, _)| managed.key());
    let services = services::report(state, app, !data_losses.is_empty(), now);
    let error = if !app.fetch_error().is_empty() {
        // A confirmation counts only for the newest commit.
        data_losses.clear();
        app.fetch_error().to_owned()
    } else if !data_losses.is_empty() {
        data_question(&data_losses, &app.key.command("sync -confirm"))
    } else {
        orphans.question.unwrap_or_default()
    };
    AppStanding { jobs, services, error, data_losses, is_pending: app.settled < app.requested && !app.is_paused }
}

/// An application as a source.
pub fn report(state: &State, app: &App, now: Timestamp) -> api::GitSource {
    let AppStanding { jobs, services, error, data_losses, is_pending } = of_app(state, app, now);
    let jobs: Vec<SourceJob> = jobs.into_iter().map(|(_, job)| job).collect();
    let own = [
        app.is_paused.then_some(SourceStatus::Paused),
        (!error.is_empty()).then_some(SourceStatus::Failed),
        is_pending.then_some(SourceStatus::Syncing),
    ];
    let parts = jobs.iter().map(|job| job.status).chain(services.iter().map(|service| service.status));
    let of_parts = parts.map(|status| match status {
        SourceJobStatus::Failed | SourceJobStatus::Conflict => SourceStatus::Failed,
        SourceJobStatus::Progressing | SourceJobStatus::Waiting => SourceStatus::Syncing,
        SourceJobStatus::Drifted | SourceJobStatus::Orphaned => SourceStatus::Drifted,
        SourceJobStatus::Healthy => SourceStatus::Synced,
    });
    let source = app.source.clone().unwrap_or_default();
    api::GitSource {
        name: app.key.name.clone(),
        namespace: app.key.namespace.to_string(),
        status: own.into_iter().flatten().chain(of_parts).min().unwrap_or(SourceStatus::Synced),
        pending: is_pending,
        commit: source.commit,
        applied_commit: source.applied_commit,
        error,
        data_losses,
        warnings: app.warnings.clone(),
        settings: source.settings,
        jobs,
        services,
        modify_index: app.modify_index.0,
    }
}

/// One job as [`report`] lists it, without the rules of pruning.
pub fn report_job(state: &State, app: &App, managed: &ManagedJob, now: Timestamp) -> SourceJob {
    if managed.is_wanted() {
        return row(managed, of_wanted(state, app, managed, now));
    }
    row(managed, (SourceJobStatus::Orphaned, "Its file is gone".to_owned()))
}

fn row(managed: &ManagedJob, (status, reason): Standing) -> SourceJob {
    SourceJob {
        id: managed.rendering.job.id.to_string(),
        namespace: managed.rendering.job.namespace.to_string(),
        file: managed.rendering.file.clone(),
        commit: managed.applied.as_ref().map(|applied| applied.commit.clone()).unwrap_or_default(),
        status,
        reason,
    }
}

fn of_obstacle(obstacle: &Obstacle) -> Standing {
    match obstacle {
        Obstacle::Conflict(reason) => (SourceJobStatus::Conflict, reason.clone()),
        Obstacle::Refusal(reason) => (SourceJobStatus::Failed, reason.clone()),
        Obstacle::Wait(reason) | Obstacle::Handover(reason) => (SourceJobStatus::Waiting, reason.clone()),
    }
}

fn of_wanted(state: &State, app: &App, managed: &ManagedJob, now: Timestamp) -> Standing {
    let applied = match (&managed.obstacle, managed.current()) {
        (Some(obstacle), _) => return of_obstacle(obstacle),
        (None, None) => return (SourceJobStatus::Progressing, "It has yet to be registered".to_owned()),
        (None, Some(applied)) => applied,
    };
    let (status, mut reason) = health::of_applied(state, managed, applied, now);
    if status == SourceJobStatus::Healthy
        && let Some(standing) = health::of_launches(state, &managed.key(), now)
    {
        return standing;
    }
    if status == SourceJobStatus::Drifted && app.heals() && !managed.may_heal(now) {
        reason.push_str(". Healing pauses, because that has happened more than three times in ten minutes");
    }
    (status, reason)
}

/// `None` for one that is not shown.
fn of_orphan(managed: &ManagedJob, fate: Fate) -> Option<Standing> {
    match fate {
        Fate::Prune if let Some(obstacle) = &managed.obstacle => Some(of_obstacle(obstacle)),
        Fate::Prune | Fate::Release => {
            Some((SourceJobStatus::Progressing, "Its file is gone, and it is being stopped".to_owned()))
        }
        Fate::Remember => None,
        Fate::Keep(standing) => Some(standing),
    }
}
