//! `orch var …`.

mod get;
mod init;
mod list;
mod lock;
mod put;
mod spec;
mod tethered;

use clap::{Subcommand, ValueEnum};
use orch_api::Variable;

use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::{Pairs, Style, apply_template, time_nanos, to_json};
use crate::terminal;

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum VarCommand {
    /// Write an example specification of a variable
    Init(init::VarInitArgs),
    /// Create or update a variable
    Put(put::VarPutArgs),
    /// Show a variable
    Get(get::VarGetArgs),
    /// List variables
    List(list::VarListArgs),
    /// Delete a variable
    Purge(VarPurgeArgs),
    /// Run a command while holding the lock of a variable
    Lock(lock::VarLockArgs),
    #[command(hide = true)]
    Tethered(tethered::VarTetheredArgs),
}

#[derive(Debug, clap::Args)]
pub(crate) struct VarPurgeArgs {
    /// Path of the variable
    path: String,
    /// Delete it only if it was last written at this index
    #[arg(long, value_name = "index")]
    check_index: Option<u64>,
}

/// How a variable is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Format {
    /// Nothing but the outcome.
    None,
    Table,
    Hcl,
    Json,
    GoTemplate,
}

pub(crate) async fn run(context: &Context, command: VarCommand) -> CommandResult {
    match command {
        VarCommand::Init(args) => init::run(&args),
        VarCommand::Put(args) => put::run(context, args).await,
        VarCommand::Get(args) => get::run(context, args).await,
        VarCommand::List(args) => list::run(context, args).await,
        VarCommand::Purge(args) => purge(context, args).await,
        VarCommand::Lock(args) => lock::run(context, args).await,
        VarCommand::Tethered(args) => tethered::run(args).await,
    }
}

async fn purge(context: &Context, args: VarPurgeArgs) -> CommandResult {
    let VarPurgeArgs { path, check_index } = args;
    if let Some(stored) = context.client.delete_variable(&path, check_index).await? {
        terminal::err(conflict(&stored, check_index));
        return Ok(FAILURE);
    }
    terminal::line(format!("Successfully purged variable {path:?}!"));
    Ok(SUCCESS)
}

/// Why a write was refused, and what to do.
fn conflict(stored: &Variable, check_index: Option<u64>) -> String {
    let path = &stored.path;
    if stored.lock.is_some() {
        return format!("variable {path:?} is locked: try again when its lock is released or has expired");
    }
    match (check_index, stored.modify_index) {
        (Some(0), index) => format!(
            "variable {path:?} exists already, with index {index}: use -merge to keep its other items, or -check-index {index} \
             or -force to replace all"
        ),
        (Some(given), 0) => format!("variable {path:?} does not exist, but -check-index is {given}"),
        (given, index) => format!(
            "variable {path:?} has changed: it has index {index}, not {}; read it again before you replace it",
            given.unwrap_or_default()
        ),
    }
}

fn render(variable: &Variable, format: Format, template: Option<&str>, style: Style) -> anyhow::Result<String> {
    match format {
        Format::None => Ok(String::new()),
        Format::Json | Format::GoTemplate => apply_template(template, to_json(variable)?),
        Format::Hcl => Ok(spec::to_hcl(variable)),
        Format::Table => {
            let mut pairs = Pairs::new();
            pairs.add("Namespace", &variable.namespace).add("Path", &variable.path);
            pairs.add("Create Time", time_nanos(variable.create_time));
            if variable.create_time != variable.modify_time {
                pairs.add("Modify Time", time_nanos(variable.modify_time));
            }
            pairs.add("Check Index", variable.modify_index);
            pairs.add_some("Readers", &variable.readers.as_deref().unwrap_or_default().join(", "));
            if let Some(lock) = &variable.lock {
                pairs.add("Lock TTL", lock.ttl).add("Lock Delay", lock.lock_delay);
            }
            let mut items = Pairs::new();
            for (key, value) in &variable.items {
                items.add(key, value);
            }
            Ok(format!("{}\n{}\n{}", pairs.render(), style.bold("Items"), items.render()))
        }
    }
}
