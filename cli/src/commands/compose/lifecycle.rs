//! `orch compose down`, `stop`, `start` and `restart`.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use orch_api::allocation::{AllocRestartRequest, AllocSignalRequest};
use orch_api::apps::{AppSubmission, Removal, SubmittedVariable};
use orch_compose::{PROJECT_META, Project, mark_recreated};
use orch_model::Job;
use orch_model::job::JobStatus;

use super::home::Home;
use super::progress::{self, Goal};
use super::project::{ProjectFlags, Selection, TranslationFlags};
use super::running::{Deployed, Instance, allocations, has_ended, instances_of, jobs_with_prefix, read_jobs};
use super::{Services, report, rivals, run, submit, volumes};
use crate::commands::{imported, local_data};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};

#[derive(Debug, Clone, Copy, Default, clap::Args)]
pub(super) struct Grace {
    /// Kill the containers after this many seconds, if that is before their stop_grace_period ends
    #[arg(short = 't', long, value_name = "seconds")]
    timeout: Option<u64>,
}

#[derive(Debug, clap::Args)]
pub(super) struct DownArgs {
    /// Also move the project's named volumes into the trash, except external ones
    #[arg(short = 'v', long)]
    volumes: bool,
    /// Also remove the services that the files do not have, and the commands of run that have not ended
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    grace: Grace,
}

#[derive(Debug, clap::Args)]
pub(super) struct StopArgs {
    #[command(flatten)]
    only: Services,
    #[command(flatten)]
    grace: Grace,
}

pub(super) async fn down(context: &Context, args: &DownArgs, flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::find(context, flags, &[]).await?;
    if !args.remove_orphans {
        deployed.refuse_orphans()?;
    }
    let project = &deployed.project;
    for job in &deployed.jobs {
        local_data::of_job(context, job.id.as_str()).await;
    }
    stop_jobs(context, project.name(), &deployed.jobs, "down", args.grace).await?;
    for job in abandoned_runs(context, project, args).await? {
        stop_jobs(context, &job.name, std::slice::from_ref(&job), "down", args.grace).await?;
        remove(context, &job.name, Vec::from_iter(project.items_of_run(&job))).await?;
    }
    remove(context, project.name(), project.own_items()).await?;
    let named = if args.volumes { project.own_volume_names() } else { Vec::new() };
    volumes::delete(context, project, &named).await?;
    Ok(SUCCESS)
}

/// The jobs of `run` whose command was killed before it could remove them.
async fn abandoned_runs(context: &Context, project: &Project, args: &DownArgs) -> anyhow::Result<Vec<Job>> {
    let mut found = jobs_with_prefix(context, run::job_prefix(project)).await?;
    found.retain(|(stub, job)| {
        job.meta.get(PROJECT_META).is_some_and(|owner| owner == project.name())
            && (args.remove_orphans || stub.status == JobStatus::Dead)
    });
    Ok(found.into_iter().map(|(_, job)| job).collect())
}

/// Stops the jobs of the application `name`, and waits until their tasks have ended.
async fn stop_jobs(context: &Context, name: &str, jobs: &[Job], verb: &str, grace: Grace) -> anyhow::Result<()> {
    let stop = jobs.iter().map(|job| job.name.clone()).collect();
    let submission = AppSubmission { subject: format!("compose {verb}"), stop, partial: true, ..Default::default() };
    submit::carry_out(context, name, &submission).await?;
    for job in jobs {
        // Those of a former revision may still be ending.
        let (allocs, _) = allocations(context, job.id.as_str(), 0).await?;
        let mut groups: Vec<&str> = job.task_groups.iter().map(|group| group.name.as_str()).collect();
        for alloc in allocs.iter().filter(|alloc| !has_ended(alloc)) {
            if !groups.contains(&alloc.task_group.as_str()) {
                groups.push(&alloc.task_group);
            }
        }
        wait_ended(context, job, groups, grace).await?;
    }
    Ok(())
}

/// The revision that ends an application, and removes these items of each variable.
pub(super) fn removal(items: Vec<(String, Vec<String>)>) -> AppSubmission {
    let variables = items.into_iter().map(|(path, removed)| SubmittedVariable { path, removed, ..Default::default() });
    AppSubmission {
        subject: "compose down".to_owned(),
        removal: Removal::Purge,
        variables: variables.collect(),
        ..AppSubmission::default()
    }
}

