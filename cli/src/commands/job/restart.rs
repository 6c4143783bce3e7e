//! `orch job restart`: restarts or replaces the allocations of a job, a few at a time.

use std::io::IsTerminal as _;
use std::str::FromStr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use orch_api::AllocListStub;
use orch_api::allocation::AllocRestartRequest;
use orch_api::client::QueryOptions;
use orch_model::allocation::{ClientStatus, DesiredStatus, TaskRunState};
use orch_model::deployment::DeploymentStatus;
use orch_model::job::JobType;
use orch_model::{Job, Nanos};

use super::readiness;
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::Verbose;
use crate::{resolve, retry, terminal};

/// How long restarted tasks may take until they run again.
const RESTART_TIMEOUT: Duration = Duration::from_secs(300);

/// How long restarted tasks must run before the next batch.
const SETTLE_TIME: Duration = Duration::from_secs(1);

/// The longest time between two requests while waiting for a restart or a replacement.
const WAIT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct JobRestartArgs {
    /// ID of the job, or a unique prefix of it
    job: String,
    /// Restart all tasks, including ended ones
    #[arg(long, conflicts_with = "tasks")]
    all_tasks: bool,
    /// Number of allocations to restart at once, or a percentage of all
    #[arg(long, value_name = "n or n%", default_value = "1")]
    batch_size: BatchSize,
    /// Time between two batches, or "ask" to wait for a confirmation
    #[arg(long, value_name = "duration", default_value = "0s")]
    batch_wait: BatchWait,
    /// Only allocations of this group; can be repeated
    #[arg(long = "group", value_name = "group")]
    groups: Vec<String>,
    /// Only this task; can be repeated
    #[arg(long = "task", value_name = "task")]
    tasks: Vec<String>,
    /// With -reschedule: stop the tasks without their shutdown_delay
    #[arg(long, requires = "reschedule")]
    no_shutdown_delay: bool,
    /// After an error, ask whether to go on, or fail
    #[arg(long, value_name = "ask or fail", default_value = "ask")]
    on_error: OnError,
    /// Replace the allocations instead of restarting their tasks, possibly on other nodes
    #[arg(long, conflicts_with_all = ["tasks", "all_tasks"])]
    reschedule: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    verbose: Verbose,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchSize {
    Allocations(usize),
    Percent(usize),
}

impl FromStr for BatchSize {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = text.strip_suffix('%').unwrap_or(text);
        match number.parse() {
            Ok(percent @ 1..=100) if text.ends_with('%') => Ok(Self::Percent(percent)),
            Ok(count @ 1..) if !text.ends_with('%') => Ok(Self::Allocations(count)),
            Ok(_) | Err(_) => Err("use a number above 0, or a percentage such as 20%".to_owned()),
        }
    }
}

