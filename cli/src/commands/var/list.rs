//! `orch var list`.

use std::io::IsTerminal as _;

use clap::ValueEnum;
use orch_api::client::QueryOptions;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::env::is_called_nomad;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Paging, Table, announce_next_page, apply_template, parse_template, time_nanos, to_json};
use crate::terminal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ListFormat {
    Table,
    /// Paths only.
    Terse,
    Json,
    GoTemplate,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VarListArgs {
    /// Only variables whose path begins with this
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Format of the output [default: table]
    #[arg(long, value_name = "format")]
    out: Option<ListFormat>,
    /// Go template for -out go-template, which sees the fields of the JSON
    #[arg(long, value_name = "template", value_parser = parse_template, required_if_eq("out", "go-template"))]
    template: Option<String>,
    #[command(flatten)]
    paging: Paging,
    #[command(flatten)]
    ui: UiFlag,
}

pub(super) async fn run(context: &Context, args: VarListArgs) -> CommandResult {
    let VarListArgs { prefix, out, template, paging, ui } = args;
    ui.open(context, Page::Variables(&prefix));
    let options = QueryOptions { prefix, ..paging.options() };
    let (variables, meta) = context.client.variables(&options).await?;
    let is_for_script = template.is_some() || is_called_nomad() && !std::io::stdout().is_terminal();
    match out.unwrap_or(if is_for_script { ListFormat::Json } else { ListFormat::Table }) {
        ListFormat::Json | ListFormat::GoTemplate => {
            terminal::out(apply_template(template.as_deref(), to_json(&variables)?)?)
        }
        ListFormat::Terse => variables.iter().for_each(|variable| terminal::line(&variable.path)),
        ListFormat::Table if variables.is_empty() => terminal::line("No variables found"),
        ListFormat::Table => {
            let mut table = Table::new(["Namespace", "Path", "Last Updated"]);
            for variable in variables {
                table.row([variable.namespace, variable.path, time_nanos(variable.modify_time)]);
            }
            terminal::out(table.render(context.style));
        }
    }
    announce_next_page(&meta);
    Ok(SUCCESS)
}
