//! `orch gitops …`, and the child process that renders a commit for the servers.

mod diff;
pub(super) mod render;
mod status;
mod sync;

use anyhow::Context as _;
use clap::{Subcommand, ValueEnum as _};
use orch_api::gitops::{SourceSettings, SourceWriteResponse};
use orch_model::Nanos;

pub(super) use self::status::{one_line, qualified, service_table};
use super::imported::Driver;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{retry, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum GitOpsCommand {
    /// Create a source, or replace its settings
    Apply(ApplyArgs),
    /// List the sources
    List(status::ListArgs),
    /// Show a source, its commit, and how each job stands to git
    Status(status::StatusArgs),
    /// Show how the cluster differs from git; exits with 1 if it does, and with 255 on an error
    Diff(diff::DiffArgs),
    /// Fetch now, undo drift, retry failed jobs, and wait; exits with 0 if the source ends synced
    Sync(sync::SyncArgs),
    /// Stop all fetches and writes of a source
    Pause(SourceName),
    /// End the pause of a source
    Resume(SourceName),
    /// Delete a source, and leave its jobs running
    Delete(SourceName),
}

#[derive(Debug, clap::Args)]
pub(crate) struct SourceName {
    /// Name of the source
    name: String,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ApplyArgs {
    #[command(flatten)]
    source: SourceName,
    /// The repository: https://…, ssh://…, USER@HOST:PATH, http://… or git://…
    url: String,
    /// Branch, tag or commit [default: the repository's default branch]
    #[arg(long = "ref", value_name = "ref", value_parser = not_empty)]
    reference: Option<String>,
    /// Folder in the repository [default: all of it]
    #[arg(long, value_name = "folder", value_parser = not_empty)]
    path: Option<String>,
    /// Time between two looks at the repository, from 1s to 24h
    #[arg(long, value_name = "duration", default_value = "1m", value_parser = positive_duration)]
    interval: Nanos,
    /// Stop a job when its file is gone
    #[arg(long)]
    prune: bool,
    /// Undo changes by others at once
    #[arg(long)]
    heal: bool,
    /// Replace a job that exists, differs and is no other source's
    #[arg(long)]
    adopt: bool,
    /// Variable with `username` and `password`, or with `ssh_key` and `known_hosts`
    #[arg(long, value_name = "variable")]
    credentials: Option<String>,
    /// Driver for Compose projects and manifests [default: docker]
    #[arg(long, value_name = "name")]
    driver: Option<Driver>,
    /// ACL policy that the source acts with, for a management token; repeatable
    #[arg(long, value_name = "name", value_delimiter = ',')]
    policy: Vec<String>,
    /// Further namespaces that jobs may be in, for a management token
    #[arg(long, value_name = "names", value_delimiter = ',')]
    namespaces: Vec<String>,
}

/// In a script, an empty value is an unset variable, and must not choose the default.
fn not_empty(text: &str) -> Result<String, &'static str> {
    if text.is_empty() { Err("it is empty: leave the flag out for the default") } else { Ok(text.to_owned()) }
}

fn positive_duration(text: &str) -> Result<Nanos, &'static str> {
    text.parse().ok().filter(|duration| *duration > Nanos::ZERO).ok_or("it takes a duration such as 30s or 5m")
}

fn next_command(context: &Context, verb: &str, name: &str) -> String {
    context.command(&format!("gitops {verb}"), &[name])
}

pub(crate) async fn run(context: &Context, command: GitOpsCommand) -> CommandResult {
    let client = &context.client;
    let (response, message) = match command {
        GitOpsCommand::List(args) => return status::list(context, &args).await,
        GitOpsCommand::Status(args) => return status::show(context, &args).await,
        GitOpsCommand::Diff(args) => return diff::run(context, &args).await,
        GitOpsCommand::Sync(args) => return sync::run(context, &args).await,
        GitOpsCommand::Apply(args) => {
            let name = args.source.name.clone();
            let sync = next_command(context, "sync", &name);
            (apply(context, args).await?, format!("Source {name:?} applied. To wait for its jobs: {sync}"))
        }
        GitOpsCommand::Pause(SourceName { name }) => (
            retry::idempotent_write(async || client.pause_source(&name).await).await?,
            format!("Source {name:?} paused"),
        ),
        GitOpsCommand::Resume(SourceName { name }) => (
            retry::idempotent_write(async || client.resume_source(&name).await).await?,
            format!("Source {name:?} resumed"),
        ),
        GitOpsCommand::Delete(SourceName { name }) => (
            retry::write(async || client.delete_source(&name).await).await?,
            format!("Source {name:?} deleted. Its jobs go on running"),
        ),
    };
    response.warnings.iter().for_each(|warning| terminal::err(format!("warning: {warning}")));
    terminal::line(message);
    Ok(SUCCESS)
}

async fn apply(context: &Context, args: ApplyArgs) -> anyhow::Result<SourceWriteResponse> {
    let settings = SourceSettings {
        url: args.url,
        reference: args.reference.unwrap_or_default(),
        path: args.path.unwrap_or_default(),
        interval: args.interval,
        prune: args.prune,
        heal: args.heal,
        adopt: args.adopt,
        credentials: args.credentials.unwrap_or_default(),
        driver: args
            .driver
            .and_then(|driver| driver.to_possible_value())
            .map(|value| value.get_name().to_owned())
            .unwrap_or_default(),
        namespaces: args.namespaces,
        policies: args.policy,
    };
    // Here too, so that a password in the URL is not sent.
    let settings = settings.canonical().map_err(anyhow::Error::msg)?;
    let written = retry::idempotent_write(async || context.client.put_source(&args.source.name, &settings).await).await;
    written.context("cannot apply the source")
}
