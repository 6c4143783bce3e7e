//! `orch job periodic …`.

use clap::Subcommand;

use super::follow;
use crate::context::Context;
use crate::exit::CommandResult;
use crate::output::Verbose;
use crate::{resolve, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum JobPeriodicCommand {
    /// Launch a periodic job now, even if it prohibits overlaps and another launch is running
    Force(JobPeriodicForceArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct JobPeriodicForceArgs {
    /// ID of a periodic job, or a unique prefix of it
    job: String,
    /// Do not wait until the new job is placed
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, command: JobPeriodicCommand) -> CommandResult {
    let JobPeriodicCommand::Force(args) = command;
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let response = context.client.force_periodic_job(&found.id).await?;
    if args.detach {
        terminal::line("Force periodic successful");
    }
    let status = follow(&context, &response.eval_id, args.detach, args.verbose).await?;
    if !args.detach {
        let logs = orch_model::command::command("job logs -f", &found.namespace.as_str().into(), &[&found.id]);
        terminal::err(format!("This does not wait for the launch's end. For its output: {logs}"));
    }
    Ok(status)
}
