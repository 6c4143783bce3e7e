//! `orch job plan`.

use std::sync::Arc;

use anyhow::Context as _;
use orch_api::job::{DesiredUpdates, JobPlanRequest, JobPlanResponse};
use orch_model::diff::DiffType;

use super::file::{JobFileArgs, print_doubts};
use super::{diff, print_warnings};
use crate::context::Context;
use crate::exit::{CommandResult, PLAN_HAS_CHANGES, SUCCESS};
use crate::output::{Style, Table, Verbose, apply_template, from_now, parse_template, time_nanos, to_json};
use crate::terminal;
use crate::views::placement;

#[derive(Debug, clap::Args)]
pub(crate) struct JobPlanArgs {
    #[command(flatten)]
    file: JobFileArgs,
    /// Show the differences from the running version
    #[arg(long, value_name = "bool", action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_value_t = true, default_missing_value = "true", hide_possible_values = true)]
    diff: bool,
    /// Print the plan as JSON
    #[arg(long)]
    json_output: bool,
    /// Print the plan with a Go template, which sees the fields of -json-output
    #[arg(short = 't', value_name = "template", value_parser = parse_template, conflicts_with = "json_output")]
    template: Option<String>,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobPlanArgs) -> CommandResult {
    let read = args.file.read()?;
    let job = Arc::new(read.job);
    let asked = context;
    let context = context.for_job(&job).await;
    let request = JobPlanRequest { job: Some(Arc::clone(&job)), diff: true, policy_override: false };
    let planned = context.client.plan_job(job.id.as_str(), &request).await;
    let plan = planned.inspect_err(|_| print_doubts(&read.doubts)).context("cannot plan the job")?;
    let code = if has_changes(&plan) { PLAN_HAS_CHANGES } else { SUCCESS };
    if args.json_output || args.template.is_some() {
        terminal::out(apply_template(args.template.as_deref(), to_json(&plan)?)?);
        return Ok(code);
    }
    if let (true, Some(difference)) = (args.diff, &plan.diff) {
        terminal::out(diff::render(difference, args.verbose.on, context.style));
    }
    print_verdict(&plan, args.verbose, context.style);
    terminal::line(context.style.bold(&format!("Job Modify Index: {}", plan.job_modify_index)));
    let mut words = vec!["-check-index".to_owned(), plan.job_modify_index.to_string()];
    words.extend(args.file.arguments());
    let command = asked.command("job run", &words);
    terminal::line(format!("To run the job only if it has not changed since this plan, use:\n\n{command}\n"));
    Ok(code)
}

/// Prints what the scheduler would do, and the warnings.
pub(crate) fn print_verdict(plan: &JobPlanResponse, verbose: Verbose, style: Style) {
    terminal::line(style.bold("Scheduler dry-run:"));
    terminal::line(dry_run(plan) + &waits(plan));
    terminal::out(preemptions(plan, verbose, style));
    if !plan.next_periodic_launch.0.is_none() {
        let next = plan.next_periodic_launch.0.0;
        let time = time_nanos(next);
        let left = from_now(next);
        terminal::line(format!("- If submitted now, next periodic launch would be at {time} ({left}).\n"));
    }
    print_warnings(style, &plan.warnings);
}

/// Whether running the job would create or destroy allocations.
fn has_changes(plan: &JobPlanResponse) -> bool {
    if plan.diff.as_ref().is_some_and(|diff| diff.r#type == DiffType::None) {
        return false;
    }
    let changes = |updates: &DesiredUpdates| {
        updates.stop + updates.place + updates.migrate + updates.destructive_update + updates.canary > 0
    };
    plan.annotations.as_ref().is_some_and(|notes| notes.desired_tg_updates.values().any(changes))
}

/// The placements that would succeed or fail.
fn dry_run(plan: &JobPlanResponse) -> String {
    if plan.failed_tg_allocs.is_empty() {
        return "- All tasks successfully allocated.\n".to_owned();
    }
    let mut text = "- WARNING: Failed to place all allocations.\n".to_owned();
    for (group, metric) in &plan.failed_tg_allocs {
        text.push_str(&placement::failed_group(group, metric, "  "));
        text.push('\n');
    }
    text
}

/// A line for each dependency that is not met yet.
fn waits(plan: &JobPlanResponse) -> String {
    let all = plan.waits_for.iter().flat_map(|(group, all)| all.iter().map(move |awaited| (group, awaited)));
    all.map(|(group, awaited)| format!("- Group {group:?} starts after waiting for {awaited}.\n")).collect()
}

/// The allocations of other jobs that would be evicted; empty if there are none.
fn preemptions(plan: &JobPlanResponse, verbose: Verbose, style: Style) -> String {
    let preempted = plan.annotations.iter().flat_map(|notes| &notes.preempted_allocs);
    let mut table = Table::new(["Alloc ID", "Job ID", "Task Group"]);
    preempted.for_each(|alloc| table.row([verbose.id(&alloc.id), alloc.job_id.clone(), alloc.task_group.clone()]));
    if table.is_empty() { String::new() } else { format!("{}\n{}\n", style.bold("Preemptions:"), table.render(style)) }
}

#[cfg(test)]
mod tests {
    use orch_api::job::PlanAnnotations;
    use orch_model::diff::JobDiff;

    use super::*;

    #[test]
    fn in_place_updates_do_not_count_as_changes() {
        let plan = |r#type: DiffType, updates: DesiredUpdates| JobPlanResponse {
            diff: Some(JobDiff { r#type, ..JobDiff::default() }),
            annotations: Some(PlanAnnotations {
                desired_tg_updates: [("web".to_owned(), updates)].into(),
                ..PlanAnnotations::default()
            }),
            ..JobPlanResponse::default()
        };
        let place = DesiredUpdates { place: 1, ..DesiredUpdates::default() };
        let in_place = DesiredUpdates { in_place_update: 3, ignore: 1, ..DesiredUpdates::default() };
        assert!(has_changes(&plan(DiffType::Added, place.clone())));
        assert!(!has_changes(&plan(DiffType::Edited, in_place)));
        assert!(!has_changes(&plan(DiffType::None, place)));
    }
}
