//! `orch job logs`.

use anyhow::Context as _;
use orch_api::client::JobLogOptions;
use orch_api::job_logs::MAX_TAIL;

use super::children;
use super::log_reader::{LogReader, PastLines};
use super::merged_log::LogPrinter;
use crate::commands::alloc::follow::{Destination, Tail, until_interrupted};
use crate::commands::alloc::logs::TaskLogs;
use crate::commands::alloc::target;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::short_id;
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobLogsArgs {
    /// ID of the job, or a unique prefix of it; of a periodic or parameterized job, the newest child is shown, and
    /// with -since or -grep all children
    job: String,
    /// Show only this task
    #[arg(long, value_name = "task")]
    task: Option<String>,
    /// Show only this group
    #[arg(long, value_name = "group")]
    group: Option<String>,
    /// Keep printing new output until interrupted
    #[arg(short = 'f')]
    follow: bool,
    /// Number of lines to show from the end of the log
    #[arg(short = 'n', value_name = "lines")]
    lines: Option<u64>,
    /// Show only lines since then: a duration such as 10m or 7d, or a time in RFC 3339
    #[arg(long, value_name = "time")]
    since: Option<String>,
    /// Show only lines that this regular expression matches
    #[arg(long, value_name = "pattern", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Put the time before each line
    #[arg(long)]
    timestamps: bool,
}

impl JobLogsArgs {
    fn is_search(&self) -> bool {
        self.since.is_some() || self.grep.is_some()
    }

    fn options(&self) -> JobLogOptions {
        let lines = self.lines.and_then(|lines| u32::try_from(lines).ok());
        JobLogOptions {
            group: self.group.clone().unwrap_or_default(),
            task: self.task.clone().unwrap_or_default(),
            since: self.since.clone().unwrap_or_default(),
            grep: self.grep.clone().unwrap_or_default(),
            tail: Some(lines.map_or(MAX_TAIL, |lines| lines.min(MAX_TAIL))),
            follow: self.follow,
            ..JobLogOptions::default()
        }
    }
}

pub(super) async fn run(context: &Context, args: JobLogsArgs) -> CommandResult {
    until_interrupted(show(context, &args)).await?;
    Ok(SUCCESS)
}

async fn show(context: &Context, args: &JobLogsArgs) -> anyhow::Result<()> {
    let found = resolve::job(context, &args.job).await;
    // Nodes keep logs of jobs that the servers have collected, and a token may read logs without listing jobs.
    if !found.as_ref().is_ok_and(|found| found.id == args.job) {
        match LogReader::open(&context.client, &args.job, args.options()).await {
            Ok((log, past)) => return print(past, log, args).await,
            // The token or the search is at fault, or no line matches. The lookup's error may list the jobs of a prefix.
            Err(error) if found.is_err() && (args.is_search() || (error.is_refusal() && !error.is_not_found())) => {
                return if error.is_not_found() { found.map(drop).context(error) } else { Err(error.into()) };
            }
            Err(_) => {}
        }
    }
    let found = found?;
    let context = context.in_namespace(&found.namespace);
    let job = if args.is_search() { found.id } else { newest_descendant(&context, found.id).await? };
    let needs_merged_log = args.is_search() || args.timestamps;
    let (log, past) = match LogReader::open(&context.client, &job, args.options()).await {
        // The error for one allocation says why there is no output.
        Err(error) if error.is_not_found() && !needs_merged_log => return show_one(&context, &job, args).await,
        log => log?,
    };
    // The errors for one allocation say why there is no output.
    if past.lines.is_empty() && !needs_merged_log && (!args.follow || !past.errors.is_empty()) {
        drop(log);
        let shown = show_one(&context, &job, args).await;
        if shown.is_ok() || past.errors.is_empty() {
            return shown;
        }
        LogPrinter::new(args.timestamps).print_past(&past);
        return shown.with_context(|| format!("no log of job {job:?} can be read"));
    }
    print(past, log, args).await
}

async fn print(past: PastLines, mut log: LogReader, args: &JobLogsArgs) -> anyhow::Result<()> {
    let mut printer = LogPrinter::new(args.timestamps);
    printer.print_past(&past);
    if u32::try_from(past.lines.len()) == Ok(MAX_TAIL) && args.lines != Some(MAX_TAIL.into()) {
        terminal::err(format!("orch: these are the last {MAX_TAIL} lines; `orch alloc logs` prints all of one task"));
    }
    drop(past);
    while let Some(line) = log.next().await? {
        printer.print(&line);
    }
    Ok(())
}

/// Prints the logs of one allocation: a crashed allocation, or else the newest.
async fn show_one(context: &Context, job: &str, args: &JobLogsArgs) -> anyhow::Result<()> {
    // The token may read logs, but not the job.
    let cause = context.job_reasons(job).await.ok().and_then(|reasons| reasons.cause);
    let (context, alloc) = match cause.filter(|cause| cause.has_exited && args.group.is_none()) {
        Some(cause) => target::allocation(context, &cause.allocation, false, None).await?,
        None => target::allocation(context, job, true, args.group.as_deref()).await?,
    };
    let tasks = match &args.task {
        Some(task) => vec![target::task(&alloc, Some(task))?],
        None => {
            let has_started = |task: &String| {
                alloc.task_states.get(task).is_some_and(|task_state| task_state.started_at.text().is_some())
            };
            target::tasks(&alloc).into_iter().filter(has_started).collect()
        }
    };
    tasks.first().with_context(|| format!("no task of job {job:?} has started; `orch job why` says why"))?;
    let tail = Tail::of(false, args.lines, None)?;
    let show = async |task: &String| {
        terminal::err(format!("==> Allocation \"{}\", task {task:?}", short_id(&alloc.id)));
        let logs = TaskLogs { context: &context, alloc: &alloc, task, tail, follow: args.follow };
        let stdout = logs.copy("stdout", Destination::Stdout);
        let stderr = logs.copy("stderr", Destination::Stdout);
        if args.follow { tokio::try_join!(stdout, stderr).map(drop) } else { stdout.await.and(stderr.await) }
    };
    if args.follow {
        return futures::future::try_join_all(tasks.iter().map(show)).await.map(drop);
    }
    for task in &tasks {
        show(task).await?;
    }
    Ok(())
}

/// The job that was last launched or dispatched from `job` or from its children, or else `job` itself.
async fn newest_descendant(context: &Context, mut job: String) -> anyhow::Result<String> {
    loop {
        let children = children::read(context, &job, true).await?.jobs;
        let Some(newest) = children.into_iter().max_by_key(|child| child.create_index) else { return Ok(job) };
        job = newest.id;
    }
}
