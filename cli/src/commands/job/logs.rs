//! `orch job logs`.

use anyhow::Context as _;

use super::children;
use crate::commands::alloc::follow::{Destination, Tail, until_interrupted};
use crate::commands::alloc::logs::TaskLogs;
use crate::commands::alloc::target;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::short_id;
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobLogsArgs {
    /// ID of the job, or a unique prefix of it; of a periodic or parameterized job, the newest child is shown
    job: String,
    /// Show only this task
    #[arg(long, value_name = "task")]
    task: Option<String>,
    /// Choose an allocation of this group
    #[arg(long, value_name = "group")]
    group: Option<String>,
    /// Keep printing new output until interrupted
    #[arg(short = 'f')]
    follow: bool,
    /// Number of lines to show from the end of each log
    #[arg(short = 'n', value_name = "lines")]
    lines: Option<u64>,
}

pub(super) async fn run(context: &Context, args: JobLogsArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let job = newest_descendant(&context, found.id).await?;
    // Servers of older releases do not explain.
    let cause = context.client.job_reasons(&job).await.ok().and_then(|reasons| reasons.cause);
    let (context, alloc) = match cause.filter(|cause| cause.has_exited && args.group.is_none()) {
        Some(cause) => target::allocation(&context, &cause.allocation, false, None).await?,
        None => target::allocation(&context, &job, true, args.group.as_deref()).await?,
    };
    let tasks = match &args.task {
        Some(task) => vec![target::task(&alloc, Some(task))?],
        None => {
            let has_started =
                |task: &String| alloc.task_states.get(task).is_some_and(|it| it.started_at.text().is_some());
            target::tasks(&alloc).into_iter().filter(has_started).collect()
        }
    };
    tasks.first().with_context(|| format!("no task of job {job:?} has started; `orch job why` says why"))?;
    let tail = Tail::of(false, args.lines, None)?;
    let show = async |task: &String| {
        terminal::err(format!("==> Allocation \"{}\", task {task:?}", short_id(&alloc.id)));
        let logs = TaskLogs { context: &context, alloc: &alloc, task, tail, follow: args.follow };
        let (stdout, stderr) = (logs.copy("stdout", Destination::Stdout), logs.copy("stderr", Destination::Stdout));
        if args.follow { tokio::try_join!(stdout, stderr).map(drop) } else { stdout.await.and(stderr.await) }
    };
    until_interrupted(async {
        if args.follow {
            return futures::future::try_join_all(tasks.iter().map(show)).await.map(drop);
        }
        for task in &tasks {
            show(task).await?;
        }
        Ok(())
    })
    .await?;
    Ok(SUCCESS)
}

/// The job that was last launched or dispatched from `job` or from its children, or else `job` itself.
async fn newest_descendant(context: &Context, mut job: String) -> anyhow::Result<String> {
    while let Some(child) = children::read(context, &job).await?.into_iter().max_by_key(|child| child.create_index) {
        job = child.id;
    }
    Ok(job)
}
