//! What the cluster has of a project.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use orch_api::allocation::{AllocatedPortMapping, TaskState};
use orch_api::client::QueryOptions;
use orch_api::why::AllocReadiness;
use orch_api::{AllocListStub, Allocation, JobListStub};
use orch_compose::{CheckTiming, PROJECT_META, Project};
use orch_import::Engine;
use orch_model::Job;
use orch_model::allocation::{ClientStatus, DesiredStatus, TaskRunState};
use orch_model::job::NetworkResource;

use super::project::{ProjectFlags, Selection};
use super::submit;
use crate::context::Context;
use crate::retry;

/// A project, with the jobs that `up` has made of it.
pub(super) struct Deployed {
    pub(super) project: Project,
    /// As the cluster has them, or as it is about to write them.
    pub(super) jobs: Vec<Job>,
    /// The number of the project's revision; 0 if it has none.
    pub(super) revision: u64,
}

/// The task of a service in one allocation.
pub(super) struct Instance {
    pub(super) service: String,
    pub(super) alloc: AllocListStub,
}

impl Deployed {
    /// Loads the project with `services` and all that run, so that a command without `-profile` still sees those.
    pub(super) async fn find(context: &Context, flags: &ProjectFlags, services: &[String]) -> anyhow::Result<Self> {
        let mut project = flags.load(services)?;
        let (revision, jobs) = read_jobs(context, &project).await?;
        let tasks = jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks);
        let running: Vec<String> = tasks.map(|task| task.name.clone()).collect();
        let loaded = project.services();
        if running.iter().any(|service| !loaded.contains(service)) {
            project = flags.load_with(&Selection { running, ..Selection::named(services) })?;
        }
        Ok(Self { project, jobs, revision })
    }

    /// Like [`Self::find`], for a command that needs the project to be up.
    pub(super) async fn expect(context: &Context, flags: &ProjectFlags, services: &[String]) -> anyhow::Result<Self> {
        let deployed = Self::find(context, flags, services).await?;
        let name = deployed.project.name();
        ensure!(!deployed.jobs.is_empty(), "the project {name:?} is not up: run `orch compose up`");
        Ok(deployed)
    }

    /// Reduces the project to `selection`, and to the services that run in the same groups: a group is replaced whole.
    pub(super) fn narrow(&mut self, flags: &ProjectFlags, mut selection: Selection) -> anyhow::Result<()> {
        loop {
            self.project = flags.load_with(&selection)?;
            let selected = self.project.services();
            let groups = self.jobs.iter().flat_map(|job| &job.task_groups);
            let tasks = groups.filter(|group| selected.contains(&group.name)).flat_map(|group| &group.tasks);
            let is_missing = |name: &String| !selected.contains(name) && !selection.running.contains(name);
            let guests: Vec<String> = tasks.map(|task| task.name.clone()).filter(is_missing).collect();
            if guests.is_empty() {
                return Ok(());
            }
            selection.running.extend(guests);
        }
    }

    /// The services that should run and whose instances have all ended, each with whether one has failed or quit serving.
    pub(super) async fn ended_services(&self, context: &Context) -> anyhow::Result<BTreeMap<String, bool>> {
        let mut instances = self.instances(context, &self.project.services()).await?;
        let live: Vec<String> = instances
            .iter()
            .filter(|instance| !has_ended(&instance.alloc))
            .map(|instance| instance.service.clone())
            .collect();
        instances.retain(|instance| {
            instance.alloc.desired_status == DesiredStatus::Run && !live.contains(&instance.service)
        });
        let mut ended = BTreeMap::new();
        for instance in instances {
            *ended.entry(instance.service).or_default() |= instance.alloc.client_status == ClientStatus::Failed;
        }
        if ended.values().all(|has_failed| *has_failed) {
            return Ok(ended);
        }
        for job in &self.jobs {
            let groups = match retry::read(async || context.job_reasons(job.id.as_str()).await).await {
                Ok(reasons) => reasons.groups,
                // The leader has yet to write it.
                Err(error) if error.is_not_found() => continue,
                Err(error) => return Err(error.into()),
            };
            for group in groups.into_iter().filter(|group| group.has_quit) {
                ended.entry(group.name).and_modify(|has_failed| *has_failed = true);
            }
        }
        Ok(ended)
    }

    /// The engine that runs the services.
    pub(super) fn engine(&self) -> Option<Engine> {
        let task = self.jobs.iter().flat_map(|job| &job.task_groups).flat_map(|group| &group.tasks).next()?;
        [Engine::Docker, Engine::Podman].into_iter().find(|engine| task.driver == engine.name())
    }

    /// Reads the jobs again, after a change.
    pub(super) async fn refresh(&mut self, context: &Context) -> anyhow::Result<()> {
        (self.revision, self.jobs) = read_jobs(context, &self.project).await?;
        Ok(())
    }

    /// Fails if services run that the files lack. They may belong to another directory that gives the same name.
    pub(super) fn refuse_orphans(&self) -> anyhow::Result<()> {
        let services = self.project.services();
        let groups = self.jobs.iter().filter(|job| !job.stop).flat_map(|job| &job.task_groups);
        let orphans = groups.flat_map(|group| &group.tasks).filter(|task| !services.contains(&task.name));
        let orphans = orphans.map(|task| task.name.as_str()).collect::<Vec<_>>().join(", ");
        let name = self.project.name();
        ensure!(
            orphans.is_empty(),
            "the project {name:?} runs services that these files lack: {orphans}. -remove-orphans removes them"
        );
        Ok(())
    }

    /// The instances of `services`, or of all, by service and number. Those that have ended and have a successor are left out.
    pub(super) async fn instances(&self, context: &Context, services: &[String]) -> anyhow::Result<Vec<Instance>> {
        let mut instances = Vec::new();
        for job in &self.jobs {
            instances.extend(instances_of(job, allocations(context, job.id.as_str(), 0).await?.0));
        }
        instances.retain(|instance| services.is_empty() || services.contains(&instance.service));
        instances.sort_by_key(|instance| (instance.service.clone(), instance.number(), instance.alloc.create_index));
        let newest: BTreeMap<String, u64> =
            instances.iter().map(|instance| (instance.name(), instance.alloc.create_index)).collect();
        instances
            .retain(|instance| !has_ended(&instance.alloc) || newest[&instance.name()] == instance.alloc.create_index);
        Ok(instances)
    }
}

