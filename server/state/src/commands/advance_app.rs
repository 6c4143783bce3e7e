//! The steps of the leader for an application.
//!
//! Each step names the state that it was decided on, and is rejected in another. So a late step, such as one of a former
//! leader, neither stops a job that a newer revision wants nor writes an outdated one.

use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::apps::{
    App, AppKey, AppliedJob, Departure, ManagedJob, Obstacle, Removal, Rendering, Revision, ServiceRendering,
};
use orch_model::evaluation::Trigger;
use orch_model::job::JobStatus;
use orch_model::seed::Seed;
use orch_model::{EvalId, Job, JobKey, Namespace, StateIndex};
use serde::{Deserialize, Serialize};

use super::app_intentions::{check_room_for_intentions, withdraw_intentions};
use super::{
    ChangeRollout, DeregisterJob, RegisterJob, Reply, RetryJob, ServiceStep, index_conflict, requested_eval,
    resubmission, write_version,
};
use crate::region_rollout::RegionRollout;
use crate::rules::RULES_WITH_APPS;
use crate::state::State;
use crate::tx::Tx;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct AdvanceApp {
    pub key: AppKey,
    /// The application's `configured`, `accepted` and `requested`, when the step was decided.
    pub configured: StateIndex,
    pub accepted: StateIndex,
    pub requested: StateIndex,
    pub step: AppStep,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum AppStep {
    /// Hold changed renderings of a commit, behind the `offset` earlier ones. They take effect with `Accept`.
    Stage {
        offset: usize,
        renderings: Vec<Arc<Rendering>>,
    },
    Accept(Acceptance),
    /// End a round without new renderings. An empty `error` says that the applied commit is the newest.
    Report {
        commit: String,
        error: String,
    },
    /// Write a job that was last written at `seen`; 0 if it does not exist.
    Write {
        job: JobKey,
        seen: StateIndex,
        cause: WriteCause,
        write: JobWrite,
    },
    /// Stop the instances of groups whose data passes to others. The job was last written at `seen`. Needs [`RULES_WITH_APPS`].
    Yield {
        job: JobKey,
        seen: StateIndex,
        groups: Vec<String>,
        eval_id: EvalId,
    },
    /// Take a job over from the source that its file has left, with all that this one has recorded about it.
    Inherit {
        job: JobKey,
    },
    /// Record why a job is not written.
    Note {
        job: JobKey,
        obstacle: Obstacle,
    },
    /// Record that the work of a batch job is done.
    Complete {
        job: JobKey,
    },
    /// Forget a job whose file is gone, and delete its intentions.
    Release {
        job: JobKey,
    },
    /// Needs [`RULES_WITH_APPS`].
    Service(ServiceStep),
    /// End the request: all that could be written for it is written.
    Settle,
}

/// A commit whose jobs have all passed admission.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Acceptance {
    pub commit: String,
    /// The number of its changed renderings that were staged, and the last ones.
    pub staged: usize,
    pub renderings: Vec<Arc<Rendering>>,
    /// The jobs whose files it no longer has.
    pub removed: Vec<JobKey>,
    pub warnings: Vec<String>,
    /// Need [`RULES_WITH_APPS`].
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub subject: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub author: String,
    /// All its standalone services, if they have changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub services: Option<Vec<Arc<ServiceRendering>>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WriteCause {
    Commit,
    Sync,
    Heal,
    Prune,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobWrite {
    Register(Box<RegisterJob>),
    Retry(RetryJob),
    /// Write only the intentions of a batch job that has completed as it is.
    Keep,
    Stop(DeregisterJob),
    /// Register or stop a job in all its regions.
    RollOut(Box<RegionRollout>),
}

impl AdvanceApp {
    pub fn new(app: &App, step: AppStep) -> Self {
        let App { configured, accepted, requested, .. } = *app;
        Self { key: app.key.clone(), configured, accepted, requested, step }
    }

    /// That of the job which the step writes, or else that of the application.
    pub const fn namespace(&self) -> &Namespace {
        if let AppStep::Write { job, .. } | AppStep::Yield { job, .. } = &self.step {
            return &job.namespace;
        }
        &self.key.namespace
    }

    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let is_unchanged =
            |app: &&Arc<App>| !app.is_paused && (app.configured, app.accepted) == (self.configured, self.accepted);
        let Some(mut app) = tx.state.app(&self.key).filter(is_unchanged).map(|app| App::clone(app)) else {
            return outdated();
        };
        match self.take(tx, &mut app) {
            Ok(()) => tx.put_app(app),
            Err(rejection) => return rejection,
        }
        tx.remove_app_if_empty(&self.key);
        Reply::Done
    }

    fn take(&self, tx: &mut Tx<'_>, app: &mut App) -> Result<(), Reply> {
        let record = |state: &State, job| {
            state.managed_job(&self.key, job).map(|managed| ManagedJob::clone(managed)).ok_or_else(outdated)
        };
        match &self.step {
            AppStep::Stage { offset, renderings } => {
                let staged = self.staged(tx.state, *offset, renderings)?;
                tx.state.staged_renderings.insert(self.key.clone(), staged);
            }
            AppStep::Accept(acceptance) => self.accept(tx, app, acceptance)?,
            AppStep::Report { commit, error } => {
                let source = app.source.as_mut().ok_or_else(outdated)?;
                tx.state.staged_renderings.remove(&self.key);
                source.commit.clone_from(commit);
                source.error.clone_from(error);
                source.fetched = source.fetched.max(self.requested);
            }
            AppStep::Write { job, seen, cause, write } => {
                // The newest commit may want the job again, also in the folder of another source.
                let is_wanted_by_git = !app.is_submitted() && tx.state.app_that_wants(job).is_some();
                if *cause == WriteCause::Prune && (!app.fetch_error().is_empty() || is_wanted_by_git) {
                    return Err(outdated());
                }
                if let Some(message) = index_conflict(*seen, tx.state.job(job).map(Arc::as_ref)) {
                    return Err(Reply::conflict(message));
                }
                write_job(tx, app, record(tx.state, job)?, *cause, write)?;
            }
            AppStep::Yield { job, seen, groups, eval_id } => {
                record(tx.state, job)?;
                let stored = tx.state.job(job).filter(|stored| stored.job_modify_index == *seen).cloned();
                let written = write_without_instances(tx, &*stored.ok_or_else(outdated)?, groups);
                if !written.is_template() {
                    tx.put_eval(requested_eval(*eval_id, &written, None, Trigger::JobScaling));
                }
            }
            AppStep::Inherit { job } => {
                let ManagedJob { rendering, departure: None, .. } = record(tx.state, job)? else {
                    return Err(outdated());
                };
                let former = tx.state.ownership(job).filter(|former| !former.is_wanted()).ok_or_else(outdated)?;
                let mut managed = ManagedJob::clone(former);
                tx.remove_managed_job(&managed.app, job);
                managed.app = self.key.clone();
                managed.follow(rendering, tx.index);
                tx.put_managed_job(managed);
                ask_siblings(tx, app, |_| true);
            }
            AppStep::Note { job, obstacle } => {
                tx.put_managed_job(ManagedJob { obstacle: Some(obstacle.clone()), ..record(tx.state, job)? });
            }
            AppStep::Complete { job } => {
                let mut managed = record(tx.state, job)?;
                managed.applied.as_mut().ok_or_else(outdated)?.is_completed = true;
                tx.put_managed_job(managed);
            }
            AppStep::Release { job } => {
                let managed = record(tx.state, job)?;
                tx.remove_managed_job(&self.key, job);
                withdraw_intentions(tx, managed.written_intentions());
                tx.note_left_data(app, managed.applied.as_ref().map(|applied| &*applied.job), None);
            }
            AppStep::Service(step) => step.take(tx, app)?,
            AppStep::Settle if app.requested == self.requested => settle(tx, app),
            AppStep::Settle => return Err(outdated()),
        }
        Ok(())
    }

    /// The first `count` staged renderings, which must be all, and then `more`.
    fn staged(&self, state: &State, count: usize, more: &[Arc<Rendering>]) -> Result<Vec<Arc<Rendering>>, Reply> {
        let earlier = state.staged_renderings.get(&self.key).filter(|_| count > 0).map_or(&[][..], Vec::as_slice);
        if earlier.len() == count { Ok([earlier, more].concat()) } else { Err(outdated()) }
    }

    fn accept(&self, tx: &mut Tx<'_>, app: &mut App, acceptance: &Acceptance) -> Result<(), Reply> {
        if app.is_submitted() {
            return Err(outdated());
        }
        let renderings = self.staged(tx.state, acceptance.staged, &acceptance.renderings)?;
        let has_other_jobs = !renderings.is_empty() || !acceptance.removed.is_empty();
        let has_news = has_other_jobs || acceptance.services.is_some() || app.accepted < app.configured;
        ask_siblings(tx, app, |sibling| has_news || !sibling.has_rendered(&acceptance.commit));
        for rendering in renderings {
            let stored = tx.state.managed_job(&self.key, &rendering.job.key()).map(|stored| ManagedJob::clone(stored));
            let mut managed =
                stored.unwrap_or_else(|| ManagedJob::new(self.key.clone(), Arc::clone(&rendering), tx.index));
            managed.follow(rendering, tx.index);
            tx.put_managed_job(managed);
        }
        let siblings = tx.state.apps_in(&app.key.namespace).filter(|other| other.is_sibling_of(app));
        let earlier =
            siblings.filter(|sibling| sibling.has_rendered(&acceptance.commit)).map(|sibling| sibling.accepted);
        let index = earlier.min().unwrap_or(tx.index);
        let departure = Some(Departure { index, time: tx.now, is_confirmed: false, removal: Removal::AfterRollout });
        for job in &acceptance.removed {
            match tx.state.managed_job(&self.key, job).filter(|managed| managed.applied.is_some()) {
                Some(owned) => tx.put_managed_job(ManagedJob { departure, obstacle: None, ..ManagedJob::clone(owned) }),
                None => tx.remove_managed_job(&self.key, job),
            }
        }
        if let Some(services) = &acceptance.services {
            app.follow_services(services, index);
        }
        tx.state.staged_renderings.remove(&self.key);
        if tx.rules >= RULES_WITH_APPS && app.applied_commit() != acceptance.commit {
            tx.add_revision(Revision {
                app: self.key.clone(),
                number: tx.state.revision_number(&self.key) + 1,
                time: tx.now,
                commit: acceptance.commit.clone(),
                subject: acceptance.subject.clone(),
                author: acceptance.author.clone(),
                accessor: None,
                renderings: Vec::new(),
                services: Vec::new(),
            });
        }
        if let Some(source) = &mut app.source {
            source.commit.clone_from(&acceptance.commit);
            source.applied_commit.clone_from(&acceptance.commit);
            source.error.clear();
            source.fetched = source.fetched.max(self.requested);
        }
        app.warnings.clone_from(&acceptance.warnings);
        app.accepted = tx.index;
        Ok(())
    }
}

