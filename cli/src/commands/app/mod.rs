//! `orch app …`: sources, Compose projects, packs and plain jobs, in one view.

mod revert;
mod status;
mod submit;

use anyhow::Context as _;
use clap::Subcommand;
use orch_api::apps::{App, AppKind};
use orch_api::client::QueryOptions;

pub(crate) use self::submit::AppHandle;
use crate::context::Context;
use crate::exit::CommandResult;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum AppCommand {
    /// List the applications
    List(status::ListArgs),
    /// Show an application, its jobs and its data
    Status(status::ShowArgs),
    /// List the revisions of an application
    History(status::ShowArgs),
    /// Run the jobs of an earlier revision again, and wait for their deployments
    Revert(revert::RevertArgs),
}

#[derive(Debug, clap::Args)]
struct AppName {
    /// Name of the application
    name: String,
    /// git, compose, pack or job, if several applications have the name
    #[arg(long, value_name = "kind", value_parser = kind)]
    kind: Option<AppKind>,
}

fn kind(text: &str) -> Result<AppKind, &'static str> {
    AppKind::parse(text).ok_or("it takes git, compose, pack or job")
}

impl AppName {
    async fn read(&self, context: &Context) -> anyhow::Result<App> {
        let read = context.client.app(self.kind, &self.name, &QueryOptions::default()).await;
        Ok(read.with_context(|| format!("cannot read the application {:?}", self.name))?.0)
    }
}

pub(crate) async fn run(context: &Context, command: AppCommand) -> CommandResult {
    match command {
        AppCommand::List(args) => status::list(context, &args).await,
        AppCommand::Status(args) => status::show(context, &args).await,
        AppCommand::History(args) => status::history(context, &args).await,
        AppCommand::Revert(args) => revert::run(context, &args).await,
    }
}
