//! `orch job status`.

use std::collections::BTreeSet;

use orch_api::client::QueryOptions;
use orch_api::{AllocListStub, Deployment, Evaluation, JobSummary};
use orch_model::Job;
use orch_model::evaluation::EvalStatus;
use orch_model::job::ReschedulePolicy;

use super::children;
use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Pairs, Table, Verbose, from_now, now, short_commit, time_nanos};
use crate::views::job_health::HealthColumns;
use crate::views::{allocations, deployments, jobs, placement, reasons, routes, sizes};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobStatusArgs {
    /// ID of the job, or a unique prefix of it; lists all jobs if omitted
    job: Option<String>,
    /// Do not show evaluations, deployments and allocations
    #[arg(long)]
    short: bool,
    /// Also show evaluations
    #[arg(long)]
    evals: bool,
    /// Include allocations of purged jobs with the same ID
    #[arg(long)]
    all_allocs: bool,
    #[command(flatten)]
    format: DataFormat,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

impl JobStatusArgs {
    /// The arguments for one job, with the defaults of the other options.
    pub(crate) fn of(job: &str, verbose: Verbose, ui: UiFlag) -> Self {
        Self {
            job: Some(job.to_owned()),
            short: false,
            evals: false,
            all_allocs: false,
            format: DataFormat::default(),
            ui,
            verbose,
        }
    }

    /// For the list of jobs.
    pub(crate) fn list(verbose: Verbose, ui: UiFlag) -> Self {
        Self { job: None, short: false, evals: false, all_allocs: false, format: DataFormat::default(), ui, verbose }
    }
}

pub(crate) async fn run(context: &Context, args: JobStatusArgs) -> CommandResult {
    match &args.job {
        None => list(context, &args).await,
        Some(job) => detail(context, &args, job).await,
    }
}

async fn list(context: &Context, args: &JobStatusArgs) -> CommandResult {
    args.ui.open(context, Page::Jobs);
    let (jobs, _) = context.client.jobs(&QueryOptions::default()).await?;
    if args.format.is_requested() {
        terminal::out(args.format.render(&jobs)?);
    } else if jobs.is_empty() {
        terminal::line("No running jobs");
    } else {
        let health = HealthColumns::read(context, None).await;
        terminal::out(jobs::table(&jobs, context.all_namespaces(), &health).render(context.style));
    }
    Ok(SUCCESS)
}

async fn detail(context: &Context, args: &JobStatusArgs, given: &str) -> CommandResult {
    let found = resolve::job(context, given).await?;
    let context = context.in_namespace(&found.namespace);
    args.ui.open(&context, Page::Job(&found.id));
    let options = QueryOptions::default();
    let (job, _) = context.client.job(&found.id, &options).await?;
    let (mut allocs, _) = context.client.job_allocations(&found.id, args.all_allocs, &options).await?;
    let (mut evals, _) = context.client.job_evaluations(&found.id, &options).await?;
    let (summary, _) = context.client.job_summary(&found.id, &options).await?;
    let (deployment, _) = context.client.job_latest_deployment(&found.id, &options).await?;
    if args.format.is_requested() {
        allocs.sort_by_key(|alloc| std::cmp::Reverse(alloc.create_index));
        evals.sort_by_key(|eval| std::cmp::Reverse(eval.create_index));
        let value = serde_json::json!([{
            "Job": job, "Allocations": allocs, "Evaluations": evals, "LatestDeployment": deployment,
            "Summary": summary, "JobSummary": summary,
        }]);
        terminal::out(args.format.render(&value)?);
        return Ok(SUCCESS);
    }
    let mut overview = overview(&job);
    // A server of Nomad does not explain the state.
    let reasons = context.job_reasons(&found.id).await.ok();
    if let Some(reasons) = &reasons {
        overview
            .add_some("Health", &reasons.health.map(|health| health.to_string()).unwrap_or_default())
            .add_some("Reason", &reasons::sentence(&reasons.summary))
            .add_some("Next", &reasons.summary.command)
            .add_some("Reverted", reasons.revert.as_ref().map_or("", |revert| &revert.text));
    }
    routes::add_urls(&context, &found.id, &mut overview).await;
    if let Ok(origin) = context.client.job_origin(&found.id).await {
        let commit = short_commit(&origin.job.commit);
        overview.add("Source", format!("{}, {} at {commit} ({})", origin.source, origin.job.file, origin.job.status));
    }
    terminal::out(overview.render());
    if !args.short {
        terminal::out(sizes::hints(&context, &found.id).await);
    }
    if job.multiregion.is_some()
        && !args.short
        && let Ok((regions, _)) = context.client.job_regions(&found.id, &options).await
    {
        terminal::out(format!(
            "\n{}\n{}",
            context.style.bold("Regions"),
            jobs::regions(&regions).render(context.style)
        ));
    }
    if job.is_template() {
        // Scripts that were written for Nomad count the lines.
        let children = children::read(&context, &found.id, args.verbose.on || crate::env::is_called_nomad()).await?;
        let health = match children.is_complete {
            true => HealthColumns::read(&context, Some(&found.id)).await,
            false => HealthColumns::default(),
        };
        terminal::out(children::sections(&job, &summary, &children, &health, context.style));
    } else if !args.short {
        terminal::out(reasons.map(|reasons| reasons::dependencies(&reasons, context.style)).unwrap_or_default());
        terminal::out(sections(&context, args, &JobDetails { job, summary, deployment, evals, allocs }));
    }
    Ok(SUCCESS)
}

fn overview(job: &Job) -> Pairs {
    let status = if job.stop { format!("{} (stopped)", job.status) } else { job.status.to_string() };
    let mut pairs = Pairs::new();
    pairs
        .add("ID", &job.id)
        .add("Name", &job.name)
        .add("Submit Date", time_nanos(job.submit_time.0))
        .add("Type", &job.r#type)
        .add("Priority", job.priority)
        .add("Datacenters", job.datacenters.join(","))
        .add("Namespace", &job.namespace)
        .add("Node Pool", &job.node_pool)
        .add("Status", status)
        .add("Periodic", job.is_periodic())
        .add("Parameterized", job.is_parameterized());
    if let Some(object) = job.meta.get(orch_kube::OBJECT_META) {
        pairs.add("Kubernetes Object", object);
    }
    if let Some(next) = job.next_launch(now()).filter(|_| !job.stop) {
        pairs.add("Next Periodic Launch", format!("{} ({})", time_nanos(next.0), from_now(next.0)));
    }
    pairs
}

/// A job with everything that belongs to it.
struct JobDetails {
    job: Job,
    summary: JobSummary,
    deployment: Option<Deployment>,
    evals: Vec<Evaluation>,
    allocs: Vec<AllocListStub>,
}

fn sections(context: &Context, args: &JobStatusArgs, details: &JobDetails) -> String {
    let style = context.style;
    let verbose = args.verbose;
    let section = |title: &str, body: &str| format!("\n{}\n{body}", style.bold(title));
    let mut text = section("Summary", &summary_table(&details.summary).render(style));
    let mut evals: Vec<&Evaluation> = details.evals.iter().collect();
    evals.sort_by_key(|eval| std::cmp::Reverse(eval.create_index));
    if (args.evals || verbose.on) && !evals.is_empty() {
        text.push_str(&section("Evaluations", &eval_table(&evals, verbose).render(style)));
    }
    let future = reschedules(details, verbose);
    if !future.is_empty() {
        text.push_str(&section("Future Rescheduling Attempts", &future.render(style)));
    }
    // Of the evaluations that failed to place allocations, only the newest describes the present situation.
    let is_blocked = evals.iter().any(|eval| eval.status == EvalStatus::Blocked);
    if let (true, Some(failed)) = (is_blocked, evals.iter().find(|eval| !eval.failed_tg_allocs.is_empty())) {
        let failed: String = failed
            .failed_tg_allocs
            .iter()
            .map(|(group, metric)| format!("Task Group {group:?}:\n{}\n", placement::reasons(metric, "  ")))
            .collect();
        text.push_str(&section("Placement Failure", &failed));
    }
    if let Some(deployment) = &details.deployment {
        text.push_str(&section("Latest Deployment", &deployments::summary(deployment, verbose, style)));
    }
    let body = if details.allocs.is_empty() {
        "No allocations placed\n".to_owned()
    } else {
        allocations::table(details.allocs.clone(), verbose).render(style)
    };
    text.push_str(&section("Allocations", &body));
    let holds = holds(details, verbose);
    if !holds.is_empty() {
        text.push_str(&section("Holds", &holds.render(style)));
    }
    let actions = actions(&details.job);
    if !actions.is_empty() {
        text.push_str(&section("Actions", &actions.render(style)));
    }
    text
}

/// The tasks that hold off restarts and updates.
fn holds(details: &JobDetails, verbose: Verbose) -> Table {
    let mut table = Table::new(["Alloc ID", "Node", "Task", "Until", "Reason"]);
    for alloc in details.allocs.iter().filter(|alloc| !alloc.client_status.is_terminal()) {
        for (task, hold) in alloc.task_states.iter().filter_map(|(name, state)| Some((name, state.hold.as_ref()?))) {
            let until = crate::output::time(hold.until);
            table.row([&verbose.id(&alloc.id), &alloc.node_name, task, &until, &hold.reason]);
        }
    }
    table
}

/// The actions of the job, which `orch job action` runs.
fn actions(job: &Job) -> Table {
    let mut table = Table::new(["Action Name", "Task Group", "Task"]);
    for group in &job.task_groups {
        for task in &group.tasks {
            task.actions.iter().for_each(|action| table.row([&action.name, &group.name, &task.name]));
        }
    }
    table
}

/// The evaluations that will reschedule failed allocations after a delay.
fn reschedules(details: &JobDetails, verbose: Verbose) -> Table {
    let mut heading = vec!["Task Group", "Eval ID", "Eval Time"];
    if verbose.on {
        heading.insert(1, "Reschedule Policy");
    }
    let mut table = Table::new(heading);
    let not_replaced = details.allocs.iter().filter(|alloc| alloc.next_allocation.is_empty());
    let followups: BTreeSet<(&str, &str)> =
        not_replaced.map(|alloc| (alloc.task_group.as_str(), alloc.followup_eval_id.as_str())).collect();
    for (group, id) in followups {
        let due = details.evals.iter().find(|eval| eval.id == id).map(|eval| from_now(eval.wait_until.0.0));
        let Some(due) = due.filter(|due| !due.is_empty()) else { continue };
        let mut row = vec![group.to_owned(), verbose.id(id), due];
        if verbose.on {
            let of_group = details.job.task_groups.iter().find(|known| known.name == group);
            row.insert(
                1,
                of_group.and_then(|group| group.reschedule_policy.as_ref()).map(describe_policy).unwrap_or_default(),
            );
        }
        table.row(row);
    }
    table
}

/// A reschedule policy as text.
fn describe_policy(policy: &ReschedulePolicy) -> String {
    let function = &policy.delay_function;
    let delay = policy.delay();
    let max = policy.max_delay();
    if policy.unlimited() {
        format!("unlimited with {function} delay of {delay}, at most {max}")
    } else {
        format!("{} in {} with {function} delay of {delay}", policy.attempts(), policy.interval())
    }
}

fn summary_table(summary: &JobSummary) -> Table {
    let mut table =
        Table::new(["Task Group", "Queued", "Starting", "Running", "Failed", "Complete", "Lost", "Unknown"]);
    for (group, counts) in &summary.summary {
        let mut row = vec![group.clone()];
        row.extend(
            [
                counts.queued,
                counts.starting,
                counts.running,
                counts.failed,
                counts.complete,
                counts.lost,
                counts.unknown,
            ]
            .map(|count| count.to_string()),
        );
        table.row(row);
    }
    table
}

fn eval_table(evals: &[&Evaluation], verbose: Verbose) -> Table {
    let mut table = Table::new(["ID", "Priority", "Triggered By", "Status", "Placement Failures"]);
    for eval in evals {
        table.row([
            verbose.id(&eval.id),
            eval.priority.to_string(),
            eval.triggered_by.clone(),
            eval.status.to_string(),
            placement::has_failures(eval),
        ]);
    }
    table
}

#[cfg(test)]
mod tests {
    use orch_api::Time;
    use orch_model::job::TaskGroup;
    use orch_model::{Nanos, Timestamp};

    use super::*;
    use crate::output::Style;

    #[test]
    fn pending_reschedules_are_shown_until_the_allocation_is_replaced() {
        let failed = |group: &str, followup: &str, next: &str| AllocListStub {
            task_group: group.into(),
            followup_eval_id: followup.into(),
            next_allocation: next.into(),
            ..AllocListStub::default()
        };
        let policy = ReschedulePolicy {
            unlimited: Some(true),
            delay: Some(Nanos::from_secs(30)),
            delay_function: "constant".into(),
            max_delay: Some(Nanos::from_secs(60)),
            ..ReschedulePolicy::default()
        };
        let front = TaskGroup { name: "front".into(), reschedule_policy: Some(policy), ..TaskGroup::default() };
        let at = |id: &str, wait_until: i64| Evaluation {
            id: id.into(),
            wait_until: Time(Timestamp(wait_until)),
            ..Evaluation::default()
        };
        let details = JobDetails {
            job: Job { task_groups: vec![front].into(), ..Job::default() },
            summary: JobSummary::default(),
            deployment: None,
            evals: vec![at("5e6f7a8b-0", i64::MAX), at("passed", 5)],
            allocs: vec![
                failed("front", "5e6f7a8b-0", ""),
                failed("front", "5e6f7a8b-0", ""),
                failed("back", "5e6f7a8b-0", "replaced"),
                failed("back", "passed", ""),
                failed("back", "", ""),
            ],
        };
        let shown = reschedules(&details, Verbose { on: true }).render(Style::Plain);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(lines.len(), 2, "{shown}");
        let expected = "front       unlimited with constant delay of 30s, at most 1m0s  5e6f7a8b-0  ";
        assert!(lines[1].starts_with(expected) && lines[1].ends_with(" from now"), "{shown}");
    }
}