fn outdated() -> Reply {
    Reply::conflict("the application has changed since the leader read it")
}

/// Makes the sources of the same branch look at it now. A prune, or a job that depends on one of theirs, waits for that.
fn ask_siblings(tx: &mut Tx<'_>, app: &App, is_concerned: impl Fn(&App) -> bool) {
    let others = tx.state.apps_in(&app.key.namespace);
    let siblings: Vec<_> = others.filter(|other| other.is_sibling_of(app) && is_concerned(other)).cloned().collect();
    for sibling in siblings {
        tx.put_app(App { requested: tx.index, ..App::clone(&sibling) });
    }
}

fn settle(tx: &mut Tx<'_>, app: &mut App) {
    app.settled = app.requested;
    if app.sync.take().is_some_and(|request| request.is_confirmed) && app.fetch_error().is_empty() {
        if tx.rules >= RULES_WITH_APPS {
            app.confirmed = app.accepted;
        }
        for orphan in
            tx.state.managed_jobs(&app.key).filter(|managed| !managed.is_wanted()).cloned().collect::<Vec<_>>()
        {
            let departure = orphan.departure.map(|departure| Departure { is_confirmed: true, ..departure });
            tx.put_managed_job(ManagedJob { departure, ..ManagedJob::clone(&orphan) });
        }
    }
}

