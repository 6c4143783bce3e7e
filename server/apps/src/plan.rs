//! The steps that bring the jobs of a source to their stored renderings.
//!
//! Nothing here waits: what cannot be written now gets a note, and the next plan looks again.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_acl::NamespaceCapability;
use orch_api::gitops::SourceJobStatus;
use orch_model::acl::SecretHash;
use orch_model::diff::same_spec;
use orch_model::gitops::{GitSource, ManagedJob, NeededItems, Obstacle, WantedVolume};
use orch_model::job::{Condition, Dependency, JobStatus};
use orch_model::seed::Seed;
use orch_model::{Job, JobKey, Namespace, StateIndex};
use orch_scheduler::what_if;
use orch_state::commands::{AdvanceSource, JobWrite, SourceStep, WriteCause};
use orch_state::{Command, Reply, State};

use crate::commit::{admit, has_volume};
use crate::health;
use crate::order::{targets, targets_first};
use crate::orphans::{self, Fate};
use crate::rights::{Cluster, Rights};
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
    pub steps: Vec<AdvanceSource>,
    /// The volumes that a job lacks. It is written once they exist.
    pub missing_volumes: Vec<(JobKey, Vec<WantedVolume>)>,
}

struct Planner<'a> {
    state: &'a State,
    source: &'a GitSource,
    cluster: Cluster<'a>,
    secrets: &'a dyn SecretStore,
    /// The state after the steps so far. Each write is tried on it, so that one which would be rejected holds up no other.
    future: State,
    plan: Plan,
}

pub fn plan(state: &State, cluster: Cluster<'_>, source: &GitSource, secrets: &dyn SecretStore, seed: Seed) -> Plan {
    // The fetch that was asked for may bring other renderings.
    if source.is_paused || source.fetched < source.requested {
        return Plan::default();
    }
    let mut planner = Planner { state, source, cluster, secrets, future: state.clone(), plan: Plan::default() };
    let mut due = Vec::new();
    let mut completed = BTreeSet::new();
    for managed in state.managed_jobs(&source.key) {
        if planner.has_completed(managed) {
            planner.push(SourceStep::Complete { job: managed.key() });
            completed.insert(managed.key());
        } else if !managed.is_wanted() {
            continue;
        } else if state.ownership(&managed.key()).is_some_and(|owned| !owned.is_wanted()) {
            planner.push(SourceStep::Inherit { job: managed.key() });
        } else {
            due.extend(planner.cause(managed).map(|cause| (managed, cause)));
        }
    }
    let mut due = targets_first(due, |(managed, _)| &managed.rendering.job);
    for (managed, fate) in orphans::judge(state, source, cluster.now).fates {
        match fate {
            Fate::Prune => due.push((managed, WriteCause::Prune)),
            Fate::Release if !completed.contains(&managed.key()) => {
                planner.push(SourceStep::Release { job: managed.key() })
            }
            Fate::Release | Fate::Remember | Fate::Keep(_) => {}
        }
    }
    if !due.is_empty() {
        planner.write_all(due, seed);
    }
    // An inherited job may have to be written, which the next plan finds.
    let inherits = planner.plan.steps.iter().any(|step| matches!(step.step, SourceStep::Inherit { .. }));
    if source.settled < source.requested && !inherits {
        planner.push(SourceStep::Settle);
    }
    planner.plan
}

/// The conflict with the job that has the ID of `admitted`, if the source may not replace it.
pub(crate) fn conflict(state: &State, source: &GitSource, admitted: &Job) -> Option<String> {
    let key = admitted.key();
    if let Some(owned) = state.ownership(&key) {
        let is_held = owned.source != source.key && owned.is_wanted();
        return is_held.then(|| format!("The job belongs to the source {}", owned.source));
    }
    let stored = state.job_row(&key).filter(|row| health::is_in_service(row))?;
    let mut written = admitted.clone();
    ManagedJob::keep_scaled_counts(&mut written, &stored.job);
    let mut found = Job::clone(&stored.job);
    [&mut written, &mut found].into_iter().for_each(|job| job.pin_variables(|_, _| Default::default()));
    (!source.settings.adopt && !same_spec(&written, &found)).then(|| {
        "A job of this name exists, differs, and has no source. Read `orch gitops diff` for what would change; to replace it, \
         apply the source with -adopt".to_owned()
    })
}

