//! Submits the revisions of a project. The servers own, order and prune its jobs.

use std::sync::Arc;

use orch_api::apps::{AppKind, AppSubmission, Removal, SubmittedJob};
use orch_model::Job;
use orch_model::apps::volume_alias;

use super::report;
use super::running::Deployed;
use crate::commands::app::AppHandle;
use crate::context::Context;
use crate::terminal;

pub(super) const fn app<'a>(context: &'a Context, name: &'a str) -> AppHandle<'a> {
    AppHandle { context, kind: AppKind::Compose, name }
}

/// A revision that changes nothing yet. It is refused if another has come after `expected`.
pub(super) fn revision(expected: u64, verb: &str, services: &[String]) -> AppSubmission {
    AppSubmission {
        expected_revision: Some(expected),
        subject: format!("compose {verb} {}", services.join(" ")),
        partial: true,
        removal: Removal::Purge,
        ..AppSubmission::default()
    }
}

/// A job that the cluster has, with changes.
pub(super) fn edited(job: Job) -> SubmittedJob {
    SubmittedJob { job: Some(Arc::new(job)), ..SubmittedJob::default() }
}

/// Returns the evaluations of the jobs, once the leader has written them.
pub(super) async fn carry_out(
    context: &Context,
    name: &str,
    submission: &AppSubmission,
) -> anyhow::Result<Vec<String>> {
    let app = app(context, name);
    let change = app.submit(submission).await?;
    for warning in &change.warnings {
        terminal::err(context.style.yellow(&format!("warning: {warning}")));
    }
    let written = if submission.jobs.is_empty() { app.written().await? } else { Some(app.running().await?) };
    for name in &change.volumes {
        let mut volumes = submission.jobs.iter().flat_map(|job| &job.volumes).filter_map(|it| it.volume.as_ref());
        let is_registered = volumes.any(|volume| volume.name == *name && !volume.host_path.is_empty());
        // Another namespace may have taken the name meanwhile.
        let alias = volume_alias(name, context.namespace());
        let is_renamed = written.iter().flat_map(|app| &app.data).any(|mount| mount.source == alias);
        report(
            context,
            "Volume",
            if is_renamed { &alias } else { name },
            if is_registered { "Registered" } else { "Created" },
        );
    }
    for id in &change.dropped {
        report(context, "Job", id, "Removed");
    }
    Ok(written.into_iter().flat_map(|app| app.jobs).map(|job| job.eval_id).collect())
}

/// Like [`carry_out`], for the project itself. Updates `deployed`.
pub(super) async fn change(
    context: &Context,
    deployed: &mut Deployed,
    submission: &AppSubmission,
) -> anyhow::Result<Vec<String>> {
    let evaluations = carry_out(context, deployed.project.name(), submission).await?;
    deployed.refresh(context).await?;
    Ok(evaluations)
}
