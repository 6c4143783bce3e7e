//! `orch job queue`.

use anyhow::Context as _;
use orch_api::queue::{JobQueue, QueuedParent};

use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{DataFormat, Style, Table, ago, printable};
use crate::{resolve, retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobQueueArgs {
    /// Show only this job and its children. With -cancel it must be the full ID
    job: Option<String>,
    /// Start no more children of the job; those that run go on
    #[arg(long, requires = "job", group = "change")]
    hold: bool,
    /// End a hold
    #[arg(long, requires = "job", group = "change")]
    resume: bool,
    /// Stop all children of the job that wait; those that run go on
    #[arg(long, requires = "job", group = "change")]
    cancel: bool,
    /// The most waiting jobs to show of each namespace
    #[arg(long, value_name = "n", default_value_t = 20)]
    limit: u32,
    #[command(flatten)]
    format: DataFormat,
}

pub(super) async fn run(context: &Context, args: JobQueueArgs) -> CommandResult {
    let Some(given) = &args.job else { return show(context, None, &args).await };
    if args.cancel {
        let response = retry::write(async || context.client.cancel_children(given).await).await;
        let cancelled = response.with_context(|| format!("cannot cancel the children of job {given:?}"))?.cancelled;
        terminal::line(format!("Cancelled {} of job {given:?}", children(cancelled)));
        return Ok(SUCCESS);
    }
    let found = resolve::job(context, given).await?;
    let context = context.in_namespace(&found.namespace);
    if args.hold {
        let held = retry::idempotent_write(async || context.client.hold_children(&found.id).await).await;
        held.with_context(|| format!("cannot hold job {:?}", found.id))?;
        terminal::line(format!("Job {:?} is held: none of its children starts until -resume", found.id));
        return Ok(SUCCESS);
    }
    if args.resume {
        let resumed = retry::idempotent_write(async || context.client.resume_children(&found.id).await).await;
        resumed.with_context(|| format!("cannot resume job {:?}", found.id))?;
        terminal::line(format!("The children of job {:?} start again", found.id));
        return Ok(SUCCESS);
    }
    show(&context, Some(&found.id), &args).await
}

async fn show(context: &Context, job: Option<&str>, args: &JobQueueArgs) -> CommandResult {
    let queue = context.client.job_queue(job, args.limit).await?;
    terminal::out(if args.format.is_requested() { args.format.render(&queue)? } else { render(&queue, context.style) });
    Ok(SUCCESS)
}

/// Says how many children of a job that was just stopped still wait, if any do.
pub(super) async fn announce_waiting_children(context: &Context, namespace: &str, parent: &str) {
    // The token need not be permitted to read the queue.
    let Ok(queue) = context.client.job_queue(Some(parent), 0).await else { return };
    let Some(counts) = queue.parents.first().filter(|counts| counts.waiting > 0) else { return };
    let fate = if counts.held { "stay held" } else { "will run" };
    let cancel = printable(orch_model::command::command("job queue -cancel", &namespace.into(), &[parent]));
    terminal::err(format!(
        "The queue still has {} of job {parent:?}, which {fate}: `{cancel}` stops them",
        children(counts.waiting)
    ));
}

fn children(count: u64) -> String {
    if count == 1 { "1 waiting child".to_owned() } else { format!("{count} waiting children") }
}

fn render(queue: &JobQueue, style: Style) -> String {
    let mut sections = vec![waiting_jobs(queue, style)];
    if !queue.parents.is_empty() {
        sections.push(format!("{}\n{}", style.bold("Children"), parents(&queue.parents).render(style)));
    }
    if !queue.namespaces.is_empty() {
        let mut table = Table::new(["Namespace", "Waiting", "Limit", "Share", "Weight"]);
        for namespace in &queue.namespaces {
            let share = format!("{:.1} %", f64::from(namespace.share_permille) / 10.0);
            let [waiting, limit] = [namespace.waiting, namespace.max_waiting].map(|count| count.to_string());
            table.row([namespace.name.clone(), waiting, limit, share, namespace.weight.to_string()]);
        }
        sections.push(format!("{}\n{}", style.bold("Namespaces"), table.render(style)));
    }
    sections.join("\n")
}

fn waiting_jobs(queue: &JobQueue, style: Style) -> String {
    if queue.jobs.is_empty() && queue.more_jobs == 0 {
        return "No job waits for room\n".to_owned();
    }
    let mut table = Table::new(["Position", "ID", "Namespace", "Priority", "Submitted", "Waits For"]);
    for job in &queue.jobs {
        let reserves = if job.has_reservation { "; it reserves what becomes free" } else { "" };
        table.row([
            job.position.to_string(),
            job.id.clone(),
            job.namespace.clone(),
            job.priority.to_string(),
            ago(job.submit_time.0.0),
            format!("{}{reserves}", job.waits_for),
        ]);
    }
    let mut text = table.render(style);
    if queue.more_jobs > 0 {
        text.push_str(&format!("... and {} more: -limit shows them\n", queue.more_jobs));
    }
    text
}

fn parents(parents: &[QueuedParent]) -> Table {
    let mut table =
        Table::new(["Parent", "Namespace", "Waiting", "Running", "Succeeded", "Failed", "Expired", "Cancelled"]);
    for parent in parents {
        let waiting = format!("{}{}", parent.waiting, if parent.held { " (held)" } else { "" });
        let running = match parent.max_running {
            0 => parent.running.to_string(),
            limit => format!("{} of {limit}", parent.running),
        };
        let ended = [parent.succeeded, parent.failed, parent.expired, parent.cancelled].map(|count| count.to_string());
        table.row([parent.id.clone(), parent.namespace.clone(), waiting, running].into_iter().chain(ended));
    }
    table
}
