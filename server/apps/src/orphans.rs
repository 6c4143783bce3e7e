//! Decides about the jobs that a revision no longer has.
//!
//! A stop is the one write that a later revision cannot make good, so each doubt holds it back.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_api::gitops::SourceJobStatus::{self, Healthy, Orphaned, Progressing, Waiting};
use orch_model::apps::{App, MAX_JOBS, ManagedJob, Removal};
use orch_model::job::JobStatus;
use orch_model::{Job, JobKey, Nanos, StateIndex, Timestamp};
use orch_state::State;

use crate::data::DataSurvey;
use crate::health;
use crate::order::targets;

/// With more, a prune needs `sync -confirm`.
const MAX_UNCONFIRMED: usize = 5;
/// How long the completion of a batch job is remembered after its file is gone, in case that was a mistake.
const REMEMBERED_FOR: Nanos = Nanos::from_secs(7 * 24 * 3600);

pub(crate) enum Fate {
    Prune,
    /// It has ended, so the application forgets it.
    Release,
    /// It has completed. Its record stays for a while, and is not shown.
    Remember,
    Keep(health::Standing),
}

#[derive(Default)]
pub(crate) struct Orphans<'a> {
    pub(crate) fates: Vec<(&'a Arc<ManagedJob>, Fate)>,
    /// Set if a prune needs a confirmation.
    pub(crate) question: Option<String>,
}

pub(crate) fn judge<'a>(state: &'a State, app: &App, data: &DataSurvey<'_>, now: Timestamp) -> Orphans<'a> {
    let (wanted, gone): (Vec<_>, Vec<_>) = state.managed_jobs(&app.key).partition(|managed| managed.is_wanted());
    let is_crowded = gone.len() > MAX_JOBS;
    let mut orphans = Orphans::default();
    let mut live = Vec::new();
    for managed in gone {
        let is_completed = managed.current().is_some_and(|applied| applied.is_completed);
        let is_recent = managed.departure.is_some_and(|departure| now.since(departure.time) < REMEMBERED_FOR);
        let row = state.job_row(&managed.key());
        let fate = match row.filter(|row| row.status != JobStatus::Dead || health::is_in_service(row)) {
            _ if row.is_some_and(|row| is_of_somebody_else(managed, &row.job)) => Fate::Release,
            _ if row.is_some() && managed.removal() == Some(Removal::Purge) => Fate::Prune,
            // The next writer of its data finds it only by this record.
            None if data.is_writing(&managed.key()) => Fate::Keep(stopping()),
            None if is_completed && is_recent && !is_crowded => Fate::Remember,
            None => Fate::Release,
            Some(row) if row.job.stop => Fate::Keep(stopping()),
            Some(_) if managed.removal() == Some(Removal::Stop) => Fate::Prune,
            Some(_) if !app.prunes() => {
                Fate::Keep((Orphaned, "Its file is gone. Stop the job, or apply the source with -prune".to_owned()))
            }
            Some(_) if let Some(heir) = state.app_that_wants(&managed.key()).filter(|heir| !heir.is_submitted()) => {
                Fate::Keep((Waiting, format!("It passes to the source {}", heir.key.name)))
            }
            Some(_) => {
                live.push(managed);
                continue;
            }
        };
        orphans.fates.push((managed, fate));
    }
    if live.is_empty() {
        return orphans;
    }

    let is_confirmed = |managed: &ManagedJob| managed.departure.is_some_and(|departure| departure.is_confirmed);
    let unconfirmed = live.iter().filter(|managed| !is_confirmed(managed)).count();
    if unconfirmed > MAX_UNCONFIRMED || unconfirmed > 0 && wanted.is_empty() {
        let number = if wanted.is_empty() { "all".to_owned() } else { unconfirmed.to_string() };
        let confirm = app.key.command("sync -confirm");
        orphans.question = Some(format!("the commit would stop {number} jobs. If that is meant: {confirm}"));
    }
    let unfinished = unfinished(state, &wanted, now);
    let siblings: Vec<_> = state.apps_in(&app.key.namespace).filter(|other| other.is_sibling_of(app)).collect();
    let first_departure = live.iter().filter_map(|managed| Some(managed.departure?.index)).min();
    let of_siblings = siblings.iter().flat_map(|sibling| state.managed_jobs(&sibling.key));
    let of_siblings: Vec<_> =
        of_siblings.filter(|managed| managed.is_wanted() && Some(managed.changed) >= first_departure).collect();
    let unfinished_elsewhere = self::unfinished(state, &of_siblings, now);
    let dependents = dependents(state, app);
    let givers = data.due_givers();
    for managed in live {
        let since = managed.departure.map_or(StateIndex(0), |departure| departure.index);
        let replacement = |jobs: &[(&ManagedJob, SourceJobStatus)]| {
            let (job, status) = jobs.iter().find(|(job, _)| job.changed >= since)?;
            Some((*status, format!("It is stopped once the job {:?} is healthy", job.rendering.job.id.as_str())))
        };
        let needed = dependents.get(&managed.key()).map(|dependent| {
            let id = dependent.job_id.as_str();
            (Orphaned, format!("The job {id:?} depends on it, so it is stopped only after `sync -confirm`"))
        });
        let lagging = siblings.iter().find_map(|sibling| behind(sibling, since));
        let doubt = lagging.or_else(|| replacement(&unfinished_elsewhere)).or(needed);
        let fate = match (replacement(&unfinished), doubt) {
            _ if !app.is_up_to_date() => {
                Fate::Keep((Orphaned, "It is stopped once the newest commit is valid".to_owned()))
            }
            _ if orphans.question.is_some() && !is_confirmed(managed) => {
                Fate::Keep((Orphaned, "It is stopped after `sync -confirm`".to_owned()))
            }
            // Its replacement cannot start before it has ended.
            _ if givers.contains_key(&managed.key()) => Fate::Prune,
            (Some(standing), _) => Fate::Keep(standing),
            (None, Some(standing)) if !is_confirmed(managed) => Fate::Keep(standing),
            (None, _) => Fate::Prune,
        };
        orphans.fates.push((managed, fate));
    }
    orphans
}

