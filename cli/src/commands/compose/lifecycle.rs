//! `orch compose down`, `stop`, `start` and `restart`.

use anyhow::{Context as _, ensure};
use orch_api::allocation::AllocRestartRequest;
use orch_api::client::DeregisterOptions;
use orch_model::Job;

use super::progress::{self, Goal};
use super::project::ProjectFlags;
use super::running::{Deployed, allocations, has_ended, register};
use super::{report, secrets, volumes};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::retry;

#[derive(Debug, clap::Args)]
pub(super) struct DownArgs {
    /// Also move the project's volumes into the trash, except external ones
    #[arg(short = 'v', long)]
    volumes: bool,
    /// Remove the project also if it runs services that the files do not have
    #[arg(long)]
    remove_orphans: bool,
}

pub(super) async fn down(context: &Context, args: &DownArgs, flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::find(context, flags, &[]).await?;
    if !args.remove_orphans {
        deployed.refuse_orphans()?;
    }
    stop_jobs(context, &deployed.jobs).await?;
    for job in &deployed.jobs {
        purge(context, job.id.as_str()).await?;
        report(context, "Job", &job.name, "Removed");
    }
    secrets::delete(context, deployed.project.own_items()).await?;
    if args.volumes {
        volumes::delete(context, &deployed.project).await?;
    }
    Ok(SUCCESS)
}

/// Stops the jobs, and waits until their tasks have ended.
pub(super) async fn stop_jobs(context: &Context, jobs: &[Job]) -> anyhow::Result<()> {
    for job in jobs {
        deregister(context, job.id.as_str(), DeregisterOptions::default()).await?;
    }
    for job in jobs {
        wait_ended(context, job, job.task_groups.iter().map(|group| group.name.as_str()).collect()).await?;
    }
    Ok(())
}

pub(super) async fn purge(context: &Context, job: &str) -> anyhow::Result<()> {
    deregister(context, job, DeregisterOptions { purge: true, ..DeregisterOptions::default() }).await
}

async fn deregister(context: &Context, job: &str, options: DeregisterOptions) -> anyhow::Result<()> {
    let stopped = retry::idempotent_write(async || context.client.deregister_job(job, options).await).await;
    stopped.map(drop).with_context(|| format!("cannot stop the job {job:?}"))
}

async fn wait_ended(context: &Context, job: &Job, mut groups: Vec<&str>) -> anyhow::Result<()> {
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
    }
    Ok(())
}

pub(super) async fn stop(context: &Context, services: &[String], flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::expect(context, flags, services).await?;
    if services.is_empty() {
        return stop_jobs(context, &deployed.jobs).await.map(|()| SUCCESS);
    }
    for service in services {
        let (job, group) = deployed.project.location(service);
        ensure!(group == service, "service {service:?} stops only with {group:?}, whose network it uses");
        ensure!(job == deployed.project.name(), "service {service:?} is global, so it stops only with the project");
    }
    for job in deployed.jobs.iter().filter(|job| !job.stop && job.name == deployed.project.name()) {
        let mut scaled = job.clone();
        scaled.task_groups.iter_mut().filter(|group| services.contains(&group.name)).for_each(|group| group.count = 0);
        register(context, scaled, None).await?;
        wait_ended(context, job, services.iter().map(String::as_str).collect()).await?;
    }
    Ok(SUCCESS)
}

pub(super) async fn start(context: &Context, services: &[String], flags: &ProjectFlags) -> CommandResult {
    let mut deployed = Deployed::expect(context, flags, services).await?;
    // Also those that they depend on.
    let wanted = if services.is_empty() {
        deployed.project.services()
    } else {
        flags.load_with(services, Vec::new())?.services()
    };
    let mut evaluations = Vec::new();
    for stored in &deployed.jobs {
        let mut job = Job { stop: false, ..stored.clone() };
        for group in job.task_groups.iter_mut().filter(|_| stored.name == deployed.project.name()) {
            if wanted.contains(&group.name) && group.count == 0 {
                group.count = deployed.project.replicas(&group.name);
            } else if !wanted.contains(&group.name) && stored.stop {
                group.count = 0;
            }
        }
        if job != *stored {
            evaluations.push(register(context, job, None).await?);
        }
    }
    deployed.refresh(context).await?;
    Ok(if progress::follow(context, &deployed, &evaluations, Goal::Started).await? { SUCCESS } else { FAILURE })
}

pub(super) async fn restart(context: &Context, services: &[String], flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::expect(context, flags, services).await?;
    let mut instances = deployed.instances(context, services).await?;
    instances.retain(|instance| instance.is_running());
    ensure!(
        !instances.is_empty(),
        "nothing runs that could be restarted: `orch compose start` starts stopped services"
    );
    for instance in instances {
        let request = AllocRestartRequest { task_name: instance.service.clone(), all_tasks: false };
        let restarted = context.client.restart_allocation(&instance.alloc.id, &request).await;
        restarted.with_context(|| format!("cannot restart {}", instance.name()))?;
        report(context, "Service", &instance.name(), "Restarted");
    }
    Ok(SUCCESS)
}
