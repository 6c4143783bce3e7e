//! `orch pack plan` and `orch pack run`.

use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use orch_api::client::{DeregisterOptions, QueryOptions};
use orch_api::job::{JobPlanRequest, JobPlanResponse, JobRegisterRequest};
use orch_model::diff::DiffType;

use super::deployed::{self, DeployedJob};
use super::input::{LoadedPack, PackArgs};
use crate::commands::imported::pack_jobs::{DEPLOYMENT_KEY, PackOrigin};
use crate::commands::imported::registration_error;
use crate::commands::job::file::ReadJob;
use crate::commands::job::plan::print_verdict;
use crate::commands::job::{diff, follow, print_warnings};
use crate::context::Context;
use crate::exit::{CommandResult, PLAN_FAILED, PLAN_HAS_CHANGES, SUCCESS};
use crate::output::Verbose;
use crate::{retry, terminal};

#[derive(Debug, clap::Args)]
struct ChangeArgs {
    #[command(flatten)]
    pack: PackArgs,
    /// Replace jobs that belong to another deployment, or to no pack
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
}

/// What a run would do. Nothing is written yet.
struct Change {
    loaded: LoadedPack,
    jobs: Vec<PlannedJob>,
    /// The jobs of the deployment that the pack no longer gives.
    dropped: Vec<DeployedJob>,
}

struct PlannedJob {
    context: Context,
    read: ReadJob,
    plan: JobPlanResponse,
}

async fn prepare(context: &Context, args: &ChangeArgs) -> anyhow::Result<Change> {
    let loaded = args.pack.load_with_values()?;
    let rendered = loaded.jobs()?;
    // Otherwise a mistake in a condition would stop everything.
    ensure!(!rendered.is_empty(), "the pack gives no job: each `templates/NAME.nomad.tpl` that is not blank is one");
    let mut dropped = deployed::find(context, &loaded.origin, &rendered).await?;
    dropped.retain(|job| !job.stub.stop);
    let deployed_before = dropped.len();
    let mut jobs = Vec::new();
    for mut read in rendered {
        read.job.consul_namespace = args.consul_namespace.clone().unwrap_or(read.job.consul_namespace);
        read.job.vault_namespace = args.vault_namespace.clone().unwrap_or(read.job.vault_namespace);
        let context = context.for_job(&read.job).await;
        let id = read.job.id.as_str();
        if !args.deploy_override {
            check_owner(&context, id, &loaded.origin).await?;
        }
        let request = JobPlanRequest { job: Some(Arc::new(read.job.clone())), diff: true, policy_override: false };
        let plan = context.client.plan_job(id, &request).await;
        let plan = plan.with_context(|| format!("the cluster refuses the job of {}", read.path.display()))?;
        dropped.retain(|other| other.stub.id != id || other.stub.namespace != context.namespace());
        jobs.push(PlannedJob { context, read, plan });
    }
    // A second instance of a pack that lacks -name would stop the first.
    let adds_job = deployed_before - dropped.len() < jobs.len();
    if let Some(other) = dropped.first().filter(|_| adds_job && !args.pack.names_deployment()) {
        bail!(
            "this run would replace the job {1:?} by another. To run both, add a new -name; to replace it, add -name={0}",
            loaded.origin.deployment,
            other.stub.id
        );
    }
    Ok(Change { loaded, jobs, dropped })
}

async fn check_owner(context: &Context, id: &str, origin: &PackOrigin) -> anyhow::Result<()> {
    let stored = match context.client.job(id, &QueryOptions::default()).await {
        Err(error) if error.is_not_found() => return Ok(()),
        found => found.with_context(|| format!("cannot read the job {id:?}"))?.0,
    };
    match stored.meta.get(DEPLOYMENT_KEY) {
        Some(deployment) if *deployment == origin.deployment => Ok(()),
        Some(other) => bail!("the job {id:?} belongs to the deployment {other:?}: use that -name, or -deploy-override"),
        None => bail!("the job {id:?} exists, and does not come from a pack: -deploy-override replaces it"),
    }
}

/// Returns the exit code.
pub(super) async fn plan(context: &Context, args: &PlanArgs) -> u8 {
    let Change { jobs, dropped, .. } = match prepare(context, &args.change).await {
        Ok(change) => change,
        Err(error) => {
            terminal::err(terminal::describe(&error));
            return args.exit_code_error;
        }
    };
    let mut has_changes = !dropped.is_empty();
    for PlannedJob { plan, .. } in &jobs {
        has_changes |= plan.diff.as_ref().is_some_and(|difference| difference.r#type != DiffType::None);
        if let (true, Some(difference)) = (args.diff, &plan.diff) {
            terminal::out(diff::render(difference, args.change.verbose.on, context.style));
        }
        print_verdict(plan, args.change.verbose, context.style);
    }
    for job in &dropped {
        terminal::line(format!("{} Job: {:?} would be stopped", context.style.red("-"), job.stub.id));
    }
    if has_changes { args.exit_code_makes_changes } else { args.exit_code_no_changes }
}

pub(super) async fn run(context: &Context, args: &RunArgs) -> CommandResult {
    let Change { loaded, jobs, dropped } = prepare(context, &args.change).await?;
    ensure!(args.check_index.is_none() || jobs.len() == 1, "-check-index needs a pack with one job");
    let outputs = loaded.pack.render_outputs(&loaded.host)?;
    let mut evaluations = Vec::new();
    for PlannedJob { context, read, .. } in &jobs {
        let request = JobRegisterRequest {
            job: Some(Arc::new(read.job.clone())),
            submission: Some(read.submission.clone()),
            enforce_index: args.check_index.is_some(),
            job_modify_index: args.check_index.unwrap_or(0),
            preserve_counts: args.preserve_counts,
            preserve_resources: args.preserve_resources,
            ..JobRegisterRequest::default()
        };
        let registered = retry::write(async || context.client.register_job(&request).await).await;
        let response = registered.map_err(|error| registration_error(error, &read.job))?;
        print_warnings(context.style, &response.warnings);
        terminal::line(format!("Job {:?} is registered", read.job.id.as_str()));
        evaluations.push((context, response.eval_id));
    }
    let mut worst = SUCCESS;
    for (context, evaluation) in evaluations {
        worst = worst.max(follow(context, &evaluation, args.detach, args.change.verbose).await?);
    }
    for DeployedJob { context, stub } in &dropped {
        if worst != SUCCESS {
            terminal::line(format!("Job {:?} goes on until a run has succeeded", stub.id));
            continue;
        }
        let stopped = context.client.deregister_job(&stub.id, DeregisterOptions::default()).await;
        stopped.with_context(|| format!("cannot stop the job {:?}", stub.id))?;
        terminal::line(format!("Job {:?} is stopped, because the pack no longer has it", stub.id));
    }
    if worst == SUCCESS && !outputs.trim().is_empty() {
        terminal::line(format!("\n{}", outputs.trim_end()));
    }
    Ok(worst)
}
