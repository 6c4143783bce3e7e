//! The steps that bring the jobs and services of an application to their stored renderings.
//!
//! Nothing here waits: what cannot be written now gets a note, and the next plan looks again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_acl::{Acl, NamespaceCapability};
use orch_api::gitops::SourceJobStatus;
use orch_model::acl::SecretHash;
use orch_model::apps::{App, ManagedJob, NeededItems, Obstacle, Rendering, WantedVolume};
use orch_model::job::{Condition, Dependency, JobStatus};
use orch_model::seed::Seed;
use orch_model::{Job, JobKey, Namespace, StateIndex};
use orch_scheduler::what_if;
use orch_state::commands::{AdvanceApp, AppStep, JobWrite, RegisterJob, WriteCause};
use orch_state::{Command, Rejection, Reply, State};

use crate::check::admit;
use crate::data::{self, DataSurvey, Giver, awaits_handover, has_volume, volume_obstacle};
use crate::health;
use crate::order::{targets, targets_first};
use crate::orphans::{self, Fate};
use crate::ownership::conflict;
use crate::rights::{Cluster, Rights};
use crate::services;
use crate::writes::Writer;

/// Variables that the status of a waiting job names, and missing items of each.
const MAX_NAMED_SECRETS: usize = 5;

/// The encrypted data that a plan depends on.
pub trait SecretStore {
    /// The names of the items of a variable; none if it does not exist.
    fn item_names(&self, namespace: &Namespace, path: &str) -> BTreeSet<String>;

    /// The item `token` of the source's credentials.
    fn token(&self) -> Option<SecretHash>;
}

#[derive(Debug, Default)]
pub struct Plan {
    /// To be proposed in this order, up to the first that fails.
    pub steps: Vec<AdvanceApp>,
    /// The volumes that a job lacks. It is written once they exist.
    pub missing_volumes: Vec<(JobKey, Vec<WantedVolume>)>,
}

struct Planner<'a> {
    state: &'a State,
    app: &'a App,
    data: &'a DataSurvey<'a>,
    cluster: Cluster<'a>,
    secrets: &'a dyn SecretStore,
    /// The state after the steps so far. Each write is tried on it, so that one which would be rejected holds up no other.
    future: State,
    plan: Plan,
}

/// Whether a plan would be empty, as far as that is cheap to tell. A source is never at rest, because it may have to heal.
pub fn is_at_rest(state: &State, app: &App) -> bool {
    let is_done = |managed: &Arc<ManagedJob>| {
        let Some(applied) = managed.current().filter(|_| managed.is_wanted()) else { return false };
        let may_complete = applied.job.is_batch() && !applied.job.is_template() && !applied.job.stop;
        !may_complete || applied.is_completed
    };
    app.is_submitted()
        && app.settled >= app.requested
        && state.managed_jobs(&app.key).all(is_done)
        && app.services.iter().all(|managed| managed.is_wanted && !managed.is_due)
        && !has_lost_all_jobs(state, app)
}

/// A purge, or garbage collection, makes the cluster forget a job. So the revisions that have its text go too.
fn has_lost_all_jobs(state: &State, app: &App) -> bool {
    let is_gone = |managed: &Arc<ManagedJob>| {
        managed.is_wanted() && managed.current().is_some() && state.job(&managed.key()).is_none()
    };
    app.is_submitted() && app.services.is_empty() && state.managed_jobs(&app.key).all(is_gone)
}

/// The losses of data that hold a commit back.
pub(crate) fn unconfirmed_losses(app: &App, data: &DataSurvey<'_>) -> Vec<String> {
    if app.confirmed == app.accepted || app.sync.is_some_and(|sync| sync.is_confirmed) {
        return Vec::new();
    }
    data::sentences(&data.losses(&[]))
}