/// The revision of a project, and its jobs. Those may belong to a source, which only a submission minds.
pub(super) async fn read_jobs(context: &Context, project: &Project) -> anyhow::Result<(u64, Vec<Job>)> {
    // The revision first: a change after it is a conflict, whichever jobs this has read.
    let app = submit::app(context, project.name()).read().await?.unwrap_or_default();
    let mut jobs = Vec::new();
    for name in project.job_names() {
        if let Some(job) = app.jobs.iter().find(|job| job.id == name).and_then(|job| job.unwritten.as_deref()) {
            jobs.push(job.clone());
            continue;
        }
        match context.client.job(&name, &QueryOptions::default()).await {
            Ok((job, _)) if job.meta.get(PROJECT_META).is_some_and(|owner| owner == project.name()) => jobs.push(job),
            Ok(_) => {}
            Err(error) if error.is_not_found() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok((app.revision.map_or(0, |revision| revision.number), jobs))
}

/// The jobs of the namespace whose ID begins with `prefix`, without the children of other jobs.
pub(super) async fn jobs_with_prefix(context: &Context, prefix: String) -> anyhow::Result<Vec<(JobListStub, Job)>> {
    const PARALLEL_READS: usize = 16;
    let options = QueryOptions { prefix, ..QueryOptions::default() };
    let (stubs, _) = context.client.jobs(&options).await.context("cannot list the jobs")?;
    let read = async |stub: JobListStub| match context.client.job(&stub.id, &QueryOptions::default()).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => found.map(|(job, _)| Some((stub, job))),
    };
    let reads = stream::iter(stubs.into_iter().filter(|stub| stub.parent_id.is_empty())).map(read);
    let jobs: Vec<_> = reads.buffered(PARALLEL_READS).try_collect().await?;
    Ok(jobs.into_iter().flatten().collect())
}

/// The allocations of a job and their index. Waits a moment for an index above `seen`.
pub(super) async fn allocations(context: &Context, job: &str, seen: u64) -> anyhow::Result<(Vec<AllocListStub>, u64)> {
    let options =
        QueryOptions { index: seen, wait: Some(std::time::Duration::from_millis(500)), ..QueryOptions::default() };
    let (allocs, meta) = retry::read(async || context.client.job_allocations(job, false, &options).await).await?;
    Ok((allocs, meta.index))
}

pub(super) fn instances_of(job: &Job, allocs: Vec<AllocListStub>) -> Vec<Instance> {
    let mut instances = Vec::new();
    for alloc in allocs {
        let tasks =
            job.task_groups.iter().filter(|group| group.name == alloc.task_group).flat_map(|group| &group.tasks);
        instances.extend(tasks.map(|task| Instance { service: task.name.clone(), alloc: alloc.clone() }));
    }
    instances
}

/// Compose counts from 1.
pub(super) fn number_of(alloc: &AllocListStub) -> u32 {
    let index = alloc.name.rsplit_once('[').and_then(|(_, index)| index.trim_end_matches(']').parse::<u32>().ok());
    index.unwrap_or(0) + 1
}

pub(super) fn has_ended(alloc: &AllocListStub) -> bool {
    !matches!(alloc.client_status, ClientStatus::Pending | ClientStatus::Running)
}

/// What the check of a service says, in the terms of Compose.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Health {
    Starting,
    Healthy,
    Unhealthy,
}

