//! `orch compose up`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use orch_compose::{ConvertOptions, ImageFacts};
use orch_model::Job;
use orch_model::job::TaskGroup;

use super::engine::LocalEngine;
use super::home::Home;
use super::progress::{self, Goal};
use super::project::{ProjectFlags, Translation, TranslationFlags};
use super::running::{Deployed, register};
use super::{Services, lifecycle, logs, report, secrets, volumes};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, INTERRUPTED, SUCCESS};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(super) struct UpArgs {
    #[command(flatten)]
    only: Services,
    /// Return once the services have started, and leave them running
    #[arg(short = 'd', long)]
    detach: bool,
    /// Like -d, and also wait until the services are healthy
    #[arg(long)]
    wait: bool,
    /// Fail if the services need more seconds to start
    #[arg(long, value_name = "seconds")]
    wait_timeout: Option<u64>,
    /// Build images also if they exist
    #[arg(long)]
    build: bool,
    /// Remove the services that the files no longer have
    #[arg(long)]
    remove_orphans: bool,
    #[command(flatten)]
    translation: TranslationFlags,
}

pub(super) async fn run(context: &Context, args: &UpArgs, flags: &ProjectFlags) -> CommandResult {
    let mut deployed = Deployed::find(context, flags, &args.only.names).await?;
    ensure!(!deployed.project.services().is_empty(), "the project has no service to start: is a -profile missing?");
    let others = if args.only.names.is_empty() { Others::Removed } else { Others::Kept };
    if others == Others::Kept {
        deployed.project = flags.load_with(&args.only.names, Vec::new())?;
    } else if !args.remove_orphans {
        deployed.refuse_orphans()?;
    }
    let rebuilds = match (args.build, &args.only.names[..]) {
        (false, _) => Vec::new(),
        (true, []) => deployed.project.services(),
        (true, named) => named.to_vec(),
    };
    let translation = prepare(context, &deployed, &args.translation, &rebuilds, None).await?;
    let since = jiff::Timestamp::now();
    let evaluations = submit(context, &mut deployed, translation, others).await?;

    let goal = if args.wait { Goal::Healthy } else { Goal::Started };
    let start = async {
        let limit = args.wait_timeout.filter(|seconds| *seconds > 0).map_or(Duration::MAX, Duration::from_secs);
        let followed = tokio::time::timeout(limit, progress::follow(context, &deployed, &evaluations, goal)).await;
        let has_started = followed.context("the services have not started within -wait-timeout")??;
        if has_started {
            print_addresses(context, &deployed).await?;
        }
        anyhow::Ok(has_started)
    };
    if args.detach || args.wait {
        return Ok(if start.await? { SUCCESS } else { FAILURE });
    }
    let attach = async {
        if !start.await? {
            return Ok(FAILURE);
        }
        logs::follow_to_end(context, &deployed, &args.only.names, since).await.map(|()| SUCCESS)
    };
    tokio::select! {
        result = attach => result,
        _ = tokio::signal::ctrl_c() => {
            terminal::err("Stopping the services. Press Ctrl-C again to leave that to the cluster");
            tokio::select! {
                stopped = lifecycle::stop_jobs(context, &deployed.jobs) => stopped.map(|()| INTERRUPTED),
                _ = tokio::signal::ctrl_c() => Ok(INTERRUPTED),
            }
        }
    }
}

/// Translates the project, and provides its images, volumes and secrets. Nothing is written before all of them are checked.
pub(super) async fn prepare(
    context: &Context,
    deployed: &Deployed,
    flags: &TranslationFlags,
    rebuilds: &[String],
    one_off: Option<orch_compose::OneOff>,
) -> anyhow::Result<Translation> {
    let project = &deployed.project;
    let existing = volumes::list(context).await?;
    let home = Home::choose(context, deployed, flags, &existing).await?;
    let mut options = ConvertOptions {
        engine: home.engine,
        home_node: Some(home.node.name.clone()),
        is_home_remote: !home.is_this_machine,
        one_off,
        ..flags.options()
    };
    options.images = stored_images(deployed);
    let engine = LocalEngine::of(&home).await;
    if let Some(engine) = engine {
        // A refusal should not come after a long build.
        let unbuilt = project.services().into_iter().filter(|service| !project.names_image(service)).collect();
        Translation::new(project, &ConvertOptions { local_images: unbuilt, ..options.clone() })?;
        engine.provide_images(context, project, rebuilds, &mut options).await?;
    } else if let Some(service) = project.services().iter().find(|service| !project.names_image(service)) {
        let node = &home.node.name;
        anyhow::bail!(
            "service {service:?} cannot be built for node {node:?} from here: push its image, and name it in `image`"
        );
    }
    let translation = Translation::new(project, &options)?;
    translation.print_warnings();
    if home.has_other_nodes && !options.local_images.is_empty() {
        terminal::err(format!(
            "note: only node {:?} has the images of {}. To let other nodes run them, push them to a registry under their `image`",
            home.node.name,
            options.local_images.join(", ")
        ));
    }

    for read in &translation.jobs {
        let verdict = context.client.validate_job(Arc::new(read.job.clone())).await.context("cannot check the job")?;
        ensure!(
            verdict.error.is_empty(),
            "the cluster refuses the job {:?}: {}",
            read.job.name,
            verdict.error.trim_end()
        );
    }
    let missing = volumes::find_missing(context, &translation.conversion.volumes, &existing, &home, engine).await?;
    let changed = secrets::find_changed(context, &translation.conversion.secrets).await?;
    volumes::provide(context, missing).await?;
    secrets::write(context, &changed).await?;
    Ok(translation)
}