impl BatchSize {
    const fn of(self, total: usize) -> usize {
        match self {
            Self::Allocations(count) => count,
            Self::Percent(percent) => (total * percent).div_ceil(100),
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BatchWait {
    Ask,
    Pause(Duration),
}

impl FromStr for BatchWait {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "ask" {
            return Ok(Self::Ask);
        }
        let pause: Nanos = text.parse().map_err(|_| "use a duration such as 30s, or ask".to_owned())?;
        Ok(Self::Pause(pause.to_std()))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum OnError {
    Ask,
    Fail,
}

pub(crate) async fn run(context: &Context, args: JobRestartArgs) -> CommandResult {
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let (job, _) = context.client.job(&found.id, &QueryOptions::default()).await?;
    if args.reschedule && job.kind() == Some(JobType::Sysbatch) {
        bail!("the allocations of a sysbatch job cannot be rescheduled");
    }
    let is_known = |name: &&String| job.task_groups.iter().any(|group| group.name == **name);
    if let Some(unknown) = args.groups.iter().find(|name| !is_known(name)) {
        bail!("job {:?} has no group {unknown:?}", found.id);
    }
    let has_task =
        |name: &&String| job.task_groups.iter().flat_map(|group| &group.tasks).any(|task| task.name == **name);
    if let Some(unknown) = args.tasks.iter().find(|name| !has_task(name)) {
        bail!("job {:?} has no task {unknown:?}", found.id);
    }
    let (allocs, _) = context.client.job_allocations(&found.id, false, &QueryOptions::default()).await?;
    let mut allocs: Vec<_> = allocs.into_iter().filter(|alloc| is_chosen(alloc, &args)).collect();
    allocs.sort_by(|a, b| a.name.cmp(&b.name));
    if allocs.is_empty() {
        terminal::line("No running allocations to restart");
        return Ok(SUCCESS);
    }
    let can_ask = std::io::stdin().is_terminal();
    ensure!(
        args.yes || can_ask || (args.on_error == OnError::Fail && args.batch_wait != BatchWait::Ask),
        "standard input is not a terminal: use -yes, or -on-error=fail"
    );
    let size = args.batch_size.of(allocs.len());
    terminal::line(format!("==> Restarting {} allocations of job {:?}, {size} at a time", allocs.len(), found.id));
    let last = allocs.len().div_ceil(size);
    let mut has_failed = false;
    for (number, batch) in (1..).zip(allocs.chunks(size)) {
        if let Some(message) = deployment_in_the_way(&context, &found.id).await? {
            bail!(message);
        }
        let restarts = batch.iter().map(|alloc| restart_until_ready(&context, &args, &job, alloc));
        for (alloc, result) in batch.iter().zip(futures::future::join_all(restarts).await) {
            let Err(error) = result else { continue };
            has_failed = true;
            terminal::err(format!("allocation {} ({}): {error:#}", args.verbose.id(&alloc.id), alloc.name));
            // To go on would take the remaining instances down too.
            if error.is::<NotReady>() {
                terminal::err("The restart stops here, and the other allocations stay as they are");
                return Ok(FAILURE);
            }
            if args.on_error == OnError::Fail || !(args.yes || terminal::confirm("Go on with the other allocations?")?)
            {
                return Ok(FAILURE);
            }
        }
        if number < last {
            match args.batch_wait {
                BatchWait::Pause(pause) => tokio::time::sleep(pause).await,
                BatchWait::Ask if args.yes => {}
                BatchWait::Ask => {
                    if !terminal::confirm("Go on with the next batch?")? {
                        return Ok(FAILURE);
                    }
                }
            }
        }
    }
    // A task that ends soon after its restart was running at first.
    let (now, _) = context.client.job_allocations(&found.id, false, &QueryOptions::default()).await?;
    let is_failed = |alloc: &&AllocListStub| {
        alloc.client_status == ClientStatus::Failed && allocs.iter().any(|restarted| restarted.id == alloc.id)
    };
    for alloc in now.iter().filter(is_failed) {
        has_failed = true;
        let id = args.verbose.id(&alloc.id);
        terminal::err(format!("allocation {id} ({}) has failed after the restart", alloc.name));
    }
    if has_failed {
        return Ok(FAILURE);
    }
    terminal::line("==> All allocations restarted");
    Ok(SUCCESS)
}

fn is_chosen(alloc: &AllocListStub, args: &JobRestartArgs) -> bool {
    let in_group = args.groups.is_empty() || args.groups.contains(&alloc.task_group);
    let has_task = args.tasks.is_empty() || args.tasks.iter().any(|task| alloc.task_states.contains_key(task));
    in_group && has_task && alloc.desired_status == DesiredStatus::Run && alloc.client_status == ClientStatus::Running
}

/// Why the restart must wait: an update of the job replaces allocations at the same time.
async fn deployment_in_the_way(context: &Context, job: &str) -> anyhow::Result<Option<String>> {
    let (latest, _) = context.client.job_latest_deployment(job, &QueryOptions::default()).await?;
    let is_running = latest.is_some_and(|deployment| {
        deployment.status == DeploymentStatus::Running && crate::monitor::has_placed(&deployment)
    });
    Ok(is_running.then(|| format!("job {job:?} has an active deployment: wait for its end, or fail it")))
}

/// Marks the error of an allocation that was stopped, and does not serve again.
#[derive(Debug)]
struct NotReady;

impl std::fmt::Display for NotReady {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("it is not ready again")
    }
}

async fn restart_until_ready(
    context: &Context,
    args: &JobRestartArgs,
    job: &Job,
    alloc: &AllocListStub,
) -> anyhow::Result<()> {
    request_restart(context, args, alloc).await?;
    let started = async {
        if args.reschedule {
            return wait_for_replacement(context, args, alloc).await;
        }
        wait_for_restart(context, alloc).await.map(|()| alloc.id.clone())
    };
    // Scripts that were written for Nomad expect it to wait for no check.
    if crate::env::is_called_nomad() {
        return started.await.map(drop);
    }
    let ready = async {
        let id = started.await?;
        match job.group(&alloc.task_group) {
            Some(group) if !job.is_batch() => readiness::wait(context, job, group, &id).await,
            Some(_) | None => Ok(()),
        }
    };
    ready.await.context(NotReady)
}

async fn request_restart(context: &Context, args: &JobRestartArgs, alloc: &AllocListStub) -> anyhow::Result<()> {
    let id = args.verbose.id(&alloc.id);
    let name = &alloc.name;
    if args.reschedule {
        terminal::line(format!("    Rescheduling allocation {id} ({name})"));
        context.client.stop_allocation(&alloc.id, args.no_shutdown_delay).await?;
        return Ok(());
    }
    terminal::line(format!("    Restarting allocation {id} ({name})"));
    if args.tasks.is_empty() {
        let request = AllocRestartRequest { task_name: String::new(), all_tasks: args.all_tasks };
        context.client.restart_allocation(&alloc.id, &request).await?;
        return Ok(());
    }
    for task in args.tasks.iter().filter(|task| alloc.task_states.contains_key(*task)) {
        let request = AllocRestartRequest { task_name: task.clone(), all_tasks: false };
        context.client.restart_allocation(&alloc.id, &request).await?;
    }
    Ok(())
}

/// Waits until a restarted task runs again. `before` is its allocation before the restart.
async fn wait_for_restart(context: &Context, before: &AllocListStub) -> anyhow::Result<()> {
    let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
    let deadline = Instant::now() + RESTART_TIMEOUT;
    let mut has_settled = false;
    loop {
        let (alloc, meta) = retry::read(async || context.client.allocation(&before.id, &options).await).await?;
        let has_restarted = alloc.task_states.iter().any(|(task, state)| {
            let earlier = before.task_states.get(task).map(|state| state.started_at);
            state.state == TaskRunState::Running && earlier.is_none_or(|earlier| state.started_at > earlier)
        });
        match alloc.client_status {
            ClientStatus::Failed => bail!("it has failed after the restart"),
            ClientStatus::Running if has_restarted && has_settled => return Ok(()),
            ClientStatus::Running if has_restarted => {
                // Tasks that cannot run any more end soon after the start, which is reported a moment later.
                tokio::time::sleep(SETTLE_TIME).await;
                has_settled = true;
                options.index = 0;
                continue;
            }
            ClientStatus::Complete | ClientStatus::Lost => bail!("it has ended"),
            ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown => {}
        }
        ensure!(
            Instant::now() < deadline,
            "its tasks do not run again after {} minutes",
            RESTART_TIMEOUT.as_secs() / 60
        );
        options.index = meta.index;
    }
}

/// Waits until the allocation that replaces `stopped` is running, and returns its ID.
async fn wait_for_replacement(
    context: &Context,
    args: &JobRestartArgs,
    stopped: &AllocListStub,
) -> anyhow::Result<String> {
    let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
    loop {
        let read = async || context.client.job_allocations(&stopped.job_id, false, &options).await;
        let (allocs, meta) = retry::read(read).await?;
        let is_successor = |alloc: &&AllocListStub| {
            // Allocations of a job that runs on every node have the same name.
            let is_there = stopped.job_type != JobType::System.as_str() || alloc.node_id == stopped.node_id;
            alloc.name == stopped.name && alloc.create_index > stopped.create_index && is_there
        };
        for alloc in allocs.iter().filter(is_successor) {
            if alloc.client_status == ClientStatus::Running && alloc.desired_status == DesiredStatus::Run {
                terminal::line(format!("    Allocation {} is running in its place", args.verbose.id(&alloc.id)));
                return Ok(alloc.id.clone());
            }
            if alloc.client_status == ClientStatus::Failed {
                bail!("its replacement {} has failed", args.verbose.id(&alloc.id));
            }
        }
        let why = retry::read(async || context.job_reasons(&stopped.job_id).await).await?;
        // The stopped allocation may still hold the room that its replacement gets.
        let has_ended = allocs.iter().all(|alloc| alloc.id != stopped.id || alloc.client_status.is_terminal());
        let is_unplaced = why.groups.iter().any(|group| group.name == stopped.task_group && group.unplaced > 0);
        if has_ended
            && is_unplaced
            && !allocs.iter().any(|alloc| is_successor(&alloc))
            && !crate::env::is_called_nomad()
        {
            bail!("it has no replacement: {}", why.summary.text);
        }
        options.index = meta.index;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_a_number_or_a_percentage_rounded_up() {
        let size = |text: &str, total| text.parse::<BatchSize>().map(|size| size.of(total));
        assert_eq!((size("3", 10), size("25%", 10), size("100%", 7)), (Ok(3), Ok(3), Ok(7)));
        assert!(["0", "0%", "101%", "x", "-1", ""].iter().all(|text| size(text, 10).is_err()));
    }
}
