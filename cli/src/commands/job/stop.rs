//! `orch job stop`.

use std::io::{BufRead as _, IsTerminal as _};

use anyhow::{Context as _, bail};
use orch_api::client::{DeregisterOptions, QueryOptions};

use crate::commands::local_data;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::Verbose;
use crate::{monitor, resolve, retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobStopArgs {
    /// IDs of the jobs, or unique prefixes of them
    #[arg(required = true)]
    jobs: Vec<String>,
    /// Remove the job completely, so that it cannot be reverted or started again
    #[arg(long)]
    purge: bool,
    /// Stop a multiregion job in all its regions, not only in this one
    #[arg(long)]
    global: bool,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    /// Priority of the evaluation [default: priority of the job]
    #[arg(long, value_name = "n")]
    eval_priority: Option<u16>,
    /// Stop the tasks without their shutdown_delay
    #[arg(long)]
    no_shutdown_delay: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobStopArgs) -> CommandResult {
    let options = DeregisterOptions {
        purge: args.purge,
        no_shutdown_delay: args.no_shutdown_delay,
        eval_priority: args.eval_priority,
    };
    let mut worst = SUCCESS;
    for given in &args.jobs {
        let found = resolve::job(context, given).await?;
        let context = context.in_namespace(&found.namespace);
        if args.jobs.len() == 1 && found.id != *given && !args.yes {
            match confirm(&found.id)? {
                Confirmation::Yes => {}
                Confirmation::No => {
                    terminal::line("Cancelling job stop");
                    return Ok(SUCCESS);
                }
                Confirmation::Unclear => {
                    terminal::line("For confirmation, an exact 'y' is required.");
                    return Ok(FAILURE);
                }
            }
        }
        local_data::of_job(&context, &found.id).await;
        // The token need not be permitted to read the job.
        let is_multiregion = context.client.job_regions(&found.id, &QueryOptions::default()).await.is_ok();
        let stop = async || match args.global {
            true => context.client.deregister_job_globally(&found.id, options).await,
            false => context.client.deregister_job(&found.id, options).await,
        };
        // If the first try purged the job, the second one would not find it.
        let stopped = if args.purge { retry::write(stop).await } else { retry::idempotent_write(stop).await };
        let response = stopped.with_context(|| format!("cannot stop job {:?}", found.id))?;
        if is_multiregion && !args.global {
            terminal::err("The job is stopped in this region only: -global stops it in all");
        }
        super::queue::announce_waiting_children(&context, &found.namespace, &found.id).await;
        if args.detach {
            if !response.eval_id.is_empty() {
                terminal::line(&response.eval_id);
            }
            continue;
        }
        if !response.eval_id.is_empty() {
            worst = worst.max(monitor::evaluation(&context, &response.eval_id, args.verbose).await?);
        }
        if is_multiregion && args.global {
            worst = worst.max(monitor::region_changes(&context, &found.id).await?);
        }
    }
    Ok(worst)
}

enum Confirmation {
    Yes,
    No,
    Unclear,
}

/// Asks before a job is stopped that the user named only by a prefix.
fn confirm(job: &str) -> anyhow::Result<Confirmation> {
    if !std::io::stdin().is_terminal() {
        bail!("the given ID is only a prefix of {job:?}: use the full ID, or -yes");
    }
    terminal::out(format!("Are you sure you want to stop job \"{job}\"? [y/N] "));
    let mut line = String::new();
    std::io::stdin().lock().read_line(&mut line).context("cannot read standard input")?;
    let line = line.trim();
    Ok(match line {
        "y" => Confirmation::Yes,
        "" => Confirmation::No,
        _ if line.to_ascii_lowercase().starts_with('n') => Confirmation::No,
        _ => Confirmation::Unclear,
    })
}