pub fn plan(state: &State, cluster: Cluster<'_>, app: &App, secrets: &dyn SecretStore, seed: Seed) -> Plan {
    if app.is_paused || app.awaits_fetch() {
        return Plan::default();
    }
    let data = DataSurvey::new(state, app);
    let mut planner =
        Planner { state, app, data: &data, cluster, secrets, future: state.clone(), plan: Plan::default() };
    if has_lost_all_jobs(state, app) {
        state.managed_jobs(&app.key).for_each(|managed| planner.push(AppStep::Release { job: managed.key() }));
        return planner.plan;
    }
    let is_held = !unconfirmed_losses(app, &data).is_empty();
    if !is_held {
        for step in services::steps(state, &mut planner.future, cluster, app) {
            planner.push(step);
        }
    }
    let mut due = Vec::new();
    let mut completed = BTreeSet::new();
    for managed in state.managed_jobs(&app.key) {
        if planner.has_completed(managed) {
            planner.push(AppStep::Complete { job: managed.key() });
            completed.insert(managed.key());
        } else if !managed.is_wanted() {
            continue;
        } else if planner.inherits(managed) {
            planner.push(AppStep::Inherit { job: managed.key() });
        } else if !is_held || managed.current().is_some() {
            due.extend(planner.cause(managed).map(|cause| (managed, cause)));
        }
    }
    let mut due = targets_first(due, |(managed, _)| &managed.rendering.job);
    let mut released = Vec::new();
    for (managed, fate) in orphans::judge(state, app, &data, cluster.now).fates {
        match fate {
            // Those that go at once may hold a port or a name that a new job needs.
            Fate::Prune if app.is_submitted() => due.insert(0, (managed, WriteCause::Prune)),
            Fate::Prune if !is_held => due.push((managed, WriteCause::Prune)),
            Fate::Release if !completed.contains(&managed.key()) => released.push(managed.key()),
            Fate::Prune | Fate::Release | Fate::Remember | Fate::Keep(_) => {}
        }
    }
    let givers = if is_held { BTreeMap::new() } else { data.due_givers() };
    if !due.is_empty() || !givers.is_empty() {
        planner.write_all(due, givers, seed);
    }
    // An inherited job may have to be written, which the next plan finds.
    let inherits = planner.plan.steps.iter().any(|step| matches!(step.step, AppStep::Inherit { .. }));
    if app.settled < app.requested && !inherits {
        planner.push(AppStep::Settle);
    }
    // Last, because a submitted application ends with its last job.
    released.into_iter().for_each(|job| planner.push(AppStep::Release { job }));
    planner.plan
}

fn refused(rejection: Rejection) -> Obstacle {
    Obstacle::Refusal(rejection.message)
}

