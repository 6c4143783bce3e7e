//! `orch app list`, `status` and `history`.

use orch_api::apps::{App, AppJob, AppRevision};
use orch_api::client::QueryOptions;
use orch_api::gitops::SourceJobStatus;

use super::AppName;
use super::submit::refusal;
use crate::commands::gitops::{one_line, qualified, service_table};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, ago, short_commit, time_nanos};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ShowArgs {
    #[command(flatten)]
    app: AppName,
    #[command(flatten)]
    format: DataFormat,
}

pub(super) async fn list(context: &Context, args: &ListArgs) -> CommandResult {
    let (apps, _) = context.client.apps(&QueryOptions::default()).await.map_err(refusal)?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&apps)?);
        return Ok(SUCCESS);
    }
    if apps.is_empty() {
        terminal::line(
            "No applications here: `orch compose up` or `orch job run` adds one, and -namespace '*' lists all",
        );
        return Ok(SUCCESS);
    }
    let mut table = Table::new(["Name", "Kind", "Namespace", "Status", "Healthy", "Revision", "Changed", "Subject"]);
    for App { name, kind, namespace, status, jobs, revision, .. } in apps {
        let healthy = jobs.iter().filter(|job| job.status == SourceJobStatus::Healthy && !job.stopped).count();
        let [number, changed, subject] = match revision {
            Some(revision) => [revision.number.to_string(), ago(revision.time), revision.subject],
            None => Default::default(),
        };
        let counts = format!("{healthy}/{}", jobs.len());
        table.row([name, kind.to_string(), namespace, status.to_string(), counts, number, changed, subject]);
    }
    terminal::out(table.render(context.style));
    Ok(SUCCESS)
}

pub(super) async fn show(context: &Context, args: &ShowArgs) -> CommandResult {
    let app = args.app.read(context).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&app)?);
        return Ok(SUCCESS);
    }
    let mut pairs = Pairs::new();
    pairs.add("Name", &app.name).add("Kind", app.kind).add("Namespace", &app.namespace).add("Status", app.status);
    if let Some(revision) = &app.revision {
        pairs
            .add("Revision", revision.number)
            .add("Changed", time_nanos(revision.time))
            .add_some("Commit", &revision.commit)
            .add_some("Subject", &revision.subject)
            .add_some("Author", &revision.author);
    }
    terminal::out(pairs.render());

    let section =
        |title: &str, body: &str| terminal::out(format!("\n{}\n{}\n", context.style.bold(title), body.trim_end()));
    if !app.error.is_empty() {
        section("Error", &app.error);
    }
    let mut jobs = Table::new(["ID", "File", "Status", "Reason"]);
    for job in &app.jobs {
        let id = qualified(&app.namespace, &job.namespace, &job.id);
        jobs.row([id, job.file.clone(), job_status(job), one_line(&job.reason)]);
    }
    if !jobs.is_empty() {
        section("Jobs", &jobs.render(context.style));
    }
    if !app.services.is_empty() {
        section("Services", &service_table(&app.namespace, &app.services).render(context.style));
    }
    let mut data = Table::new(["Job", "Task", "Mounted At", "Type", "Source"]);
    for mount in app.data {
        data.row([mount.job, mount.task, mount.destination, mount.r#type, mount.source]);
    }
    if !data.is_empty() {
        section("Data", &data.render(context.style));
    }
    Ok(SUCCESS)
}

fn job_status(job: &AppJob) -> String {
    if job.stopped && job.status == SourceJobStatus::Healthy { "stopped".to_owned() } else { job.status.to_string() }
}

pub(super) async fn history(context: &Context, args: &ShowArgs) -> CommandResult {
    let app = args.app.read(context).await?;
    let revisions = context.client.app_revisions(app.kind, &app.name).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&revisions)?);
        return Ok(SUCCESS);
    }
    if revisions.is_empty() {
        terminal::line("No revision is recorded yet: the next change is the first");
        return Ok(SUCCESS);
    }
    let mut table = Table::new(["Revision", "Time", "Commit", "Author", "Subject"]);
    for AppRevision { number, time, commit, subject, author } in revisions {
        table.row([number.to_string(), time_nanos(time), short_commit(&commit), author, subject]);
    }
    terminal::out(table.render(context.style));
    Ok(SUCCESS)
}