/// Writes a version of `stored` in which `groups` have no instances.
pub(super) fn write_without_instances(tx: &mut Tx<'_>, stored: &Job, groups: &[String]) -> Arc<Job> {
    let mut job = Job { version_tag: None, ..stored.clone() };
    for group in job.task_groups.iter_mut().filter(|group| groups.contains(&group.name)) {
        group.count = 0;
        // The autoscaler would start them again.
        group.scaling = None;
    }
    let submission = resubmission(tx, stored, None);
    let job = write_version(tx, job, submission);
    // An automatic revert to an earlier version would start the former writers beside the next ones.
    tx.change_version(&job.version_key(), tx.index.0, |stored| stored.stable = true);
    job
}

/// The groups of a written job that are bound to a node which their files do not name.
fn added_homes(written: &Job, managed: &ManagedJob) -> BTreeMap<String, String> {
    let rendered = &managed.rendering.job;
    let mut homes = BTreeMap::new();
    for group in &written.task_groups {
        let Some(home) = written.home_of(group) else { continue };
        let is_in_files = rendered.group(&group.name).is_some_and(|group| rendered.home_of(group).is_some());
        // A stop and a start submit the job as it is stored, with its home.
        let former = managed.applied.as_ref().and_then(|applied| applied.homes.get(&group.name));
        if !is_in_files || former.is_some_and(|former| former == home) {
            homes.insert(group.name.clone(), home.to_owned());
        }
    }
    homes
}