async fn remove(context: &Context, name: &str, items: Vec<(String, Vec<String>)>) -> anyhow::Result<()> {
    submit::carry_out(context, name, &removal(items)).await.map(drop)
}

async fn wait_ended(context: &Context, job: &Job, mut groups: Vec<&str>, grace: Grace) -> anyhow::Result<()> {
    let mut stopping_since = BTreeMap::new();
    let mut index = 0;
    let mut began = None;
    while !groups.is_empty() {
        let (allocs, newest) = allocations(context, job.id.as_str(), index).await?;
        index = newest;
        // Later ones come from an `up` in the meantime, and do not end.
        let began = *began.get_or_insert(newest);
        let active = || allocs.iter().filter(|alloc| alloc.create_index <= began && !has_ended(alloc));
        let is_active = |group: &str| active().any(|alloc| alloc.task_group == group);
        for group in groups.extract_if(.., |group| !is_active(group)) {
            report(context, "Service", group, "Stopped");
        }
        let Some(timeout) = grace.timeout.map(Duration::from_secs) else { continue };
        // A service is asked to stop only after those that depend on it.
        for instance in instances_of(job, active().cloned().collect()).iter().filter(|instance| instance.is_stopping())
        {
            let key = (instance.alloc.id.clone(), instance.service.clone());
            if stopping_since.entry(key).or_insert_with(Instant::now).elapsed() >= timeout {
                let request = AllocSignalRequest { task: instance.service.clone(), signal: "SIGKILL".to_owned() };
                // It may have ended meanwhile. Otherwise the next round tries again.
                drop(context.client.signal_allocation(&instance.alloc.id, &request).await);
            }
        }
    }
    Ok(())
}

pub(super) async fn stop(context: &Context, args: &StopArgs, flags: &ProjectFlags) -> CommandResult {
    let services = &args.only.names;
    let deployed = Deployed::find(context, flags, services).await?;
    for service in services {
        let (job, group) = deployed.project.location(service);
        ensure!(group == service, "service {service:?} stops only with {group:?}, whose network it uses");
        ensure!(job == deployed.project.name(), "service {service:?} is global, so it stops only with the project");
    }
    stop_services(context, &deployed, services, args.grace).await.map(|()| SUCCESS)
}

/// Stops `services`, or the whole project if none is named. A global service has no count, so it stops only with the project.
pub(super) async fn stop_services(
    context: &Context,
    deployed: &Deployed,
    services: &[String],
    grace: Grace,
) -> anyhow::Result<()> {
    if services.is_empty() {
        return stop_jobs(context, deployed.project.name(), &deployed.jobs, "stop", grace).await;
    }
    // An attached `up` has read the job long ago.
    let (revision, jobs) = read_jobs(context, &deployed.project).await?;
    scale_to_zero(context, &deployed.project, revision, &jobs, services, grace).await
}

/// Stops `services`, and updates `deployed`. Fails if the project has changed since that was read.
pub(super) async fn stop_groups(
    context: &Context,
    deployed: &mut Deployed,
    services: &[String],
    grace: Grace,
) -> anyhow::Result<()> {
    scale_to_zero(context, &deployed.project, deployed.revision, &deployed.jobs, services, grace).await?;
    deployed.refresh(context).await
}

async fn scale_to_zero(
    context: &Context,
    project: &Project,
    revision: u64,
    jobs: &[Job],
    services: &[String],
    grace: Grace,
) -> anyhow::Result<()> {
    let Some(job) = jobs.iter().find(|job| job.name == project.name() && !job.stop) else { return Ok(()) };
    let mut scaled = job.clone();
    scaled.task_groups.iter_mut().filter(|group| services.contains(&group.name)).for_each(|group| group.count = 0);
    let submission =
        AppSubmission { jobs: vec![submit::edited(scaled)], ..submit::revision(revision, "stop", services) };
    submit::carry_out(context, project.name(), &submission).await?;
    wait_ended(context, job, services.iter().map(String::as_str).collect(), grace).await
}

