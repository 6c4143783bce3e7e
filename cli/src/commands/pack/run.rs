//! `orch pack plan` and `orch pack run`.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{bail, ensure};
use orch_api::apps::{App, AppChange, AppKind, AppSubmission, Removal, SubmittedJob, data_question};
use orch_api::gitops::SourceJobStatus;

use super::input::{LoadedPack, PackArgs};
use crate::commands::app::AppHandle;
use crate::commands::job::plan::print_verdict;
use crate::commands::job::{diff, follow, print_warnings};
use crate::context::Context;
use crate::exit::{CommandResult, PLAN_FAILED, PLAN_HAS_CHANGES, SUCCESS};
use crate::output::Verbose;
use crate::terminal;

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    #[command(flatten)]
    pack: PackArgs,
    /// Replace jobs that belong to another deployment, to a source, or to no pack
    #[arg(long)]
    deploy_override: bool,
    /// Store this name as the ConsulNamespace of each job
    #[arg(long, value_name = "name")]
    consul_namespace: Option<String>,
    /// Store this name as the VaultNamespace of each job
    #[arg(long, value_name = "name")]
    vault_namespace: Option<String>,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, clap::Args)]
pub(crate) struct PlanArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Show the differences from the running versions
    #[arg(long, value_name = "bool", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    diff: bool,
    /// Exit code if nothing would change
    #[arg(long, value_name = "code", default_value_t = SUCCESS, env = "NOMAD_PACK_PLAN_EXIT_CODE_NO_CHANGES", hide_env_values = true)]
    exit_code_no_changes: u8,
    /// Exit code if something would change
    #[arg(long, value_name = "code", default_value_t = PLAN_HAS_CHANGES, env = "NOMAD_PACK_PLAN_EXIT_CODE_MAKES_CHANGES", hide_env_values = true)]
    exit_code_makes_changes: u8,
    /// Exit code after an error
    #[arg(long, value_name = "code", default_value_t = PLAN_FAILED, env = "NOMAD_PACK_PLAN_EXIT_CODE_ERROR", hide_env_values = true)]
    exit_code_error: u8,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Fail unless the stored job has this modify index; 0 means that the job must not exist
    #[arg(long, value_name = "index")]
    check_index: Option<u64>,
    /// Do not wait for the deployments
    #[arg(long)]
    detach: bool,
    /// Keep the current count of each group
    #[arg(long)]
    preserve_counts: bool,
    /// Keep the current resources of each task
    #[arg(long)]
    preserve_resources: bool,
    /// Go on although a task starts without its data, such as after its volume was renamed
    #[arg(long)]
    confirm: bool,
}

/// The jobs of a pack in one namespace and region, where they are one application.
struct Part {
    context: Context,
    name: String,
    submission: AppSubmission,
    /// What the submission would do.
    plan: AppChange,
}

impl Part {
    fn app(&self) -> AppHandle<'_> {
        AppHandle { context: &self.context, kind: AppKind::Pack, name: &self.name }
    }
}

/// Has the servers check all parts, each with the options of `base`. Nothing is written yet.
async fn prepare(
    context: &Context,
    args: &ChangeArgs,
    base: AppSubmission,
    check_index: Option<u64>,
) -> anyhow::Result<(LoadedPack, Vec<Part>)> {
    let loaded = args.pack.load_with_values()?;
    let rendered = loaded.jobs()?;
    // Otherwise a mistake in a condition would stop everything.
    ensure!(!rendered.is_empty(), "the pack gives no job: each `templates/NAME.nomad.tpl` that is not blank is one");
    ensure!(check_index.is_none() || rendered.len() == 1, "-check-index needs a pack with one job");
    let base = AppSubmission { subject: "pack run".to_owned(), take_over: args.deploy_override, ..base };
    let mut parts = BTreeMap::new();
    for mut read in rendered {
        read.job.consul_namespace = args.consul_namespace.clone().unwrap_or(read.job.consul_namespace);
        read.job.vault_namespace = args.vault_namespace.clone().unwrap_or(read.job.vault_namespace);
        let mut context = context.for_job(&read.job).await;
        // A job for several regions is its application's in the first of them.
        if let Some(first) = read.job.regions().next() {
            context = context.in_region(first);
        }
        let place = (context.namespace().to_owned(), context.client.config().region.clone());
        let part = parts.entry(place).or_insert_with(|| Part {
            context,
            name: loaded.origin.app_name(),
            submission: base.clone(),
            plan: AppChange::default(),
        });
        part.submission.jobs.push(SubmittedJob {
            job: Some(Arc::new(read.job)),
            file: read.path.display().to_string(),
            submission: Some(read.submission),
            check_index,
            ..SubmittedJob::default()
        });
    }
    let mut parts: Vec<Part> = parts.into_values().collect();
    for part in &mut parts {
        part.plan = part.app().plan(&part.submission).await?;
        part.submission.expected_revision = Some(part.plan.former_revision);
        if !args.pack.names_deployment() {
            refuse_second_instance(part, &loaded.origin.deployment).await?;
        }
    }
    Ok((loaded, parts))
}

