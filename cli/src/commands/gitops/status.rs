//! `orch gitops list` and `status`.

use orch_api::client::QueryOptions;
use orch_api::gitops::{AppService, GitSource, SourceJobStatus};

use super::SourceName;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, short_commit};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    format: DataFormat,
}

#[derive(Debug, clap::Args)]
pub(crate) struct StatusArgs {
    #[command(flatten)]
    source: SourceName,
    #[command(flatten)]
    format: DataFormat,
}

pub(super) async fn list(context: &Context, args: &ListArgs) -> CommandResult {
    let (sources, _) = context.client.sources(&QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&sources)?);
    } else if sources.is_empty() {
        terminal::line("No sources here: `orch gitops apply NAME URL` adds one, and -namespace '*' lists all");
    } else {
        let mut table = Table::new(["Name", "Namespace", "Status", "Healthy", "Commit", "Ref", "Path", "URL"]);
        for GitSource { name, namespace, status, applied_commit, settings, jobs, .. } in sources {
            let healthy = jobs.iter().filter(|job| job.status == SourceJobStatus::Healthy).count();
            let counts = format!("{healthy}/{}", jobs.len());
            let path = format!("/{}", settings.path);
            table.row([
                name,
                namespace,
                status.to_string(),
                counts,
                short_commit(&applied_commit),
                settings.reference,
                path,
                settings.url,
            ]);
        }
        terminal::out(table.render(context.style));
    }
    Ok(SUCCESS)
}

pub(super) async fn show(context: &Context, args: &StatusArgs) -> CommandResult {
    let (source, _) = context.client.source(&args.source.name, &QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&source)?);
        return Ok(SUCCESS);
    }
    let settings = &source.settings;
    let options = [(settings.prune, "prune"), (settings.heal, "heal"), (settings.adopt, "adopt")];
    let options: Vec<&str> = options.into_iter().filter_map(|(is_set, name)| is_set.then_some(name)).collect();
    let mut pairs = Pairs::new();
    pairs
        .add("Name", &source.name)
        .add("Namespace", &source.namespace)
        .add("Status", source.status)
        .add("URL", &settings.url)
        .add("Ref", &settings.reference)
        .add("Path", format!("/{}", settings.path))
        .add("Commit", crate::output::or_none(&source.commit))
        .add("Applied Commit", crate::output::or_none(&source.applied_commit))
        .add("Interval", settings.interval)
        .add_some("Options", &options.join(", "))
        .add_some("Credentials", &settings.credentials)
        .add_some("Driver", &settings.driver)
        .add_some("Policies", &settings.policies.join(", "))
        .add_some("Further Namespaces", &settings.namespaces.join(", "));
    terminal::out(pairs.render());

    let section =
        |title: &str, body: &str| terminal::out(format!("\n{}\n{}\n", context.style.bold(title), body.trim_end()));
    if !source.error.is_empty() {
        section("Error", &source.error);
    }
    if !source.jobs.is_empty() {
        let mut table = Table::new(["ID", "File", "Commit", "Status", "Reason"]);
        for job in &source.jobs {
            table.row([
                qualified(&source.namespace, &job.namespace, &job.id),
                job.file.clone(),
                short_commit(&job.commit),
                job.status.to_string(),
                one_line(&job.reason),
            ]);
        }
        section("Jobs", &table.render(context.style));
    }
    if !source.services.is_empty() {
        section("Services", &service_table(&source.namespace, &source.services).render(context.style));
    }
    if !source.warnings.is_empty() {
        section("Warnings When the Commit Was Read", &source.warnings.join("\n"));
    }
    Ok(SUCCESS)
}

pub(crate) fn service_table(home: &str, services: &[AppService]) -> Table {
    let mut table = Table::new(["Name", "File", "Status", "Reason"]);
    for AppService { name, namespace, file, status, reason } in services {
        table.row([qualified(home, namespace, name), file.clone(), status.to_string(), one_line(reason)]);
    }
    table
}

/// The name of a job or service, with its namespace unless that is `home`, its application's.
pub(crate) fn qualified(home: &str, namespace: &str, name: &str) -> String {
    if namespace == home { name.to_owned() } else { format!("{namespace}/{name}") }
}

pub(crate) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}