pub(super) async fn start(context: &Context, services: &[String], flags: &ProjectFlags) -> CommandResult {
    let mut deployed = Deployed::expect(context, flags, services).await?;
    // Also those that they depend on.
    let wanted = if services.is_empty() {
        deployed.project.services()
    } else {
        flags.load_with(&Selection::named(services))?.services()
    };
    refuse_rivals(context, &deployed, &wanted).await?;
    let mut ended = deployed.ended_services(context).await?;
    ended.retain(|service, has_failed| {
        services.is_empty() || services.contains(service) || *has_failed && wanted.contains(service)
    });
    let mut submission = submit::revision(deployed.revision, "start", services);
    for stored in &deployed.jobs {
        let mut job = Job { stop: false, ..stored.clone() };
        let tasks = job.task_groups.iter_mut().flat_map(|group| &mut group.tasks);
        for task in tasks.filter(|task| ended.contains_key(&task.name)) {
            mark_recreated(task, jiff::Timestamp::now().to_string());
        }
        for group in job.task_groups.iter_mut().filter(|_| stored.name == deployed.project.name()) {
            if wanted.contains(&group.name) && group.count == 0 {
                group.count = deployed.project.replicas(&group.name);
            } else if !wanted.contains(&group.name) && stored.stop {
                group.count = 0;
            }
        }
        if job != *stored {
            // An earlier release has stored the job without modes, and a service that starts may be a second writer.
            let shared = orch_import::volumes_of_several_groups(&deployed.jobs);
            orch_import::state_several_writers(&mut job, &shared);
            submission.jobs.push(submit::edited(job));
        }
    }
    let evaluations = submit::change(context, &mut deployed, &submission).await?;
    let goals = |service: &str| wanted.iter().any(|name| name == service).then_some(Goal::Started);
    let has_started = progress::follow(context, &deployed, &evaluations, &goals).await?;
    Ok(if has_started { SUCCESS } else { FAILURE })
}

async fn refuse_rivals(context: &Context, deployed: &Deployed, services: &[String]) -> anyhow::Result<()> {
    let rivals = rivals::find(deployed.engine().unwrap_or_default(), &deployed.project, services).await;
    // Only then the home node matters, which takes further rights to find.
    if rivals.is_empty() {
        return Ok(());
    }
    let existing = imported::volumes::list(context).await?;
    let home = Home::choose(context, deployed, &TranslationFlags::default(), &existing).await?;
    if home.is_this_machine { rivals::refuse(&rivals) } else { Ok(()) }
}

pub(super) async fn restart(context: &Context, services: &[String], flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::find(context, flags, services).await?;
    let mut instances = deployed.instances(context, services).await?;
    let is_any_ended =
        deployed.ended_services(context).await?.keys().any(|name| services.is_empty() || services.contains(name));
    instances.retain(Instance::is_running);
    // All instances of a service at once would be an outage, so each waits for the one before it.
    for instance in &instances {
        let request = AllocRestartRequest { task_name: instance.service.clone(), all_tasks: false };
        let restarted = context.client.restart_allocation(&instance.alloc.id, &request).await;
        restarted.with_context(|| format!("cannot restart {}", instance.name()))?;
        wait_restarted(context, instance).await?;
        report(context, "Service", &instance.name(), "Restarted");
    }
    let is_stopped = |job: &Job| {
        let mut groups = job.task_groups.iter().filter(|group| services.is_empty() || services.contains(&group.name));
        groups.any(|group| job.stop || group.count == 0)
    };
    if is_any_ended || deployed.jobs.iter().any(is_stopped) {
        start(context, services, flags).await
    } else {
        Ok(SUCCESS)
    }
}

async fn wait_restarted(context: &Context, before: &Instance) -> anyhow::Result<()> {
    let started_at = |instance: &Instance| instance.task().map(|task| task.started_at.0);
    let mut index = 0;
    loop {
        let (allocs, newest) = allocations(context, &before.alloc.job_id, index).await?;
        index = newest;
        let alloc = allocs.into_iter().find(|alloc| alloc.id == before.alloc.id);
        let now = Instance { service: before.service.clone(), alloc: alloc.context("the project was removed")? };
        if started_at(&now) != started_at(before) {
            return Ok(());
        }
        let cause = now.start_error().or(has_ended(&now.alloc).then_some("it was stopped"));
        ensure!(cause.is_none(), "{} has not started again: {}", now.name(), cause.unwrap_or_default());
    }
}