/// A second instance of a pack that lacks -name would stop the first.
async fn refuse_second_instance(part: &Part, deployment: &str) -> anyhow::Result<()> {
    if part.plan.dropped.is_empty() {
        return Ok(());
    }
    let mut running = part.app().read().await?.unwrap_or_default().jobs;
    running.retain(|job| !job.stopped);
    let adds_job = part.plan.jobs.iter().any(|job| running.iter().all(|other| other.id != job.id));
    if adds_job && let Some(other) = running.iter().find(|job| part.plan.dropped.contains(&job.id)) {
        bail!(
            "this run would replace the job {:?} by another. To run both, add a new -name; to replace it, add -name={deployment}",
            other.id
        );
    }
    Ok(())
}

fn warnings_text(change: &AppChange) -> String {
    change.warnings.iter().map(|warning| format!("* {warning}")).collect::<Vec<_>>().join("\n")
}

/// Returns the exit code.
pub(super) async fn plan(context: &Context, args: &PlanArgs) -> u8 {
    let parts = match prepare(context, &args.change, AppSubmission::default(), None).await {
        Ok((_, parts)) => parts,
        Err(error) => {
            terminal::err(terminal::describe(&error));
            return args.exit_code_error;
        }
    };
    let mut has_changes = false;
    for Part { plan: change, .. } in &parts {
        for job in &change.jobs {
            has_changes |= job.differs;
            job.notes.iter().for_each(|note| terminal::line(format!("- {note}")));
            let Some(plan) = &job.plan else { continue };
            if let (true, Some(difference)) = (args.diff, &plan.diff) {
                terminal::out(diff::render(difference, args.change.verbose.on, context.style));
            }
            print_verdict(plan, args.change.verbose, context.style);
        }
        print_warnings(context.style, &warnings_text(change));
        for id in &change.dropped {
            has_changes = true;
            terminal::line(format!("{} Job: {id:?} would be stopped", context.style.red("-")));
        }
        if !change.data_losses.is_empty() {
            terminal::line(context.style.yellow(&data_question(&change.data_losses, "add -confirm to `run`")));
        }
    }
    if has_changes { args.exit_code_makes_changes } else { args.exit_code_no_changes }
}

pub(super) async fn run(context: &Context, args: &RunArgs) -> CommandResult {
    let base = AppSubmission {
        removal: if args.detach { Removal::Stop } else { Removal::AfterRollout },
        confirm: args.confirm,
        preserve_counts: args.preserve_counts,
        preserve_resources: args.preserve_resources,
        ..AppSubmission::default()
    };
    let (loaded, parts) = prepare(context, &args.change, base, args.check_index).await?;
    if let Some(part) = parts.iter().find(|part| !part.plan.data_losses.is_empty()) {
        bail!(data_question(&part.plan.data_losses, "add -confirm"));
    }
    let outputs = loaded.pack.render_outputs(&loaded.host)?;
    for part in &parts {
        print_warnings(context.style, &warnings_text(&part.app().submit(&part.submission).await?));
    }
    let mut written = Vec::new();
    for part in &parts {
        let app = part.app().running().await?;
        part.plan.jobs.iter().for_each(|job| terminal::line(format!("Job {:?} is registered", job.id)));
        written.push(app);
    }
    let mut worst = SUCCESS;
    for (part, app) in parts.iter().zip(&written) {
        worst = worst.max(follow_jobs(part, app, args).await?);
    }
    for part in &parts {
        report_dropped(part).await?;
    }
    if worst == SUCCESS && !outputs.trim().is_empty() {
        terminal::line(format!("\n{}", outputs.trim_end()));
    }
    Ok(worst)
}

async fn follow_jobs(part: &Part, app: &App, args: &RunArgs) -> CommandResult {
    let mut worst = SUCCESS;
    for job in app.jobs.iter().filter(|job| !job.dropped) {
        let is_changed = part.plan.jobs.iter().any(|planned| planned.id == job.id && planned.differs);
        // The last evaluation of a job that stays as it is may be long past.
        if is_changed || job.status != SourceJobStatus::Healthy {
            worst = worst.max(follow(&part.context, &job.eval_id, args.detach, args.change.verbose).await?);
        }
    }
    Ok(worst)
}

async fn report_dropped(part: &Part) -> anyhow::Result<()> {
    if part.plan.dropped.is_empty() {
        return Ok(());
    }
    let app = part.app().running().await?;
    for id in &part.plan.dropped {
        match app.jobs.iter().find(|job| job.id == *id && !job.written) {
            Some(job) => terminal::line(format!("Job {id:?} goes on. {}", job.reason)),
            None => terminal::line(format!("Job {id:?} is stopped, because the pack no longer has it")),
        }
    }
    Ok(())
}