impl Planner<'_> {
    fn push(&mut self, step: AppStep) {
        self.plan.steps.push(AdvanceApp::new(self.app, step));
    }

    /// Whether its file has come from another source.
    fn inherits(&self, managed: &ManagedJob) -> bool {
        let owned = self.state.ownership(&managed.key());
        !self.app.is_submitted() && owned.is_some_and(|owned| !owned.is_wanted() && owned.app.kind.is_git())
    }

    fn has_completed(&self, managed: &ManagedJob) -> bool {
        let Some(applied) = managed.current().filter(|applied| !applied.is_completed) else { return false };
        let has_ended =
            self.state.job_row(&managed.key()).is_some_and(|row| row.status == JobStatus::Dead && !row.job.stop);
        applied.job.is_batch()
            && has_ended
            && health::of_applied(self.state, managed, applied, self.cluster.now).0 == SourceJobStatus::Healthy
    }

    /// Why a job is to be written, if it is.
    fn cause(&self, managed: &ManagedJob) -> Option<WriteCause> {
        let Some(applied) = managed.current() else { return Some(WriteCause::Commit) };
        // Only the next submission undoes drift, or tries again.
        if self.app.is_submitted() {
            return None;
        }
        let now = self.cluster.now;
        let status = || health::of_applied(self.state, managed, applied, now).0;
        let is_synced = self.app.sync.is_some() && applied.index < self.app.requested;
        // An obstacle stands for a sync or a heal that could not be carried out.
        if managed.obstacle.is_some()
            || is_synced && [SourceJobStatus::Drifted, SourceJobStatus::Failed].contains(&status())
        {
            return Some(WriteCause::Sync);
        }
        // It may have failed with its target, as a service does behind a broken migration.
        let is_mended = |target| {
            let written = self.state.ownership(&target).and_then(|owned| owned.current());
            written.is_some_and(|written| written.index > applied.index)
        };
        if targets(&managed.rendering.job).any(is_mended) && status() == SourceJobStatus::Failed {
            return Some(WriteCause::Commit);
        }
        if self.data.has_found_home(managed) && status() == SourceJobStatus::Healthy {
            return Some(WriteCause::Commit);
        }
        // `drift` first, because it is much cheaper than the status.
        let may_heal = self.app.heals() && managed.may_heal(now);
        let needs_healing =
            may_heal && health::drift(self.state, managed, applied).is_some() && status() == SourceJobStatus::Drifted;
        needs_healing.then_some(WriteCause::Heal)
    }

    fn write_all(
        &mut self,
        due: Vec<(&Arc<ManagedJob>, WriteCause)>,
        givers: BTreeMap<JobKey, BTreeSet<String>>,
        seed: Seed,
    ) {
        let Self { state, cluster, app, .. } = *self;
        // Access control may begin while the former writer ends. The next one was admitted before, and must not stay down.
        let is_under_way = app.grant.is_none() && state.managed_jobs(&app.key).any(|managed| awaits_handover(managed));
        let rights = if is_under_way {
            Ok(Rights::with_acl(cluster, app, Acl::management()))
        } else {
            Rights::new(state, cluster, app)
        };
        let author = if app.is_submitted() { app.author } else { self.secrets.token() };
        let mut writer = Writer { state, cluster, app, author, seed };
        for (managed, cause) in due {
            let rights = rights.as_ref().map_err(|reason| Obstacle::Refusal(reason.clone()));
            let written = rights.and_then(|rights| {
                if cause == WriteCause::Prune || (app.is_submitted() && managed.rendering.job.stop) {
                    return self.stop(rights, &mut writer, managed, cause);
                }
                self.register(rights, &mut writer, managed, cause)
            });
            if let Err(obstacle) = written
                && managed.obstacle.as_ref() != Some(&obstacle)
            {
                self.push(AppStep::Note { job: managed.key(), obstacle });
            }
        }
        // A taker that is no longer ready gets another obstacle above, and the next plan asks again.
        if self.plan.steps.iter().any(|step| matches!(step.step, AppStep::Note { .. } | AppStep::Write { .. })) {
            return;
        }
        let Ok(rights) = rights else { return };
        for (job, groups) in givers {
            self.stop_groups(&rights, &mut writer, job, groups);
        }
    }

    /// Stops the groups of a job that stays, because others take their data. A job that leaves is pruned instead.
    fn stop_groups(&mut self, rights: &Rights<'_>, writer: &mut Writer<'_>, job: JobKey, groups: BTreeSet<String>) {
        let stays = self.state.managed_job(&self.app.key, &job).is_some_and(|managed| managed.is_wanted());
        let Some(stored) = self.state.job(&job).filter(|_| stays) else { return };
        // A new version would run a batch job again. Its next version is written without waiting, or its run ends.
        if stored.is_batch() && !stored.is_template() {
            return;
        }
        if rights.permit(&job.namespace, &[NamespaceCapability::SubmitJob]).is_ok() {
            let (seen, eval_id) = (stored.job_modify_index, writer.eval_id());
            self.push(AppStep::Yield { job, seen, groups: groups.into_iter().collect(), eval_id });
        }
    }

    fn stop(
        &mut self,
        rights: &Rights<'_>,
        writer: &mut Writer<'_>,
        managed: &ManagedJob,
        cause: WriteCause,
    ) -> Result<(), Obstacle> {
        let job = &managed.rendering.job;
        if self.state.job(&job.key()).is_none() {
            self.push(AppStep::Release { job: job.key() });
            return Ok(());
        }
        rights.permit(&job.namespace, &[NamespaceCapability::SubmitJob]).map_err(refused)?;
        rights.permit_regions(self.state, job).map_err(refused)?;
        self.try_write(managed, cause, writer.stop(managed).map_err(Obstacle::Refusal)?)
    }

    fn register(
        &mut self,
        rights: &Rights<'_>,
        writer: &mut Writer<'_>,
        managed: &ManagedJob,
        cause: WriteCause,
    ) -> Result<(), Obstacle> {
        let rendering = self.data.localized(managed);
        let admitted = admit(&self.future, rights, self.data, &rendering).map_err(refused)?;
        if let Some(reason) = conflict(self.state, self.app, managed, admitted.job()) {
            let owner = self.lagging_owner(&managed.key(), managed);
            let may_pass = owner.is_some_and(|owner| !owner.is_paused && owner.fetch_error().is_empty());
            return Err(if may_pass { Obstacle::Wait(reason) } else { Obstacle::Conflict(reason) });
        }
        self.await_targets(managed)?;
        self.await_secrets(managed)?;
        self.await_siblings(managed, &rendering.job)?;
        self.await_volumes(managed, &rendering)?;
        let mut command = admitted.into_command(writer.eval_id());
        self.drop_met_dependencies(&mut command.job);
        self.await_givers(&rendering.job, &command)?;
        if self.has_done(managed, &command.job) {
            return self.try_write(managed, cause, JobWrite::Keep);
        }
        // The registration of an unchanged job would leave a failed deployment or run as it is.
        let is_unchanged = managed.current().is_some_and(|applied| {
            targets(&applied.job).eq(targets(&command.job)) && health::drift(self.state, managed, applied).is_none()
        });
        if is_unchanged && self.try_write(managed, cause, writer.retry(managed)).is_ok() {
            return Ok(());
        }
        // A command has flags for that.
        if !self.app.is_submitted() {
            managed.keep_own_decisions(&mut command.job, self.state.job(&managed.key()).map(Arc::as_ref));
        }
        self.try_write(managed, cause, writer.register(managed, command).map_err(Obstacle::Refusal)?)
    }

    /// Whether `job` is a batch job that has completed just as it is.
    fn has_done(&self, managed: &ManagedJob, job: &Job) -> bool {
        managed.applied.as_ref().filter(|applied| applied.is_completed).is_some_and(|applied| {
            let mut done = Job::clone(&applied.job);
            self.drop_met_dependencies(&mut done);
            // A file from `job inspect` has a modify index, which must not stand for its content.
            let wanted = Job { job_modify_index: StateIndex(0), ..job.clone() };
            managed.is_equivalent(&wanted, &done)
        })
    }

    fn try_write(&mut self, managed: &ManagedJob, cause: WriteCause, write: JobWrite) -> Result<(), Obstacle> {
        let job = managed.key();
        let seen = self.state.job(&job).map(|stored| stored.job_modify_index).unwrap_or_default();
        let step = AdvanceApp::new(self.app, AppStep::Write { job, seen, cause, write });
        if let Reply::Rejected(rejection) =
            what_if::commit(&mut self.future, Command::AdvanceApp(Box::new(step.clone())))
        {
            return Err(Obstacle::Refusal(rejection.message));
        }
        self.plan.steps.push(step);
        Ok(())
    }

    /// The source of `job`, if it has yet to read the commit that has changed `managed`.
    fn lagging_owner(&self, job: &JobKey, managed: &ManagedJob) -> Option<&Arc<App>> {
        let owner = self.state.app(&self.state.ownership(job)?.app)?;
        let is_lagging = managed.current().is_none() && !owner.has_looked_since(managed.changed);
        (is_lagging && owner.is_sibling_of(self.app)).then_some(owner)
    }

    /// A job must not start on the success of a version of its target that is about to be replaced.
    fn await_targets(&self, managed: &ManagedJob) -> Result<(), Obstacle> {
        for target in targets(&managed.rendering.job) {
            let Some(owned) = self.future.ownership(&target) else { continue };
            let id = target.job_id.as_str();
            if owned.is_wanted() && owned.current().is_none() || self.lagging_owner(&target, managed).is_some() {
                let (kind, owner) = (owned.app.kind.noun(), &owned.app.name);
                return Err(Obstacle::Wait(format!(
                    "It depends on the job {id:?}, which the {kind} {owner} has yet to update"
                )));
            }
        }
        Ok(())
    }

    /// Drops the dependencies on batch jobs that have completed, and were removed or replaced since. Only their sources
    /// know of that, and do not run them again, so the scheduler would wait for ever.
    fn drop_met_dependencies(&self, job: &mut Job) {
        let namespace = job.namespace.clone();
        let is_met = |dependency: &Dependency| {
            let target = JobKey::new(&namespace, &dependency.job.as_str().into());
            let written = self.future.ownership(&target).and_then(|owned| owned.current());
            let stored = self.future.job(&target).map(|stored| stored.job_modify_index);
            written.is_some_and(|written| written.is_completed && stored != Some(written.job.job_modify_index))
                && dependency.condition() != Condition::Failed
        };
        let of_groups = job.task_groups.iter_mut().map(|group| &mut group.depends_on);
        for dependencies in of_groups.chain([&mut job.depends_on]) {
            dependencies.retain(|dependency| !is_met(dependency));
        }
    }

    fn await_secrets(&self, managed: &ManagedJob) -> Result<(), Obstacle> {
        let namespace = &managed.rendering.job.namespace;
        let commands = managed.rendering.needed_items.iter().filter_map(|NeededItems { path, keys }| {
            let present = self.secrets.item_names(namespace, path);
            let missing = keys.iter().filter(|key| !present.contains(*key)).map(|key| format!("{key}=VALUE"));
            let arguments: Vec<_> = std::iter::once(path.clone()).chain(missing).take(1 + MAX_NAMED_SECRETS).collect();
            let arguments: Vec<_> = arguments.iter().map(String::as_str).collect();
            (arguments.len() > 1).then(|| orch_explain::command("var put -merge", namespace, &arguments))
        });
        match &commands.take(MAX_NAMED_SECRETS).collect::<Vec<_>>()[..] {
            [] => Ok(()),
            [only] => Err(Obstacle::Wait(format!("It needs a secret: {only}"))),
            several => Err(Obstacle::Wait(format!("It needs secrets: {}", several.join("; ")))),
        }
    }

    /// The same commit may have taken the data's former writer out of a sibling's folder.
    fn await_siblings(&self, managed: &ManagedJob, job: &Job) -> Result<(), Obstacle> {
        if managed.current().is_some() {
            return Ok(());
        }
        for sibling in self.state.apps_in(&self.app.key.namespace).filter(|other| other.is_sibling_of(self.app)) {
            let is_working = !sibling.is_paused && sibling.fetch_error().is_empty();
            let has_commit =
                sibling.has_rendered(self.app.applied_commit()) || sibling.has_looked_since(managed.changed);
            if has_commit || !self.data.may_take_from(&sibling.key, job) {
                continue;
            }
            if is_working || self.data.has_writer_in(&sibling.key, job) {
                let name = &sibling.key.name;
                return Err(Obstacle::Wait(format!(
                    "It may take data of the source {name}, which has yet to read this commit"
                )));
            }
        }
        Ok(())
    }

    fn await_volumes(&mut self, managed: &ManagedJob, rendering: &Rendering) -> Result<(), Obstacle> {
        let job = &rendering.job;
        let mut missing = rendering.volumes.clone();
        missing.retain(|volume| !has_volume(self.state, &job.namespace, &volume.name));
        if missing.is_empty() {
            return Ok(());
        }
        let waits: Vec<_> = missing.iter().map(|volume| volume_obstacle(self.app, &volume.name, None)).collect();
        self.plan.missing_volumes.push((job.key(), missing));
        // The leader may have added why it cannot create one of them.
        let has_cause = |noted: &&Obstacle| waits.iter().any(|wait| noted.reason().starts_with(wait.reason()));
        Err(managed.obstacle.as_ref().filter(has_cause).unwrap_or(&waits[0]).clone())
    }

    fn await_givers(&self, job: &Job, command: &RegisterJob) -> Result<(), Obstacle> {
        let givers = self.data.givers_of(job);
        if givers.iter().any(|giver| giver.is_stored)
            && let Some(cause) = self.why_unable_to_start(&givers, command)
        {
            let reason = format!("{cause}, so the former writer of its data goes on");
            return Err(if self.app.is_submitted() { Obstacle::Refusal(reason) } else { Obstacle::Wait(reason) });
        }
        for giver in givers.iter().filter(|giver| giver.is_stored) {
            let is_orphan = self.state.managed_job(&giver.app, &giver.job).is_some_and(|managed| !managed.is_wanted());
            if is_orphan && self.state.app(&giver.app).is_some_and(|app| !app.prunes()) {
                let (store, id) = (&giver.store, giver.job.job_id.as_str());
                return Err(Obstacle::Conflict(format!(
                    "The job {id:?}, whose file is gone, still writes to {store}. Stop that job, or apply its source with -prune"
                )));
            }
        }
        match givers.first() {
            Some(giver) => {
                Err(Obstacle::Handover(format!("It takes {} once {} has ended", giver.store, giver.described())))
            }
            None => Ok(()),
        }
    }

    fn why_unable_to_start(&self, givers: &[&Giver], command: &RegisterJob) -> Option<String> {
        let key = command.job.key();
        if let Some(target) = targets(&command.job).find(|target| *target != key && self.future.job(target).is_none()) {
            return Some(format!("It depends on the job {:?}, which does not exist", target.job_id.as_str()));
        }
        let group = Giver::unplaceable_taker(&self.future, givers, command)?;
        Some(format!("No node can take its group {group:?}"))
    }
}
