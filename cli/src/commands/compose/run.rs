//! `orch compose run`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::os::fd::AsFd as _;

use anyhow::{Context as _, anyhow, bail, ensure};
use orch_api::apps::AppSubmission;
use orch_api::client::LogOptions;
use orch_compose::{ConvertOptions, OneOff, Project, split_command};
use orch_model::Job;
use orch_model::driver::Trait;
use tokio::signal::unix::{SignalKind, signal};

use super::engine::ImageFlags;
use super::input::Input;
use super::prepare::prepare;
use super::progress::{self, Goal};
use super::project::{ProjectFlags, Selection, TranslationFlags};
use super::running::{Deployed, Instance, allocations, has_ended, instances_of};
use super::{lifecycle, submit, up, volumes};
use crate::commands::alloc::follow::{Destination, Tail};
use crate::commands::alloc::logs::TaskLogs;
use crate::commands::alloc::target;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, INTERRUPTED};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(super) struct RunArgs {
    /// Name of the service
    service: String,
    /// Command to run in place of the service's. It gets no input, so a file or a pipe with data is refused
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
    // Only now: a Compose file may have been the input.
    refuse_input(&args.service)?;
    let dependencies = deployed.project.dependencies(&args.service);
    if !args.no_deps && !start_missing(context, flags, &args, &mut deployed, &dependencies).await? {
        return Ok(FAILURE);
    }

    // The images and volumes of the others are not needed.
    deployed.project = flags.load_with(&Selection { skips_dependencies: true, ..Selection::named(service) })?;
    let name = format!("{}{}", job_prefix(&deployed.project), &uuid::Uuid::new_v4().simple().to_string()[..8]);
    let one_off = OneOff {
        job: name.clone(),
        service: args.service.clone(),
        command: args.command,
        environment,
        entrypoint,
        user: args.user,
        working_directory: args.workdir,
    };
    let options = ConvertOptions { one_off: Some(one_off), ..args.translation.options() };
    let prepared = prepare(context, &deployed, &args.translation, &args.images, options).await?;
    let job = prepared.translation.jobs.first().context("the service gives no job")?.job.clone();
    // An application of its own, so that it also runs beside a project that a source owns.
    let mut submission = submit::revision(0, "run", service);
    prepared.fill(context, &name, &mut submission).await?;
    let running = async {
        // A program such as `pg_dump` may have begun to write to the pipe meanwhile.
        refuse_input(&args.service)?;
        for evaluation in submit::carry_out(context, &name, &submission).await? {
            progress::wait_scheduled(context, &evaluation).await?;
        }
        let code = attach(context, &job).await?;
        match Input::peek(io::stdin().as_fd()) {
            Input::Nothing => {}
            Input::Idle => terminal::err("note: the command has run without input, because `run` passes none on"),
            Input::Data => bail!("the command has run without its input, which came late. {}", advice(&args.service)),
        }
        Ok(code)
    };
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    let result = tokio::select! {
        result = running => result,
        _ = tokio::signal::ctrl_c() => Ok(INTERRUPTED),
        _ = terminate.recv() => Ok(INTERRUPTED),
        _ = hang_up.recv() => Ok(INTERRUPTED),
    };
    let app = submit::app(context, &name);
    app.submit(&lifecycle::removal(Vec::from_iter(deployed.project.items_of_run(&job)))).await?;
    app.written().await?;
    result
}

/// A restore such as `run db psql < dump.sql` must not succeed without having read anything.
fn refuse_input(service: &str) -> anyhow::Result<()> {
    let has_data = Input::peek(io::stdin().as_fd()) == Input::Data;
    ensure!(!has_data, "`run` cannot pass its standard input to the command. {}", advice(service));
    Ok(())
}

fn advice(service: &str) -> String {
    format!(
        "Use `orch compose exec -T {service} COMMAND < FILE` while the service is up. \
         If the input is not meant for the command, add `< /dev/null`"
    )
}

pub(super) fn job_prefix(project: &Project) -> String {
    format!("{}-run-", project.name())
}

/// Starts the dependencies unless the project has them. Returns whether they have met their conditions.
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
    let goal = |name: &String| match deployed.project.condition(&args.service, name) {
        "service_healthy" => (name.clone(), Goal::Healthy),
        "service_completed_successfully" => (name.clone(), Goal::Completed),
        _ => (name.clone(), Goal::Started),
    };
    let goals: BTreeMap<String, Goal> = dependencies.iter().map(goal).collect();
    let mut evaluations = Vec::new();
    if !dependencies.iter().all(|dependency| running.contains(dependency)) {
        deployed.narrow(flags, Selection::named(dependencies))?;
        let prepared = prepare(context, deployed, &args.translation, &args.images, args.translation.options()).await?;
        volumes::check_unnamed(deployed, &prepared)?;
        let kept = up::other_groups(deployed);
        let revision = AppSubmission {
            folder: flags.folder(&deployed.project),
            ..submit::revision(deployed.revision, "up", dependencies)
        };
        let submission = up::with_jobs(context, deployed, &prepared, revision, &kept).await?;
        evaluations = submit::change(context, deployed, &submission).await?;
    }
    progress::follow(context, deployed, &evaluations, &|service| goals.get(service).copied()).await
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
    let (has_replacements, ()) = tokio::try_join!(copy_output(&logs), logs.copy("stderr", Destination::Stderr))?;
    let ended = wait_for(&context, job, |instance| has_ended(&instance.alloc)).await?;
    // The log of Docker has only UTF-8. A damaged archive must not pass for a backup.
    let replaces_bytes =
        job.task_groups.iter().flat_map(|group| &group.tasks).any(|task| task.driver_has(Trait::LogsOnlyUtf8));
    if has_replacements && replaces_bytes && !io::stdout().is_terminal() {
        bail!(
            "the output has U+FFFD, with which Docker replaces what is not UTF-8: `orch compose exec -T` passes bytes as they are"
        );
    }
    Ok(ended.exit_code().and_then(|code| u8::try_from(code).ok()).unwrap_or(FAILURE))
}

/// Prints the standard output. Returns whether it has a replacement character.
async fn copy_output(logs: &TaskLogs<'_>) -> anyhow::Result<bool> {
    const REPLACEMENT: &[u8] = "\u{fffd}".as_bytes();
    let task = logs.task.to_owned();
    let options = LogOptions { task, kind: "stdout".to_owned(), origin: "start".to_owned(), offset: 0, follow: true };
    let mut frames = logs.context.client.logs(&logs.alloc.id, &options).await?;
    let mut has_replacements = false;
    // With the end of the frame before, in which the character may begin.
    let mut recent = Vec::new();
    while let Some(frame) = frames.next().await? {
        terminal::raw(&frame.data.0);
        recent.drain(..recent.len().saturating_sub(REPLACEMENT.len()));
        recent.extend_from_slice(&frame.data.0);
        has_replacements |= recent.windows(REPLACEMENT.len()).any(|bytes| bytes == REPLACEMENT);
    }
    Ok(has_replacements)
}

async fn wait_for(context: &Context, job: &Job, is_reached: fn(&Instance) -> bool) -> anyhow::Result<Instance> {
    let mut index = 0;
    loop {
        let (allocs, newest) = allocations(context, job.id.as_str(), index).await?;
        index = newest;
        match instances_of(job, allocs).pop() {
            Some(instance) if is_reached(&instance) => return Ok(instance),
            Some(_) => {}
            None => bail!("{}", context.job_reasons(job.id.as_str()).await?.summary.text),
        }
    }
}
