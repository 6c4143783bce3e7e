//! `orch app revert`.

use anyhow::{Context as _, ensure};
use orch_api::apps::{AppKind, AppRevert};

use super::submit::refusal;
use super::{AppHandle, AppName};
use crate::commands::job::{follow, print_warnings};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Verbose;
use crate::{retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct RevertArgs {
    #[command(flatten)]
    app: AppName,
    /// Number of the revision, as `orch app history` lists it
    revision: u64,
    /// Go on although a task starts without its data
    #[arg(long)]
    confirm: bool,
    /// Do not wait for the deployments
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, args: &RevertArgs) -> CommandResult {
    let app = args.app.read(context).await?;
    let current = app.revision.map(|revision| revision.number);
    let (name, number) = (&app.name, args.revision);
    if app.kind == AppKind::Job {
        let reverted = context.client.revert_job(name, number, current).await;
        let response = reverted.with_context(|| format!("cannot revert job {name:?}"))?;
        print_warnings(context.style, &response.warnings);
        return follow(context, &response.eval_id, args.detach, args.verbose).await;
    }
    let revisions = context.client.app_revisions(app.kind, name).await?;
    let is_kept = revisions.iter().any(|revision| revision.number == number);
    ensure!(is_kept, "{name:?} has no revision {number}: `orch app history` lists those that are kept");

    let request = AppRevert { revision: number, expected_revision: current, confirm: args.confirm, dry_run: false };
    let revert = async || context.client.revert_app(app.kind, name, &request).await;
    let change = retry::idempotent_write(revert).await.map_err(refusal)?;
    change.warnings.iter().for_each(|warning| terminal::err(format!("warning: {warning}")));
    let handle = AppHandle { context, kind: app.kind, name };
    let written = handle.running().await?;
    if !change.changed {
        terminal::line(format!("{name:?} is as in revision {number} already"));
        return Ok(SUCCESS);
    }
    terminal::line(format!("{name:?} has the jobs of revision {number} again"));
    let mut worst = SUCCESS;
    for job in written.jobs.iter().filter(|job| job.status != orch_api::gitops::SourceJobStatus::Healthy) {
        worst = worst.max(follow(context, &job.eval_id, args.detach, args.verbose).await?);
    }
    Ok(worst)
}
