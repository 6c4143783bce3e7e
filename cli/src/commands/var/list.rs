//! `orch var list`.

use clap::ValueEnum;
use orch_api::client::QueryOptions;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{Table, time_nanos, to_json};
use crate::terminal;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum ListFormat {
    Table,
    /// Paths only.
    Terse,
    Json,
}

#[derive(Debug, clap::Args)]
pub(crate) struct VarListArgs {
    /// Only variables whose path begins with this
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Format of the output
    #[arg(long, value_name = "format", default_value = "table")]
    out: ListFormat,
    /// Only variables that match this filter expression
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    /// Variables per page; 0 for all
    #[arg(long, value_name = "number", default_value_t = 0)]
    per_page: u32,
    /// Token of the page, from the end of the previous one
    #[arg(long, value_name = "token", default_value = "", hide_default_value = true)]
    page_token: String,
    #[command(flatten)]
    ui: UiFlag,
}

pub(super) async fn run(context: &Context, args: VarListArgs) -> CommandResult {
    let VarListArgs { prefix, out, filter, per_page, page_token: next_token, ui } = args;
    ui.open(context, Page::Variables(&prefix));
    let options = QueryOptions { prefix, filter, per_page, next_token, ..QueryOptions::default() };
    let (variables, meta) = context.client.variables(&options).await?;
    match out {
        ListFormat::Json => terminal::out(to_json(&variables)?),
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
    if let Some(token) = meta.next_token {
        terminal::err(format!(
            "\nResults have been paginated. To get the next page run:\n\norch var list -per-page {per_page} -page-token {token}"
        ));
    }
    Ok(SUCCESS)
}
