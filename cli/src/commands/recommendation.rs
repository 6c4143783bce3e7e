//! `orch recommendation …`.

use clap::Subcommand;
use orch_api::client::QueryOptions;
use orch_api::sizing::{Recommendation, RecommendationApplyRequest};

use super::job::print_warnings;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, Verbose, time_nanos};
use crate::{monitor, resolve, terminal};

#[derive(Debug, Subcommand)]
#[command(defer = true, disable_help_subcommand = true)]
pub(crate) enum RecommendationCommand {
    /// List recommendations
    List(RecommendationListArgs),
    /// Show a recommendation, and the usage on which it is based
    Info {
        /// ID of the recommendation, or a unique prefix of it
        recommendation: String,
        #[command(flatten)]
        format: DataFormat,
    },
    /// Deploy jobs with the recommended resources
    Apply {
        /// IDs of recommendations, or unique prefixes of them
        #[arg(required = true)]
        recommendations: Vec<String>,
        /// Do not wait for the deployment; implied for several jobs
        #[arg(long)]
        detach: bool,
        #[command(flatten)]
        verbose: Verbose,
    },
    /// Decline recommendations
    Dismiss {
        /// IDs of recommendations, or unique prefixes of them
        #[arg(required = true)]
        recommendations: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
pub(crate) struct RecommendationListArgs {
    /// Only recommendations for this job
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    job: String,
    /// Only recommendations for this group
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    group: String,
    /// Only recommendations for this task
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    task: String,
    #[command(flatten)]
    format: DataFormat,
}

pub(crate) async fn run(context: &Context, command: RecommendationCommand) -> CommandResult {
    match command {
        RecommendationCommand::List(args) => list(context, &args).await,
        RecommendationCommand::Info { recommendation, format } => {
            let found = resolve::recommendation(context, &recommendation).await?;
            terminal::out(if format.is_requested() { format.render(&found)? } else { details(context, &found) });
            Ok(SUCCESS)
        }
        RecommendationCommand::Apply { recommendations, detach, verbose } => {
            apply(context, &recommendations, detach, verbose).await
        }
        RecommendationCommand::Dismiss { recommendations } => {
            let request =
                RecommendationApplyRequest { apply: Vec::new(), dismiss: full_ids(context, &recommendations).await? };
            context.client.apply_recommendations(&request).await?;
            let plural = if recommendations.len() == 1 { "" } else { "s" };
            terminal::line(format!("Successfully dismissed recommendation{plural}"));
            Ok(SUCCESS)
        }
    }
}

async fn list(context: &Context, args: &RecommendationListArgs) -> CommandResult {
    let (mut found, _) =
        context.client.recommendations(&args.job, &args.group, &args.task, &QueryOptions::default()).await?;
    found.sort_by(|a, b| (a.job_key(), a.target()).cmp(&(b.job_key(), b.target())));
    if args.format.is_requested() {
        terminal::out(args.format.render(&found)?);
    } else if found.is_empty() {
        terminal::line("No recommendations found");
    } else {
        let heading = ["ID", "Job", "Group", "Task", "Resource", "Value", "Current"];
        let mut table = Table::new(heading.into_iter().chain(context.all_namespaces().then_some("Namespace")));
        for Recommendation { id, namespace, job_id, group, task, resource, value, current, .. } in found {
            let row =
                [id, job_id.to_string(), group, task, resource.to_string(), value.to_string(), current.to_string()];
            table.row(row.into_iter().chain(context.all_namespaces().then(|| namespace.to_string())));
        }
        terminal::out(table.render(context.style));
    }
    Ok(SUCCESS)
}

fn details(context: &Context, found: &Recommendation) -> String {
    let mut text = Pairs::new()
        .add("ID", &found.id)
        .add("Namespace", &found.namespace)
        .add("Job ID", &found.job_id)
        .add("Task Group", &found.group)
        .add("Task", &found.task)
        .add("Resource", found.resource)
        .add("Value", found.value)
        .add("Current", found.current)
        .add("Submitted", time_nanos(found.submit_time.0))
        .render();
    if !found.stats.is_empty() {
        let mut table = Table::new(found.stats.keys());
        table.row(found.stats.values().map(|value| format!("{value:.2}")));
        text += &format!("\n{}\n{}", context.style.bold("Stats"), table.render(context.style));
    }
    if !found.meta.is_empty() {
        let mut pairs = Pairs::new();
        for (key, value) in &found.meta {
            pairs.add(key, value.as_str().map_or_else(|| value.to_string(), str::to_owned));
        }
        text += &format!("\n{}\n{}", context.style.bold("Meta"), pairs.render());
    }
    text
}

async fn full_ids(context: &Context, given: &[String]) -> anyhow::Result<Vec<String>> {
    let mut ids = Vec::new();
    for prefix in given {
        ids.push(resolve::recommendation(context, prefix).await?.id);
    }
    Ok(ids)
}

async fn apply(context: &Context, given: &[String], detach: bool, verbose: Verbose) -> CommandResult {
    let request = RecommendationApplyRequest { apply: full_ids(context, given).await?, dismiss: Vec::new() };
    let response = context.client.apply_recommendations(&request).await?;
    let mut table = Table::new(["IDs", "Namespace", "Job ID", "Eval ID"]);
    for job in &response.updated_jobs {
        print_warnings(context.style, &job.warnings);
        let ids: Vec<_> = job.recommendations.iter().map(|id| verbose.id(id)).collect();
        table.row([ids.join(","), job.namespace.clone(), job.job_id.clone(), verbose.id(&job.eval_id)]);
    }
    if !table.is_empty() {
        terminal::out(table.render(context.style));
        terminal::line("\nWrite the new values into the job file too, or run it with -preserve-resources.");
    }
    let errors: Vec<_> = response
        .errors
        .iter()
        .map(|failure| format!("cannot resize job {:?}: {}", failure.job_id, failure.error))
        .collect();
    anyhow::ensure!(errors.is_empty(), errors.join("\n"));
    match response.updated_jobs.as_slice() {
        [job] if !detach && !job.eval_id.is_empty() => {
            monitor::rollout(&context.in_namespace(&job.namespace), &job.eval_id, verbose).await
        }
        _ => Ok(SUCCESS),
    }
}
