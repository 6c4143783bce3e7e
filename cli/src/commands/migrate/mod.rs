//! `orch migrate`: copies the objects of a Nomad cluster, without writing to it and without overwriting anything.

mod job_spec;
mod jobs;
mod left_out;
mod records;
mod report;
mod serving;
mod source;

use anyhow::{Context as _, ensure};
use http::Method;
use orch_api::client::{Error, ErrorCode};
use orch_api::{Client, QueryOptions};

use crate::context::{Context, GeneralOptions};
use crate::env::orch_env;
use crate::exit::{CommandResult, NOT_ALL_MIGRATED, SUCCESS};
use crate::output::printable;
use crate::terminal;
use report::{Finding, Kind, Outcome, Report};
use source::{Source, SourceError, SourceOptions};

#[derive(Debug, clap::Args)]
pub(crate) struct MigrateArgs {
    #[command(flatten)]
    source: SourceOptions,
    /// Write nothing; report what would be copied, be refused or differ
    #[arg(long)]
    dry_run: bool,
    /// Start the jobs that are stopped in Nomad, and leave out those that still run there
    #[arg(long)]
    start: bool,
}

struct Migration<'a> {
    args: &'a MigrateArgs,
    source: Source,
    target: Client,
    report: Report,
}

pub(crate) fn run(general: &GeneralOptions, args: &MigrateArgs) -> CommandResult {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().context("cannot start")?;
    // In a shell that is set up for Nomad, `NOMAD_ADDR` and `NOMAD_TOKEN` would be taken for orch's.
    let context = Context::with_env(general, orch_env)?;
    let anonymous = Context::with_env(&general.anonymous(), orch_env)?;
    let source = Source::new(&args.source)?;
    ensure!(
        *source.address() != context.client.config().address,
        "-from names the agent that is to be written to: set -address or ORCH_ADDR to an agent of orch"
    );
    let mut migration = Migration { args, source, target: context.client.clone(), report: Report::default() };
    let copied = runtime.block_on(async {
        ensure_is_orch(&anonymous.client).await?;
        Box::pin(migration.copy_all(&context)).await
    });
    terminal::out(migration.report.summary(context.style));
    // Some errors quote Nomad's messages.
    copied.map_err(|error| anyhow::anyhow!(printable(terminal::describe(&error))))?;
    if args.dry_run {
        terminal::line("\nThis was a dry run: nothing was written.");
    }
    Ok(if migration.report.is_complete() { SUCCESS } else { NOT_ALL_MIGRATED })
}

/// Both programs have the same default address, and one Nomad cluster has many addresses.
async fn ensure_is_orch(anonymous: &Client) -> anyhow::Result<()> {
    let routes = anonymous.raw(Method::GET, "/v1/openapi.json", None).await?;
    ensure!(
        routes.status.is_success() && String::from_utf8_lossy(&routes.body).contains("/v1/orch/"),
        "the agent at {} is not orch: set -address or ORCH_ADDR to the cluster that is to be written to",
        anonymous.config().address
    );
    Ok(())
}

fn is_acl_disabled(error: &Error) -> bool {
    error.code() == ErrorCode::AclDisabled
}

impl Migration<'_> {
    /// Copies each kind of object before the kinds that refer to it.
    async fn copy_all(&mut self, context: &Context) -> anyhow::Result<()> {
        let target_has_acl = match self.target.acl_own_policies().await {
            Err(error) if is_acl_disabled(&error) => false,
            Err(error) if context.has_token => return Err(error).context("orch does not accept its token"),
            Ok(_) | Err(_) => true,
        };
        ensure!(context.has_token || !target_has_acl, "orch needs a token: set ORCH_TOKEN or -token");
        let token_type = self.source.token_type().await.map_err(SourceError::into_fatal)?;
        let mut namespaces = self.source.namespaces().await.map_err(SourceError::into_fatal)?;
        ensure!(
            !namespaces.is_empty(),
            "Nomad shows no namespace: set ORCH_FROM_TOKEN or -from-token to a token of Nomad"
        );
        let only = &context.client.config().namespace;
        if !only.is_empty() && !context.all_namespaces() {
            namespaces.retain(|namespace| namespace.name == *only);
            ensure!(!namespaces.is_empty(), "Nomad has no namespace {only:?}, or its token may not read it");
        }
        if token_type.is_some() && !target_has_acl {
            terminal::err(
                "Warning: unlike Nomad, orch has no access control, so each of its users can read the copied variables.",
            );
        }
        if token_type.as_ref().is_some_and(|token_type| token_type != "management") {
            let note = "Nomad silently hides what this token may not list: use a management token to copy everything";
            self.report.add(Kind::Token, "of Nomad", Ok(Finding::because(Outcome::Unreadable, note)))?;
        }
        self.copy_namespaces(&namespaces).await?;
        self.copy_node_pools().await?;
        if token_type.is_some() {
            self.copy_policies().await?;
            self.copy_roles().await?;
            self.name_credentials().await?;
        }
        self.name_scheduler_settings().await?;
        for namespace in &namespaces {
            self.copy_variables(&namespace.name).await?;
            self.name_volumes(&namespace.name).await?;
        }
        for namespace in &namespaces {
            self.copy_jobs(namespace).await?;
        }
        Ok(())
    }
}

fn in_namespace(namespace: &str) -> QueryOptions {
    QueryOptions { namespace: Some(namespace.to_owned()), ..QueryOptions::default() }
}

/// `None` if orch does not have the object.
fn existing<T>(read: Result<T, Error>) -> Result<Option<T>, Error> {
    match read {
        Err(error) if error.is_not_found() => Ok(None),
        read => read.map(Some),
    }
}
