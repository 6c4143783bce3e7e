//! Data that passes to another group: the former writer is stopped, and the next one is written once that has ended.
//!
//! A job that is otherwise ready notes [`Obstacle::Handover`]. Only then do the applications of its givers stop them, so
//! nothing stops for a job that cannot start.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::apps::{AppKey, DataStore, DataUse, MAX_DATA_USES, ManagedJob, Obstacle, Removal};
use orch_model::deployment::Rollback;
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey};
use orch_scheduler::{Memo, unplaced, what_if};
use orch_state::commands::{AdvanceApp, AppStep, ApplyPlans, DeregisterJob, RegisterJob, UpdateAllocs};
use orch_state::{Command, State};

use super::{DataSurvey, active_uses, uses_of_alloc};
use crate::health::is_in_service;

/// A group that writes to a store, and that its application no longer wants to.
#[derive(Debug, Clone)]
pub(crate) struct Giver {
    pub(crate) app: AppKey,
    pub(crate) job: JobKey,
    pub(crate) group: String,
    pub(crate) store: DataStore,
    /// Whether the stored job still asks for it. If not, only allocations have yet to end.
    pub(crate) is_stored: bool,
    /// A launch of the job that still runs. Nothing stops it.
    launch: Option<JobKey>,
    /// A project that is replaced may have been moved, so that its paths have other names now.
    is_purged: bool,
}

impl DataSurvey<'_> {
    /// The groups that must end before `job` is written.
    pub(crate) fn givers_of(&self, job: &Job) -> Vec<&Giver> {
        let taken = self.new_uses(job);
        if !self.is_judged() || taken.is_empty() {
            return Vec::new();
        }
        let key = job.key();
        let mut givers = Vec::new();
        for giver in self.givers.get_or_init(|| self.all_givers()) {
            // Within a group, the scheduler lets a successor wait for its predecessor.
            let mut of_others = taken.iter().filter(|(group, _)| giver.job != key || giver.group != *group);
            if of_others.any(|(_, store)| giver.is_purged || giver.store.overlaps(store)) {
                givers.push(giver);
            }
        }
        givers
    }

    fn all_givers(&self) -> Vec<Giver> {
        let mut givers = Vec::new();
        for managed in self.records() {
            let job = managed.key();
            let row = self.state.job_row(&job).filter(|row| is_in_service(row));
            let stored = row.map(|row| active_uses(&row.job)).unwrap_or_default();
            let mut actual = stored.clone();
            let mut launch = None;
            for alloc in self.allocs(&job).into_iter().filter(|alloc| !alloc.is_client_terminal()) {
                actual.extend(uses_of_alloc(alloc));
                if alloc.job_key() != job {
                    launch = Some(alloc.job_key());
                }
            }
            if let Some(version) = self.revert_target(&job) {
                actual.extend(active_uses(version));
            }
            if actual.is_empty() {
                continue;
            }
            for used in &actual - &self.wanted_uses(managed) {
                let is_stored = stored.contains(&used);
                let is_purged = managed.removal() == Some(Removal::Purge);
                let (group, store) = used;
                givers.push(Giver {
                    app: managed.app.clone(),
                    job: job.clone(),
                    group,
                    store,
                    is_stored,
                    launch: launch.clone(),
                    is_purged,
                });
            }
        }
        givers
    }

    /// The version that a job returns to by itself if its running deployment fails.
    fn revert_target(&self, job: &JobKey) -> Option<&Arc<Job>> {
        let deployment = self.state.latest_deployment(job).filter(|deployment| deployment.is_active())?;
        let Rollback::To(target) = self.state.rollback_of(deployment) else { return None };
        self.state.job_versions(job).find(|version| version.version == target)
    }

    /// Whether a job of `other` writes to what `job` is about to take.
    pub(crate) fn has_writer_in(&self, other: &AppKey, job: &Job) -> bool {
        let taken = self.new_uses(job);
        let stored = self.state.managed_jobs(other).filter_map(|managed| self.state.job(&managed.key()));
        let mut theirs = stored.flat_map(|stored| active_uses(stored));
        theirs.any(|(_, store)| taken.iter().any(|(_, own)| own.overlaps(&store)))
    }

    /// The groups of this application that have to stop now, by their jobs.
    pub(crate) fn due_givers(&self) -> BTreeMap<JobKey, BTreeSet<String>> {
        let mut due: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
        for app in self.relatives().filter(|app| !app.is_paused) {
            for taker in self.state.managed_jobs(&app.key).filter(|managed| awaits_handover(managed)) {
                for giver in self.givers_of(&self.with_volume_names(taker).job) {
                    if giver.app == self.app.key && giver.is_stored {
                        due.entry(giver.job.clone()).or_default().insert(giver.group.clone());
                    }
                }
            }
        }
        due
    }

    /// Whether an allocation of the job still writes data.
    pub(crate) fn is_writing(&self, job: &JobKey) -> bool {
        let mut live = self.allocs(job).into_iter().filter(|alloc| !alloc.is_client_terminal());
        self.is_judged() && live.any(|alloc| !uses_of_alloc(alloc).is_empty())
    }
}

