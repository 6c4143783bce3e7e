//! `orch alloc logs`.

use anyhow::bail;
use orch_api::Allocation;
use orch_api::client::LogOptions;

use super::follow::{Destination, Tail, copy, until_interrupted};
use super::target;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::{resolve, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct AllocLogsArgs {
    /// ID of the allocation, or a unique prefix of it; or ID of a job
    allocation: String,
    /// Name of the task; needed if the allocation has several
    task: Option<String>,
    /// Name of the task
    #[arg(long = "task", value_name = "task", conflicts_with = "task")]
    named_task: Option<String>,
    /// With -job: choose an allocation of this group
    #[arg(long, value_name = "group")]
    group: Option<String>,
    /// Take the argument as a job ID, and choose one of its allocations
    #[arg(long)]
    job: bool,
    /// Keep printing new output until interrupted
    #[arg(short = 'f')]
    follow: bool,
    /// Show only the last 10 lines
    #[arg(long)]
    tail: bool,
    /// Number of lines to show from the end
    #[arg(short = 'n', value_name = "lines")]
    lines: Option<u64>,
    /// Number of bytes to show from the end
    #[arg(short = 'c', value_name = "bytes")]
    bytes: Option<u64>,
    /// Show standard error instead of standard output
    #[arg(long)]
    stderr: bool,
    /// Show only standard output; -f alone shows both
    #[arg(long)]
    stdout: bool,
    /// No effect; for scripts that pass it to every command
    #[arg(long, hide = true)]
    verbose: bool,
}

pub(crate) async fn run(context: &Context, args: AllocLogsArgs) -> CommandResult {
    let tail = Tail::of(args.tail, args.lines, args.bytes)?;
    if args.stderr && args.stdout && (!args.follow || tail != Tail::All) {
        bail!("-stderr and -stdout can be combined only with -f, and not with -tail, -n or -c");
    }
    let find = |by_job| target::allocation(context, &args.allocation, by_job, args.group.as_deref());
    let (context, alloc) = match find(args.job).await {
        // The allocation comes first, because a job such as `db` also begins an ID.
        Err(_)
            if !args.job
                && resolve::job(context, &args.allocation).await.is_ok_and(|job| job.id == args.allocation) =>
        {
            find(true).await?
        }
        found => found?,
    };
    let task = target::task(&alloc, args.task.as_deref().or(args.named_task.as_deref()))?;
    let logs = TaskLogs { context: &context, alloc: &alloc, task: &task, tail, follow: args.follow };
    let is_both = args.follow && args.stderr == args.stdout && tail == Tail::All;
    let reading = async {
        if is_both {
            tokio::try_join!(logs.copy("stdout", Destination::Stdout), logs.copy("stderr", Destination::Stderr))
                .map(|_| ())
        } else {
            let kind = if args.stderr { "stderr" } else { "stdout" };
            logs.copy(kind, Destination::Stdout).await
        }
    };
    until_interrupted(reading).await?;
    let is_default = !args.follow && !args.stderr && !args.stdout;
    if is_default && logs.is_empty("stdout").await == Some(true) && logs.is_empty("stderr").await == Some(false) {
        terminal::err(format!("orch: task {task:?} has written only to its standard error, which -stderr shows"));
    }
    Ok(SUCCESS)
}

/// The logs of one task, with the options for reading them.
pub(crate) struct TaskLogs<'a> {
    pub(crate) context: &'a Context,
    pub(crate) alloc: &'a Allocation,
    pub(crate) task: &'a str,
    pub(crate) tail: Tail,
    pub(crate) follow: bool,
}

impl TaskLogs<'_> {
    /// `None` if the log cannot be read.
    async fn is_empty(&self, kind: &str) -> Option<bool> {
        let task = self.task.to_owned();
        let kind = kind.to_owned();
        let options = LogOptions { task, kind, origin: "end".to_owned(), offset: 1, follow: false };
        let mut frames = self.context.client.logs(&self.alloc.id, &options).await.ok()?;
        while let Some(frame) = frames.next().await.ok()? {
            if !frame.data.0.is_empty() {
                return Some(false);
            }
        }
        Some(true)
    }

    pub(crate) async fn copy(&self, kind: &str, to: Destination) -> anyhow::Result<()> {
        let (origin, offset) = self.tail.position();
        let options = LogOptions {
            task: self.task.to_owned(),
            kind: kind.to_owned(),
            origin: origin.to_owned(),
            offset,
            follow: self.follow,
        };
        let frames = self.context.client.logs(&self.alloc.id, &options).await?;
        copy(frames, self.tail, self.follow, to).await
    }
}