impl Planner<'_> {
    fn push(&mut self, step: SourceStep) {
        self.plan.steps.push(AdvanceSource::new(self.source, step));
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
        let now = self.cluster.now;
        let status = || health::of_applied(self.state, managed, applied, now).0;
        let is_synced = self.source.sync.is_some() && applied.index < self.source.requested;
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
        // `drift` first, because it is much cheaper than the status.
        let may_heal = self.source.settings.heal && managed.may_heal(now);
        let needs_healing =
            may_heal && health::drift(self.state, managed, applied).is_some() && status() == SourceJobStatus::Drifted;
        needs_healing.then_some(WriteCause::Heal)
    }

    fn write_all(&mut self, due: Vec<(&Arc<ManagedJob>, WriteCause)>, seed: Seed) {
        let Self { state, cluster, source, .. } = *self;
        let rights = Rights::new(state, cluster, source);
        let mut writer = Writer { state, cluster, source, author: self.secrets.token(), seed };
        for (managed, cause) in due {
            let rights = rights.as_ref().map_err(|reason| Obstacle::Refusal(reason.clone()));
            let written = rights.and_then(|rights| match cause {
                WriteCause::Prune => self.prune(rights, &mut writer, managed),
                WriteCause::Commit | WriteCause::Sync | WriteCause::Heal => {
                    self.register(rights, &mut writer, managed, cause)
                }
            });
            if let Err(obstacle) = written
                && managed.obstacle.as_ref() != Some(&obstacle)
            {
                self.push(SourceStep::Note { job: managed.key(), obstacle });
            }
        }
    }

    fn prune(&mut self, rights: &Rights<'_>, writer: &mut Writer<'_>, managed: &ManagedJob) -> Result<(), Obstacle> {
        let job = &managed.rendering.job;
        rights.permit(&job.namespace, &[NamespaceCapability::SubmitJob]).map_err(Obstacle::Refusal)?;
        rights.permit_regions(self.state, job).map_err(Obstacle::Refusal)?;
        self.try_write(managed, WriteCause::Prune, writer.stop(managed).map_err(Obstacle::Refusal)?)
    }

    fn register(
        &mut self,
        rights: &Rights<'_>,
        writer: &mut Writer<'_>,
        managed: &ManagedJob,
        cause: WriteCause,
    ) -> Result<(), Obstacle> {
        let admitted = admit(&self.future, rights, &managed.rendering).map_err(Obstacle::Refusal)?;
        if let Some(reason) = conflict(self.state, self.source, admitted.job()) {
            let owner =
                self.lagging_owner(&managed.key(), managed).filter(|owner| !owner.is_paused && owner.error.is_empty());
            return Err(if owner.is_some() { Obstacle::Wait(reason) } else { Obstacle::Conflict(reason) });
        }
        self.await_targets(managed)?;
        self.await_secrets(managed)?;
        self.await_volumes(managed)?;
        let mut command = admitted.into_command(writer.eval_id());
        self.drop_met_dependencies(&mut command.job);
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
        managed.keep_own_decisions(&mut command.job, self.state.job(&managed.key()).map(Arc::as_ref));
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
        let step = AdvanceSource::new(self.source, SourceStep::Write { job, seen, cause, write });
        if let Reply::Rejected(rejection) =
            what_if::commit(&mut self.future, Command::AdvanceSource(Box::new(step.clone())))
        {
            return Err(Obstacle::Refusal(rejection.message));
        }
        self.plan.steps.push(step);
        Ok(())
    }

    /// The source of `job`, if it has yet to read the commit that has changed `managed`.
    fn lagging_owner(&self, job: &JobKey, managed: &ManagedJob) -> Option<&Arc<GitSource>> {
        let owner = self.state.source(&self.state.ownership(job)?.source)?;
        let is_lagging = managed.current().is_none() && !owner.has_looked_since(managed.changed);
        (is_lagging && owner.is_sibling_of(self.source)).then_some(owner)
    }

    /// A job must not start on the success of a version of its target that is about to be replaced.
    fn await_targets(&self, managed: &ManagedJob) -> Result<(), Obstacle> {
        for target in targets(&managed.rendering.job) {
            let Some(owned) = self.future.ownership(&target) else { continue };
            let id = target.job_id.as_str();
            if owned.is_wanted() && owned.current().is_none() || self.lagging_owner(&target, managed).is_some() {
                let owner = &owned.source.name;
                return Err(Obstacle::Wait(format!(
                    "It depends on the job {id:?}, which the source {owner} has yet to update"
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

    fn await_volumes(&mut self, managed: &ManagedJob) -> Result<(), Obstacle> {
        let job = &managed.rendering.job;
        let missing: Vec<_> = managed
            .rendering
            .volumes
            .iter()
            .filter(|volume| !has_volume(self.state, job, &volume.name))
            .cloned()
            .collect();
        let Some(first) = missing.first() else { return Ok(()) };
        let obstacle = Obstacle::for_volume(&first.name, "");
        self.plan.missing_volumes.push((job.key(), missing));
        // The leader may have added why it cannot create the volume.
        Err(managed.obstacle.clone().filter(|noted| noted.details(&obstacle)).unwrap_or(obstacle))
    }
}