/// What the last `up` has seen of the images. Without it, an `up` that cannot ask the engine would replace all services.
fn stored_images(deployed: &Deployed) -> BTreeMap<String, ImageFacts> {
    let mut images = BTreeMap::new();
    for group in deployed.jobs.iter().flat_map(|job| &job.task_groups) {
        for task in &group.tasks {
            let image = deployed.project.image(&task.name);
            let stored = task.config.get("image").and_then(|stored| stored.as_str()).unwrap_or_default();
            // With a digest, the stored name does not tell whether the file has another tag now.
            if stored.contains('@') || !stored.ends_with(&image) {
                continue;
            }
            let mut checks = group.services.iter().flat_map(|service| &service.checks);
            let has_check =
                checks.any(|check| check.command.is_empty() && ["", &task.name].contains(&&*check.task_name));
            let facts =
                |id: &String| (task.name.clone(), ImageFacts { id: id.clone(), has_check, ..ImageFacts::default() });
            images.extend(task.meta.get("image").map(facts));
        }
    }
    images
}

/// What becomes of the stored services that a translation lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Others {
    Removed,
    Kept,
}

/// Registers the jobs, and returns the evaluations. Updates `deployed`.
pub(super) async fn submit(
    context: &Context,
    deployed: &mut Deployed,
    translation: Translation,
    others: Others,
) -> anyhow::Result<Vec<String>> {
    let names: Vec<String> = translation.jobs.iter().map(|read| read.job.name.clone()).collect();
    let mut evaluations = Vec::new();
    for read in translation.jobs {
        let stored = deployed.jobs.iter().find(|stored| stored.name == read.job.name && others == Others::Kept);
        evaluations.push(match stored {
            Some(stored) => register(context, with_other_groups(read.job, stored), None).await?,
            None => register(context, read.job, Some(read.submission)).await?,
        });
    }
    for job in deployed.jobs.iter().filter(|job| !names.contains(&job.name) && others == Others::Removed) {
        lifecycle::purge(context, job.id.as_str()).await?;
        report(context, "Job", &job.name, "Removed");
    }
    deployed.refresh(context).await?;
    Ok(evaluations)
}

/// `job` with the groups that only `stored` has, running or stopped as they are.
fn with_other_groups(mut job: Job, stored: &Job) -> Job {
    let mut changed = std::mem::take(&mut job.task_groups);
    for group in &stored.task_groups {
        match changed.iter().position(|own| own.name == group.name) {
            Some(position) => job.task_groups.push(changed.remove(position)),
            // A group of a system job has no count with which it could stay stopped.
            None if stored.stop && stored.r#type == "system" => {}
            None => {
                job.task_groups.push(TaskGroup { count: if stored.stop { 0 } else { group.count }, ..group.clone() })
            }
        }
    }
    job.task_groups.extend(changed);
    job
}

async fn print_addresses(context: &Context, deployed: &Deployed) -> anyhow::Result<()> {
    let groups = deployed.jobs.iter().flat_map(|job| &job.task_groups);
    let publishing = groups.filter(|group| group.networks.iter().any(|network| network.ports().next().is_some()));
    let services: Vec<String> = publishing.map(|group| group.name.clone()).collect();
    if services.is_empty() {
        return Ok(());
    }
    for instance in deployed.instances(context, &services).await?.iter().filter(|instance| instance.is_running()) {
        for port in instance.ports(context).await? {
            terminal::err(format!("   {} answers at {}", instance.name(), context.style.bold(&port.address)));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn job(groups: &[(&str, i64)]) -> Job {
        let group =
            |(name, count): &(&str, i64)| TaskGroup { name: (*name).into(), count: *count, ..Default::default() };
        Job { task_groups: groups.iter().map(group).collect(), ..Job::default() }
    }

    #[test]
    fn up_for_one_service_leaves_the_others_as_they_are() {
        let stored = job(&[("a", 1), ("b", 2), ("c", 0)]);
        let named = || job(&[("new", 1), ("a", 3)]);
        assert_eq!(with_other_groups(named(), &stored), job(&[("a", 3), ("b", 2), ("c", 0), ("new", 1)]));
        let stopped = Job { stop: true, ..stored };
        assert_eq!(with_other_groups(named(), &stopped), job(&[("a", 3), ("b", 0), ("c", 0), ("new", 1)]));
    }
}
