//! The status of a source and of its jobs. It is computed for each request, so drift shows at once.

use orch_api::gitops::{self as api, SourceJob, SourceJobStatus, SourceStatus};
use orch_model::Timestamp;
use orch_model::gitops::{GitSource, ManagedJob, Obstacle};
use orch_state::State;

use crate::health::{self, Standing};
use crate::orphans::{self, Fate};

pub fn report(state: &State, source: &GitSource, now: Timestamp) -> api::GitSource {
    let orphans = orphans::judge(state, source, now);
    let wanted = state.managed_jobs(&source.key).filter(|managed| managed.is_wanted());
    let mut jobs: Vec<SourceJob> = wanted.map(|managed| row(managed, of_wanted(state, source, managed, now))).collect();
    jobs.extend(orphans.fates.into_iter().filter_map(|(managed, fate)| Some(row(managed, of_orphan(managed, fate)?))));
    jobs.sort_by(|one, other| (&one.namespace, &one.id).cmp(&(&other.namespace, &other.id)));

    let error = Some(source.error.clone()).filter(|error| !error.is_empty()).or(orphans.question).unwrap_or_default();
    let pending = source.settled < source.requested && !source.is_paused;
    let own = [
        source.is_paused.then_some(SourceStatus::Paused),
        (!error.is_empty()).then_some(SourceStatus::Failed),
        pending.then_some(SourceStatus::Syncing),
    ];
    let of_jobs = jobs.iter().map(|job| match job.status {
        SourceJobStatus::Failed | SourceJobStatus::Conflict => SourceStatus::Failed,
        SourceJobStatus::Progressing | SourceJobStatus::Waiting => SourceStatus::Syncing,
        SourceJobStatus::Drifted | SourceJobStatus::Orphaned => SourceStatus::Drifted,
        SourceJobStatus::Healthy => SourceStatus::Synced,
    });
    api::GitSource {
        name: source.key.name.clone(),
        namespace: source.key.namespace.to_string(),
        status: own.into_iter().flatten().chain(of_jobs).min().unwrap_or(SourceStatus::Synced),
        pending,
        commit: source.commit.clone(),
        applied_commit: source.applied_commit.clone(),
        error,
        warnings: source.warnings.clone(),
        settings: source.settings.clone(),
        jobs,
        modify_index: source.modify_index.0,
    }
}

/// One job as [`report`] lists it, without the rules of pruning.
pub fn report_job(state: &State, source: &GitSource, managed: &ManagedJob, now: Timestamp) -> SourceJob {
    if managed.is_wanted() {
        return row(managed, of_wanted(state, source, managed, now));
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
        Obstacle::Wait(reason) => (SourceJobStatus::Waiting, reason.clone()),
    }
}

fn of_wanted(state: &State, source: &GitSource, managed: &ManagedJob, now: Timestamp) -> Standing {
    let applied = match (&managed.obstacle, managed.current()) {
        (Some(obstacle), _) => return of_obstacle(obstacle),
        (None, None) => return (SourceJobStatus::Progressing, "It has yet to be registered".to_owned()),
        (None, Some(applied)) => applied,
    };
    let (status, mut reason) = health::of_applied(state, managed, applied, now);
    if status == SourceJobStatus::Drifted && source.settings.heal && !managed.may_heal(now) {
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
