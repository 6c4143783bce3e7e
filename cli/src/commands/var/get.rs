//! `orch var get`.

use std::io::IsTerminal as _;

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;

use super::{Format, render, spec};
use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::env::is_called_nomad;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::parse_template;
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct VarGetArgs {
    /// Path of the variable
    path: String,
    /// Print only the value of this item
    #[arg(long, value_name = "key")]
    item: Option<String>,
    /// Format of the output [default: table on a terminal, else json]
    #[arg(long, value_name = "format")]
    out: Option<Format>,
    /// Go template for -out go-template, which sees the fields of the JSON
    #[arg(long, value_name = "template", value_parser = parse_template, required_if_eq("out", "go-template"))]
    template: Option<String>,
    #[command(flatten)]
    ui: UiFlag,
}

pub(super) async fn run(context: &Context, args: VarGetArgs) -> CommandResult {
    let (namespace, path) = spec::split_path(&args.path)?;
    let context = context.in_namespace(&namespace);
    let (variable, _) = match context.client.variable(&path, &QueryOptions::default()).await {
        Err(error) if error.is_not_found() => bail!("variable {path:?} not found: `orch var list` shows all paths"),
        found => found?,
    };
    args.ui.open(&context, Page::Variable(&path));
    if let Some(key) = args.item {
        let value = variable.items.get(&key);
        terminal::raw(value.with_context(|| format!("variable {path:?} does not contain the item {key:?}"))?);
        terminal::out(if is_called_nomad() && !std::io::stdout().is_terminal() { "" } else { "\n" });
        return Ok(SUCCESS);
    }
    let default = if args.template.is_none() && std::io::stdout().is_terminal() { Format::Table } else { Format::Json };
    terminal::out(render(&variable, args.out.unwrap_or(default), args.template.as_deref(), context.style)?);
    Ok(SUCCESS)
}
