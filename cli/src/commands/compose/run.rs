//! `orch compose run`.

use anyhow::{Context as _, anyhow, bail};
use orch_compose::{ConvertOptions, OneOff, Project, split_command};
use orch_model::Job;

use super::engine::ImageFlags;
use super::prepare::prepare;
use super::progress::{self, Goal};
use super::project::{ProjectFlags, Selection, TranslationFlags};
use super::running::{Deployed, Instance, allocations, has_ended, instances_of, register};
use super::up::Others;
use super::{lifecycle, up};
use crate::commands::alloc::follow::{Destination, Tail};
use crate::commands::alloc::logs::TaskLogs;
use crate::commands::alloc::target;
use crate::commands::imported::secrets;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, INTERRUPTED};

#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Name of the service
    service: String,
    /// Command to run in place of the service's, which gets no input
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
    /// Set an environment variable, without a value to that of the shell; repeatable
    #[arg(short = 'e', long = "env", value_name = "key=value")]
    environment: Vec<String>,
    /// Program to run in place of the service's entry point
    #[arg(long, value_name = "program")]
    entrypoint: Option<String>,
    /// User to run as
    #[arg(short = 'u', long, value_name = "name")]
    user: Option<String>,
    /// Directory to run in
    #[arg(short = 'w', long, value_name = "path")]
    workdir: Option<String>,
    /// Do not start the services that it depends on
    #[arg(long)]
    no_deps: bool,
    #[command(flatten)]
    images: ImageFlags,
    #[command(flatten)]
    translation: TranslationFlags,
}

pub(super) async fn run(context: &Context, args: RunArgs, flags: &ProjectFlags) -> CommandResult {
    let with_value = |written: &String| match written.split_once('=') {
        Some((name, value)) => Some((name.to_owned(), value.to_owned())),
        None => Some((
            written.clone(),
            std::env::vars_os().find(|(name, _)| name == written.as_str())?.1.into_string().ok()?,
        )),
    };
    let environment = args.environment.iter().filter_map(with_value).collect();
    let entrypoint = args.entrypoint.as_deref().map(split_command).transpose();
    let entrypoint = entrypoint.map_err(|cause| anyhow!("-entrypoint: {cause}"))?;
    let service = std::slice::from_ref(&args.service);
    let mut deployed = Deployed::find(context, flags, service).await?;
    let dependencies = deployed.project.dependencies(&args.service);
    if !args.no_deps && !start_missing(context, flags, &args, &mut deployed, &dependencies).await? {
        return Ok(FAILURE);
    }

    // The images and volumes of the others are not needed.
    deployed.project = flags.load_with(&Selection { skips_dependencies: true, ..Selection::named(service) })?;
    let name = format!("{}{}", job_prefix(&deployed.project), &uuid::Uuid::new_v4().simple().to_string()[..8]);
    let one_off = OneOff {
        job: name.clone(),
        service: args.service,
        command: args.command,
        environment,
        entrypoint,
        user: args.user,
        working_directory: args.workdir,
    };
    let options = ConvertOptions { one_off: Some(one_off), ..args.translation.options() };
    let translation = prepare(context, &deployed, &args.translation, &args.images, options).await?;
    let read = translation.jobs.into_iter().next().context("the service gives no job")?;
    let job = read.job.clone();
    let running = async {
        let evaluation = register(context, read.job, Some(read.submission)).await?;
        progress::wait_scheduled(context, &evaluation).await?;
        attach(context, &job).await
    };
    let result = tokio::select! {
        result = running => result,
        _ = tokio::signal::ctrl_c() => Ok(INTERRUPTED),
    };
    lifecycle::purge(context, &name).await?;
    secrets::delete(context, Vec::from_iter(deployed.project.items_of_run(&job))).await?;
    result
}

pub(super) fn job_prefix(project: &Project) -> String {
    format!("{}-run-", project.name())
}

/// Starts the dependencies unless the project has them. Returns whether they are healthy.
async fn start_missing(
    context: &Context,
    flags: &ProjectFlags,
    args: &RunArgs,
    deployed: &mut Deployed,
    dependencies: &[String],
) -> anyhow::Result<bool> {
    let groups =
        deployed.jobs.iter().filter(|job| !job.stop).flat_map(|job| &job.task_groups).filter(|group| group.count > 0);
    let running: Vec<String> = groups.flat_map(|group| &group.tasks).map(|task| task.name.clone()).collect();
    if dependencies.iter().all(|dependency| running.contains(dependency)) {
        return Ok(true);
    }
    deployed.narrow(flags, Selection::named(dependencies))?;
    let translation = prepare(context, deployed, &args.translation, &args.images, args.translation.options()).await?;
    let evaluations = up::submit(context, deployed, translation, Others::Kept).await?;
    progress::follow(context, deployed, &evaluations, Goal::Healthy).await
}

/// Copies the output of the job's task, and returns its exit code.
async fn attach(context: &Context, job: &Job) -> CommandResult {
    let started = wait_for(context, job, |instance| instance.is_running() || has_ended(&instance.alloc)).await?;
    if let Some(cause) = started.start_error() {
        bail!("the container has not started: {cause}");
    }
    let (context, alloc) = target::allocation(context, &started.alloc.id, false, None).await?;
    let tail = Tail::of(false, None, None)?;
    let logs = TaskLogs { context: &context, alloc: &alloc, task: &started.service, tail, follow: true };
    tokio::try_join!(logs.copy("stdout", Destination::Stdout), logs.copy("stderr", Destination::Stderr))?;
    let ended = wait_for(&context, job, |instance| has_ended(&instance.alloc)).await?;
    Ok(ended.exit_code().and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILURE))
}

async fn wait_for(context: &Context, job: &Job, is_reached: fn(&Instance) -> bool) -> anyhow::Result<Instance> {
    let mut index = 0;
    loop {
        let (allocs, newest) = allocations(context, job.id.as_str(), index).await?;
        index = newest;
        match instances_of(job, allocs).pop() {
            Some(instance) if is_reached(&instance) => return Ok(instance),
            Some(_) => {}
            None => bail!("{}", context.client.job_reasons(job.id.as_str()).await?.summary.text),
        }
    }
}