/// Writes a job together with its intentions and its ownership, so that it never runs without them.
fn write_job(
    tx: &mut Tx<'_>,
    app: &App,
    mut managed: ManagedJob,
    cause: WriteCause,
    write: &JobWrite,
) -> Result<(), Reply> {
    let key = managed.key();
    let former = tx.state.ownership(&key).cloned();
    let other = former.as_ref().filter(|former| former.app != app.key);
    // Only a source takes a job in this way, and only from a command.
    if let Some(owner) = other.filter(|owner| owner.app.kind.is_git() || app.is_submitted()) {
        return Err(Reply::conflict(format!("the job belongs to the {} {}", owner.app.kind.noun(), owner.app)));
    }
    let wanted = if cause == WriteCause::Prune { Vec::new() } else { managed.rendering.intentions.clone() };
    check_room_for_intentions(tx.state, key.namespace.as_str(), &wanted).map_err(Reply::invalid)?;
    let replaced = tx.state.job(&key).cloned();
    let job = change_job(tx, app, &managed, write)?;
    if let Some(owner) = other {
        tx.displace(owner);
    }

    managed.obstacle = None;
    if cause == WriteCause::Prune {
        managed.applied.iter_mut().for_each(|applied| applied.index = StateIndex(0));
        tx.put_managed_job(managed);
        return Ok(());
    }
    if cause == WriteCause::Heal {
        managed.heals.push(tx.now);
        managed.heals.drain(..managed.heals.len().saturating_sub(ManagedJob::MAX_HEALS));
    } else {
        managed.heals.clear();
    }
    wanted.iter().for_each(|intention| tx.put_intention(intention.clone()));
    tx.note_left_data(app, replaced.as_deref(), Some(&job));
    let homes = if tx.rules >= RULES_WITH_APPS { added_homes(&job, &managed) } else { BTreeMap::new() };
    managed.applied = Some(AppliedJob {
        job,
        intentions: wanted,
        commit: app.applied_commit().to_owned(),
        index: tx.index,
        is_reverted: false,
        is_completed: *write == JobWrite::Keep,
        homes,
    });
    tx.put_managed_job(managed);
    if let Some(former) = former {
        withdraw_intentions(tx, former.written_intentions());
    }
    Ok(())
}

/// Returns the job as it is stored afterwards.
fn change_job(tx: &mut Tx<'_>, app: &App, managed: &ManagedJob, write: &JobWrite) -> Result<Arc<Job>, Reply> {
    let key = managed.key();
    let before = tx.state.job(&key).cloned();
    let reply = match write {
        JobWrite::Register(command) => {
            // Again, because the autoscaler changes a count without a new modify index.
            let mut command = RegisterJob::clone(command);
            if !app.is_submitted() {
                managed.keep_own_decisions(&mut command.job, tx.state.job(&key).map(Arc::as_ref));
            }
            command.apply(tx)
        }
        JobWrite::Retry(command) => command.apply(tx),
        JobWrite::Keep => return managed.applied.as_ref().map(|applied| Arc::clone(&applied.job)).ok_or_else(outdated),
        JobWrite::Stop(command) => {
            let reply = command.apply(tx);
            if command.purge && !matches!(reply, Reply::Rejected(_)) {
                stop_launches(tx, &key);
            }
            reply
        }
        JobWrite::RollOut(rollout) => ChangeRollout::Begin { rollout: rollout.clone(), enforce_index: None }.apply(tx),
    };
    if let Reply::Rejected(_) = reply {
        return Err(reply);
    }
    if matches!(write, JobWrite::Register(_) | JobWrite::Stop(_)) {
        ChangeRollout::Withdraw { job: key.clone() }.apply(tx);
    }
    // A purge leaves no job.
    tx.state
        .job(&key)
        .cloned()
        .or(before)
        .ok_or_else(|| Reply::conflict("the rollout over regions has not begun in this one"))
}

/// Without their periodic or parameterized job, no command of the application would find them.
fn stop_launches(tx: &mut Tx<'_>, parent: &JobKey) {
    let running = tx.state.children_of(parent).filter(|row| row.status != JobStatus::Dead && !row.job.stop);
    let launches: Vec<Arc<Job>> = running.map(|row| Arc::clone(&row.job)).collect();
    for launch in &launches {
        tx.put_stopped_version(launch);
    }
    let triggers = launches.iter().map(|launch| (launch.key(), Trigger::JobDeregister));
    tx.add_evals(triggers, None, Seed::new(tx.index.0).next_u64());
}