impl Instance {
    pub(super) fn number(&self) -> u32 {
        number_of(&self.alloc)
    }

    pub(super) fn name(&self) -> String {
        format!("{}-{}", self.service, self.number())
    }

    pub(super) fn task(&self) -> Option<&TaskState> {
        self.alloc.task_states.get(&self.service)
    }

    pub(super) fn is_running(&self) -> bool {
        !has_ended(&self.alloc) && self.task().is_some_and(|task| task.state == TaskRunState::Running)
    }

    /// Whether it has got its stop signal, and still runs.
    pub(super) fn is_stopping(&self) -> bool {
        let mut events = self.task().into_iter().flat_map(|task| &task.events);
        self.is_running()
            && events
                .rfind(|event| ["Killing", "Started"].contains(&&*event.r#type))
                .is_some_and(|event| event.r#type == "Killing")
    }

    /// The time and code of each exit. As in a shell, the code of a signal is 128 more.
    pub(super) fn exits(&self) -> impl Iterator<Item = (i64, i64)> {
        let exits = self.task().into_iter().flat_map(|task| &task.events).filter(|event| event.r#type == "Terminated");
        exits.map(|exit| {
            (exit.time, if exit.exit_code == 0 && exit.signal > 0 { 128 + exit.signal } else { exit.exit_code })
        })
    }

    pub(super) fn exit_code(&self) -> Option<i64> {
        self.exits().last().map(|(_, code)| code)
    }

    /// Why its container did not start at the last attempt.
    pub(super) fn start_error(&self) -> Option<&str> {
        let is_failure = |kind: &str| ["Driver Failure", "Setup Failure", "Failed Validation"].contains(&kind);
        let last = self.task()?.events.iter().rfind(|event| event.r#type == "Started" || is_failure(&event.r#type))?;
        is_failure(&last.r#type).then_some(last.display_message.as_str())
    }

    /// `None` if it has no check, does not run, or its node does not answer.
    pub(super) async fn health(&self, context: &Context, job: &Job) -> Option<Health> {
        let state = self.task().filter(|_| self.is_running())?;
        let group = job.task_groups.iter().find(|group| group.name == self.alloc.task_group)?;
        let patience = group
            .tasks
            .iter()
            .filter_map(|task| CheckTiming::of_task(group, task))
            .map(CheckTiming::until_unhealthy)
            .max()?;
        // The node counts the failures of a check that has passed before.
        match context.allocation_reasons(&self.alloc.id).await.ok()?.readiness {
            Some(AllocReadiness::Ready) => return Some(Health::Healthy),
            Some(AllocReadiness::Unhealthy) => return Some(Health::Unhealthy),
            Some(AllocReadiness::Unready) | None => {}
        }
        let checks = context.client.allocation_checks(&self.alloc.id).await.ok()?;
        let check = checks.values().max_by_key(|check| check.status != "success")?;
        // Both times are from the node's clock.
        let is_late = check.timestamp > state.started_at.0.0.saturating_add(patience.0) / 1_000_000_000;
        Some(match check.status.as_str() {
            "success" => Health::Healthy,
            "failure" if is_late => Health::Unhealthy,
            _ => Health::Starting,
        })
    }

    /// Its allocation, with the version of the job that it runs.
    pub(super) async fn read(&self, context: &Context) -> anyhow::Result<Allocation> {
        Ok(context.client.allocation(&self.alloc.id, &QueryOptions::default()).await?.0)
    }

    pub(super) fn ports(&self, alloc: &Allocation) -> Vec<PublishedPort> {
        if self.service != self.alloc.task_group || has_ended(&self.alloc) {
            return Vec::new();
        }
        let groups = alloc.job.iter().flat_map(|job| &job.task_groups).filter(|group| group.name == self.service);
        let written: Vec<_> = groups.flat_map(|group| &group.networks).flat_map(NetworkResource::ports).collect();
        let published = |port: &AllocatedPortMapping| {
            let chosen = written.iter().find(|own| own.label == port.label).and_then(|own| own.chosen_address());
            let open_at = chosen.map_or_else(|| port.host_ip.clone(), |address| address.to_string());
            PublishedPort {
                address: format!("{}:{}", port.host_ip, port.value),
                open_at,
                published: port.value,
                target: port.to,
            }
        };
        alloc.allocated_resources.iter().flat_map(|resources| &resources.shared.ports).map(published).collect()
    }
}

pub(super) struct PublishedPort {
    /// One address at which it answers.
    pub(super) address: String,
    /// May be `0.0.0.0`.
    pub(super) open_at: String,
    pub(super) published: u64,
    pub(super) target: u64,
}
