//! `orch alloc checks`.

use std::collections::BTreeMap;

use orch_api::service::CheckResult;
use orch_api::why::Cause;

use super::target;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Style, Table, Verbose, printable, time_nanos};
use crate::terminal;

#[derive(Debug, clap::Args)]
pub(crate) struct AllocChecksArgs {
    /// ID of the allocation, or a unique prefix of it
    allocation: String,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
}

pub(super) async fn run(context: &Context, args: AllocChecksArgs) -> CommandResult {
    let (context, alloc) = target::allocation(context, &args.allocation, false, None).await?;
    let checks = context.client.allocation_checks(&alloc.id).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&checks)?);
        return Ok(SUCCESS);
    }
    if checks.is_empty() {
        terminal::line(format!("No health checks for allocation {}", args.verbose.id(&alloc.id)));
        return Ok(SUCCESS);
    }
    let details: Vec<_> = checks.values().map(|check| detail(check, args.verbose)).collect();
    terminal::out(format!("Status of {} health checks\n\n{}", checks.len(), details.join("\n")));
    if let Some(cause) = cause_of_failure(&context, &alloc.id, &checks).await {
        terminal::line(format!("\n{}", printable(cause.text)));
    }
    Ok(SUCCESS)
}

/// The servers' explanation if a check fails. Unlike the results, it names the check's request.
pub(super) async fn cause_of_failure(
    context: &Context,
    alloc_id: &str,
    checks: &BTreeMap<String, CheckResult>,
) -> Option<Cause> {
    checks.values().find(|check| check.status == "failure")?;
    context.allocation_reasons(alloc_id).await.ok()?.cause
}

fn detail(check: &CheckResult, verbose: Verbose) -> String {
    let mut pairs = Pairs::new();
    pairs.add("ID", if verbose.on { check.id.as_str() } else { check.id.get(..8).unwrap_or(&check.id) });
    pairs
        .add("Name", &check.check)
        .add("Group", &check.group)
        .add("Task", owner(check))
        .add("Service", &check.service)
        .add("Status", &check.status);
    if check.status_code > 0 {
        pairs.add("StatusCode", check.status_code);
    }
    pairs.add("Mode", &check.mode).add_some("Timestamp", &time_nanos(check.timestamp.saturating_mul(1_000_000_000)));
    pairs.add("Output", check.output.trim());
    pairs.render()
}

fn owner(check: &CheckResult) -> &str {
    if check.task.is_empty() { "(group)" } else { &check.task }
}

/// The latest results in a table; empty if there are no checks.
pub(super) fn table(checks: &BTreeMap<String, CheckResult>, style: Style) -> String {
    if checks.is_empty() {
        return String::new();
    }
    let mut rows: Vec<_> = checks.values().collect();
    rows.sort_by(|a, b| (&a.service, &a.task, &a.check).cmp(&(&b.service, &b.task, &b.check)));
    let mut table = Table::new(["Service", "Task", "Name", "Mode", "Status"]);
    for check in rows {
        table.row([&check.service, owner(check), &check.check, &check.mode, &check.status]);
    }
    format!("\n{}\n{}", style.bold("Health Checks:"), table.render(style))
}
