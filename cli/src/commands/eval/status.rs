//! `orch eval status`.

use orch_api::Evaluation;
use orch_api::client::QueryOptions;

use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, Verbose, from_now, time_nanos};
use crate::views::{allocations, placement};
use crate::{monitor, resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct EvalStatusArgs {
    /// ID of the evaluation, or a unique prefix of it
    eval: String,
    /// Monitor the evaluation and its deployment until they end
    #[arg(long)]
    monitor: bool,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

impl EvalStatusArgs {
    /// The arguments for one evaluation, with the defaults of the other options.
    pub(crate) fn of(eval: &str, verbose: Verbose, ui: UiFlag) -> Self {
        Self { eval: eval.to_owned(), monitor: false, format: DataFormat::default(), ui, verbose }
    }
}

pub(crate) async fn run(context: &Context, args: EvalStatusArgs) -> CommandResult {
    let found = resolve::evaluation(context, &args.eval).await?;
    let context = context.in_namespace(&found.namespace);
    args.ui.open(&context, Page::Evaluation(&found.id));
    if args.monitor {
        return monitor::rollout(&context, &found.id, args.verbose).await;
    }
    let (eval, _) = context.client.evaluation(&found.id, &QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&eval)?);
        return Ok(SUCCESS);
    }
    terminal::out(overview(&eval, args.verbose).render());
    if !eval.failed_tg_allocs.is_empty() {
        terminal::line(format!("\n{}", context.style.bold("Failed Placements")));
        for (group, metric) in &eval.failed_tg_allocs {
            terminal::line(placement::failed_group(group, metric, ""));
            if args.verbose.on
                && let Some(scores) = placement::scores(metric, context.style)
            {
                terminal::line(format!("\n{}", scores.trim_end()));
            }
        }
    }
    if !eval.blocked_eval.is_empty() {
        let blocked = args.verbose.id(&eval.blocked_eval);
        terminal::line(format!("\nEvaluation \"{blocked}\" waiting for additional capacity to place remainder"));
    }
    if !eval.related_evals.is_empty() {
        let mut table = Table::new(["ID", "Priority", "Triggered By", "Node ID", "Status", "Description"]);
        for related in &eval.related_evals {
            table.row([
                args.verbose.id(&related.id),
                related.priority.to_string(),
                related.triggered_by.clone(),
                args.verbose.id(&related.node_id),
                related.status.to_string(),
                related.status_description.clone(),
            ]);
        }
        terminal::out(format!("\n{}\n{}", context.style.bold("Related Evaluations"), table.render(context.style)));
    }
    let (placed, _) = context.client.evaluation_allocations(&eval.id, &QueryOptions::default()).await?;
    if !placed.is_empty() {
        let table = allocations::table(placed, args.verbose).render(context.style);
        terminal::out(format!("\n{}\n{table}", context.style.bold("Allocations")));
    }
    Ok(SUCCESS)
}

fn overview(eval: &Evaluation, verbose: Verbose) -> Pairs {
    let mut pairs = Pairs::new();
    pairs
        .add("ID", verbose.id(&eval.id))
        .add("Create Time", verbose.time(eval.create_time))
        .add("Modify Time", verbose.time(eval.modify_time))
        .add("Status", eval.status)
        .add(
            "Status Description",
            if eval.status_description.is_empty() { eval.status.as_str() } else { &eval.status_description },
        )
        .add("Type", &eval.r#type)
        .add("TriggeredBy", &eval.triggered_by)
        .add("Job ID", &eval.job_id)
        .add("Namespace", &eval.namespace)
        .add_some("Node ID", &verbose.id(&eval.node_id))
        .add_some("Deployment ID", &verbose.id(&eval.deployment_id))
        .add("Priority", eval.priority)
        .add("Placement Failures", placement::has_failures(eval))
        .add_some("Wait Until", &wait_until(eval, verbose))
        .add_some("Previous Eval", &verbose.id(&eval.previous_eval))
        .add_some("Next Eval", &verbose.id(&eval.next_eval))
        .add_some("Blocked Eval", &verbose.id(&eval.blocked_eval));
    pairs
}

/// The time before which the evaluation is not processed; empty if it has passed or is unset.
fn wait_until(eval: &Evaluation, verbose: Verbose) -> String {
    let left = from_now(eval.wait_until.0.0);
    if left.is_empty() || !verbose.on { left } else { time_nanos(eval.wait_until.0.0) }
}