fn stopping() -> health::Standing {
    (Progressing, "Its file is gone, and it is stopping".to_owned())
}

/// Whether the name has been used anew, after a purge or after the end of a batch job.
fn is_of_somebody_else(managed: &ManagedJob, stored: &Job) -> bool {
    managed.applied.as_ref().is_some_and(|applied| {
        let is_run_again =
            applied.is_completed && !stored.stop && stored.job_modify_index > applied.job.job_modify_index;
        stored.create_index > applied.job.create_index || is_run_again
    })
}

/// The jobs that are not healthy, each with the status of an orphan that waits for it. Those that need a person come first.
pub(crate) fn unfinished<'a>(
    state: &State,
    wanted: &[&'a Arc<ManagedJob>],
    now: Timestamp,
) -> Vec<(&'a ManagedJob, SourceJobStatus)> {
    let status_of = |managed: &ManagedJob| match managed.current() {
        Some(applied) => health::of_applied(state, managed, applied, now).0,
        None => Waiting,
    };
    let statuses =
        wanted.iter().map(|&managed| (&**managed, status_of(managed))).filter(|(_, status)| *status != Healthy);
    let mut unfinished: Vec<_> = statuses
        .map(|(managed, status)| (managed, if [Progressing, Waiting].contains(&status) { Waiting } else { Orphaned }))
        .collect();
    unfinished.sort_by_key(|(_, status)| *status == Waiting);
    unfinished
}

/// For each target of a `depends_on`, one job that needs it and is not about to go as well.
fn dependents(state: &State, app: &App) -> BTreeMap<JobKey, JobKey> {
    let is_leaving = |job: &Job| state.ownership(&job.key()).is_some_and(|owned| !owned.is_wanted());
    let rows = state.jobs().filter(|row| app.covers(&row.job.namespace) && health::is_in_service(row));
    let staying = rows.map(|row| &*row.job).filter(|job| !is_leaving(job));
    staying.flat_map(|job| targets(job).map(|target| (target, job.key()))).collect()
}

/// The standing of an orphan whose file has gone at `since`, perhaps to the folder of `other`, which has yet to look.
fn behind(other: &App, since: StateIndex) -> Option<health::Standing> {
    if other.has_looked_since(since) {
        return None;
    }
    let status = if other.is_paused || !other.fetch_error().is_empty() { Orphaned } else { Waiting };
    let reason = format!(
        "Its file may have moved to the source {}. It is stopped once that has this commit, or after `sync -confirm`",
        other.key.name
    );
    Some((status, reason))
}