/// For a stopped job that has left its application and is started by hand: the job that has taken its data since, and that data.
pub fn next_writer(state: &State, job: &Job) -> Option<(JobKey, DataStore)> {
    let key = job.key();
    let stopped = state.job(&key).filter(|stored| stored.stop && !job.stop)?;
    let own: Vec<DataUse> = job.data_uses().take(MAX_DATA_USES).collect();
    if own.is_empty() || state.ownership(&key).is_some_and(|owned| owned.is_wanted()) {
        return None;
    }
    for other in state.jobs_in(job.namespace.as_str()).filter(|other| !other.stop) {
        let written = state.ownership(&other.key()).and_then(|owned| owned.applied.as_ref());
        if written.is_none_or(|written| written.index < stopped.job_modify_index) {
            continue;
        }
        for theirs in other.data_uses() {
            if own.iter().any(|used| used.is_twin_of(&theirs)) {
                return Some((other.key(), theirs.store));
            }
        }
    }
    None
}

pub(crate) fn awaits_handover(managed: &ManagedJob) -> bool {
    managed.is_wanted() && matches!(managed.obstacle, Some(Obstacle::Handover(_)))
}

impl Giver {
    /// `state` once all `givers` have stopped. Admission would take them for second writers.
    pub(crate) fn assume_stopped(state: &State, givers: &[&Self]) -> State {
        let mut future = state.clone();
        for giver in givers.iter().filter(|giver| giver.is_stored) {
            let (Some(app), Some(stored)) = (future.app(&giver.app), future.job(&giver.job)) else { continue };
            let step = AppStep::Yield {
                job: giver.job.clone(),
                seen: stored.job_modify_index,
                groups: vec![giver.group.clone()],
                eval_id: EvalId::default(),
            };
            let command = Command::AdvanceApp(Box::new(AdvanceApp::new(app, step)));
            what_if::commit(&mut future, command);
        }
        future
    }

    /// A group that takes data and would find no node, although the jobs of the `givers` had ended. They go on then.
    pub(crate) fn unplaceable_taker(state: &State, givers: &[&Self], taker: &RegisterJob) -> Option<String> {
        let jobs: BTreeSet<&JobKey> = givers.iter().filter(|giver| giver.is_stored).map(|giver| &giver.job).collect();
        let live = jobs.iter().flat_map(|job| state.allocs_of_job(job)).filter(|it| !it.is_client_terminal());
        let updates: Vec<_> = live.map(|alloc| what_if::completion(alloc)).collect();
        if updates.is_empty() {
            return None;
        }
        let mut future = state.clone();
        for job in jobs {
            let stop = DeregisterJob {
                job: job.clone(),
                purge: false,
                eval_id: EvalId::default(),
                eval_priority: None,
                no_shutdown_delay: false,
                submitter: None,
            };
            what_if::commit(&mut future, Command::DeregisterJob(stop));
            // An allocation that ends unasked keeps its room.
            if let Some(decision) = what_if::evaluate(&future, job, Seed::new(0), &mut Memo::new()) {
                what_if::commit(&mut future, Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan] }));
            }
        }
        what_if::commit(&mut future, Command::UpdateAllocs(UpdateAllocs { updates, seed: 0 }));
        what_if::commit(&mut future, Command::RegisterJob(Box::new(taker.clone())));
        let job = &taker.job;
        for lacking in unplaced(&future, &job.key(), future.now(), Seed::new(0), &mut Memo::new()) {
            let Some(group) = job.group(&lacking.group) else { continue };
            let takes =
                job.data_uses_of(group).any(|used| givers.iter().any(|giver| giver.store.overlaps(&used.store)));
            if takes && i64::from(lacking.count) >= group.count {
                return Some(lacking.group);
            }
        }
        None
    }

    /// As in `group "db" of job "shop"`.
    pub(crate) fn described(&self) -> String {
        format!("group {:?} of job {:?}", self.group, self.launch.as_ref().unwrap_or(&self.job).job_id.as_str())
    }
}
