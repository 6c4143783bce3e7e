//! `orch job …`.

pub(crate) mod action;
pub(crate) mod allocs;
mod children;
mod deployments;
pub(super) mod diff;
mod diff_names;
mod dispatch;
mod eval;
pub(crate) mod file;
mod history;
pub(crate) mod init;
pub(crate) mod inspect;
pub(crate) mod log_reader;
mod logs;
mod merged_log;
mod periodic;
pub(crate) mod plan;
mod promote;
mod queue;
mod readiness;
mod restart;
mod retry;
mod revert;
pub(crate) mod run;
mod scale;
mod scaling_events;
pub(crate) mod start;
mod stats;
pub(crate) mod status;
pub(crate) mod stop;
mod tag;
pub(crate) mod validate;
mod why;

use clap::Subcommand;

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::monitor;
use crate::output::{Style, Verbose};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum JobCommand {
    /// Run a new job or update an existing one
    Run(run::JobRunArgs),
    /// Show what running a job would change; exits with 1 if it would create or destroy allocations, with 255 on errors
    Plan(plan::JobPlanArgs),
    /// List jobs, or show the status of one
    #[command(aliases = ["list", "ls"])]
    Status(status::JobStatusArgs),
    /// Explain the state of a job: why tasks fail, what it waits for, and why allocations have no node
    Why(why::JobWhyArgs),
    /// Show or search stdout and stderr of all allocations of a job, merged by time
    Logs(logs::JobLogsArgs),
    /// Draw the past CPU, memory, restarts and requests of a job
    Stats(stats::JobStatsArgs),
    /// Stop jobs
    Stop(stop::JobStopArgs),
    /// Start stopped jobs again
    Start(start::JobStartArgs),
    /// Restart or replace the allocations of a job, a few at a time
    Restart(restart::JobRestartArgs),
    /// Run the failed and skipped groups of a job again
    Retry(retry::JobRetryArgs),
    /// Check a job file without running it
    Validate(validate::JobValidateArgs),
    /// Print the specification of a job
    Inspect(inspect::JobInspectArgs),
    /// List the allocations of a job
    Allocs(allocs::JobAllocsArgs),
    /// List the versions of a job
    History(history::JobHistoryArgs),
    /// Revert a job to an earlier version
    Revert(revert::JobRevertArgs),
    /// Change the number of allocations of a task group
    Scale(scale::JobScaleArgs),
    /// Show recent changes of the number of allocations
    ScalingEvents(scaling_events::JobScalingEventsArgs),
    /// List the deployments of a job
    Deployments(deployments::JobDeploymentsArgs),
    /// Promote the canaries of the latest deployment of a job
    Promote(promote::JobPromoteArgs),
    /// Create a new evaluation for a job
    Eval(eval::JobEvalArgs),
    /// Run a parameterized job
    Dispatch(dispatch::JobDispatchArgs),
    /// Show the jobs that wait for room; hold, resume or cancel the children of a job
    Queue(queue::JobQueueArgs),
    /// Name versions of jobs
    Tag {
        #[command(subcommand)]
        command: tag::JobTagCommand,
    },
    /// Launch periodic jobs
    Periodic {
        #[command(subcommand)]
        command: periodic::JobPeriodicCommand,
    },
    /// Run a command that the job file defines as an action
    Action(action::JobActionArgs),
    /// Write an example job file
    Init(init::JobInitArgs),
}

pub(crate) async fn run(context: &Context, command: JobCommand) -> CommandResult {
    match command {
        JobCommand::Run(args) => run::run(context, args).await,
        JobCommand::Plan(args) => plan::run(context, args).await,
        JobCommand::Status(args) => status::run(context, args).await,
        JobCommand::Why(args) => why::run(context, args).await,
        JobCommand::Logs(args) => Box::pin(logs::run(context, args)).await,
        JobCommand::Stats(args) => stats::run(context, args).await,
        JobCommand::Stop(args) => stop::run(context, args).await,
        JobCommand::Start(args) => start::run(context, args).await,
        JobCommand::Restart(args) => restart::run(context, args).await,
        JobCommand::Retry(args) => retry::run(context, args).await,
        JobCommand::Tag { command } => tag::run(context, command).await,
        JobCommand::Validate(args) => validate::run(context, args).await,
        JobCommand::Inspect(args) => inspect::run(context, args).await,
        JobCommand::Allocs(args) => allocs::run(context, args).await,
        JobCommand::History(args) => history::run(context, args).await,
        JobCommand::Revert(args) => revert::run(context, args).await,
        JobCommand::Scale(args) => scale::run(context, args).await,
        JobCommand::ScalingEvents(args) => scaling_events::run(context, args).await,
        JobCommand::Deployments(args) => deployments::run(context, args).await,
        JobCommand::Promote(args) => promote::run(context, args).await,
        JobCommand::Eval(args) => eval::run(context, args).await,
        JobCommand::Dispatch(args) => dispatch::run(context, args).await,
        JobCommand::Queue(args) => queue::run(context, args).await,
        JobCommand::Periodic { command } => periodic::run(context, command).await,
        JobCommand::Action(args) => action::run(context, args).await,
        JobCommand::Init(args) => init::run(context, &args).await,
    }
}

/// Monitors the evaluation `eval` and its deployment; with `detach`, only prints the ID. Does nothing if `eval` is
/// empty.
pub(super) async fn follow(context: &Context, eval: &str, detach: bool, verbose: Verbose) -> CommandResult {
    if eval.is_empty() {
        return Ok(SUCCESS);
    }
    if detach {
        terminal::line(format!("Evaluation ID: {}", verbose.id_for_scripts(eval)));
        return Ok(SUCCESS);
    }
    monitor::rollout(context, eval, verbose).await
}

pub(super) fn print_warnings(style: Style, warnings: &str) {
    if !warnings.is_empty() {
        terminal::line(style.yellow(&format!("Job Warnings:\n{warnings}\n")));
    }
}
