//! `orch compose logs`.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use orch_api::client::JobLogOptions;
use orch_api::job_logs::{JobLogLine, MAX_TAIL};
use orch_model::Job;

use super::Services;
use super::project::ProjectFlags;
use super::running::{Deployed, Instance, allocations, has_ended, number_of};
use crate::commands::alloc::follow::until_interrupted;
use crate::commands::job::log_reader::LogReader;
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::{printable, short_id, time};
use crate::terminal;

#[derive(Debug, Default, clap::Args)]
pub(super) struct LogsArgs {
    #[command(flatten)]
    only: Services,
    /// Keep printing new output until interrupted
    #[arg(short = 'f', long)]
    follow: bool,
    /// Number of lines to show from the end of each instance's log (with -f: each service's), or all
    #[arg(short = 'n', long, value_name = "lines", value_parser = tail)]
    tail: Option<u32>,
    /// Show only lines since then: a duration such as 10m, or a time in RFC 3339
    #[arg(long, value_name = "time")]
    since: Option<String>,
    /// Put the time before each line
    #[arg(short = 't', long)]
    timestamps: bool,
    /// Leave out the name before each line
    #[arg(long)]
    no_log_prefix: bool,
}

fn tail(text: &str) -> Result<u32, std::num::ParseIntError> {
    if text == "all" { Ok(MAX_TAIL) } else { text.parse().map(|lines: u32| lines.min(MAX_TAIL)) }
}

pub(super) async fn run(context: &Context, args: &LogsArgs, flags: &ProjectFlags) -> CommandResult {
    let deployed = Deployed::find(context, flags, &args.only.names).await?;
    until_interrupted(show(context, &deployed, args)).await?;
    Ok(SUCCESS)
}

/// Prints the output from `since` on, until all services have ended.
pub(super) async fn follow_to_end(
    context: &Context,
    deployed: &Deployed,
    services: &[String],
    since: jiff::Timestamp,
) -> anyhow::Result<()> {
    let only = Services { names: services.to_vec() };
    let args = LogsArgs { only, follow: true, since: Some(since.to_string()), ..LogsArgs::default() };
    let mut selected = deployed.project.services();
    // A global dependency goes on when the named services have stopped.
    let is_awaited =
        |name: &String| services.contains(name) || deployed.project.location(name).0 == deployed.project.name();
    selected.retain(|name| services.is_empty() || is_awaited(name));
    let ended = try_join_all(deployed.jobs.iter().map(|job| wait_dead(context, job, &selected)));
    tokio::select! {
        result = show(context, deployed, &args) => result,
        result = ended => result.map(drop),
    }
}

/// Returns once no allocation has run for one whole poll, which gives the last lines time to arrive.
async fn wait_dead(context: &Context, job: &Job, groups: &[String]) -> anyhow::Result<()> {
    let mut index = 0;
    loop {
        let (mut allocs, newest) = allocations(context, job.id.as_str(), index).await?;
        allocs.retain(|alloc| groups.contains(&alloc.task_group));
        let is_replaced_later =
            |alloc: &orch_api::AllocListStub| !alloc.followup_eval_id.is_empty() && alloc.next_allocation.is_empty();
        if newest == index && allocs.iter().all(|alloc| has_ended(alloc) && !is_replaced_later(alloc)) {
            return Ok(());
        }
        index = newest;
    }
}

async fn show(context: &Context, deployed: &Deployed, args: &LogsArgs) -> anyhow::Result<()> {
    let jobs = &deployed.jobs;
    let tasks = jobs
        .iter()
        .flat_map(|job| job.task_groups.iter().flat_map(move |group| group.tasks.iter().map(move |task| (job, task))));
    let mut services: Vec<&str> = tasks.clone().map(|(_, task)| task.name.as_str()).collect();
    services.retain(|service| args.only.names.is_empty() || args.only.names.iter().any(|name| name == service));
    let printer = Printer { context, args, services: &services };
    // One merged log keeps the order of the lines. It cannot choose several tasks, or count lines for each.
    if args.only.names.is_empty() && args.tail.is_none() {
        try_join_all(jobs.iter().map(|job| printer.copy(job.id.as_str(), "", ""))).await?;
    } else if args.tail.is_some() && !args.follow {
        for Instance { service, alloc } in deployed.instances(context, &args.only.names).await? {
            printer.copy(&alloc.job_id, &service, &alloc.id).await?;
        }
    } else {
        let tasks = tasks.filter(|(_, task)| services.contains(&task.name.as_str()));
        try_join_all(tasks.map(|(job, task)| printer.copy(job.id.as_str(), &task.name, ""))).await?;
    }
    Ok(())
}

struct Printer<'a> {
    context: &'a Context,
    args: &'a LogsArgs,
    /// Their positions choose the colours.
    services: &'a [&'a str],
}

impl Printer<'_> {
    async fn copy(&self, job: &str, task: &str, allocation: &str) -> anyhow::Result<()> {
        let options = JobLogOptions {
            task: task.to_owned(),
            allocation: allocation.to_owned(),
            since: self.args.since.clone().unwrap_or_default(),
            tail: Some(self.args.tail.unwrap_or(MAX_TAIL)),
            follow: self.args.follow,
            ..JobLogOptions::default()
        };
        let (mut log, past) = LogReader::open(&self.context.client, job, options).await?;
        let mut numbers = BTreeMap::new();
        for line in past.lines.iter().chain(&past.errors) {
            self.print(job, line, &mut numbers).await?;
        }
        drop(past);
        while let Some(line) = log.next().await? {
            // It comes again with its end.
            if !line.unfinished {
                self.print(job, &line, &mut numbers).await?;
            }
        }
        Ok(())
    }

    /// `numbers` remembers the number of each allocation's instance.
    async fn print(
        &self,
        job: &str,
        line: &JobLogLine,
        numbers: &mut BTreeMap<String, Option<u32>>,
    ) -> anyhow::Result<()> {
        if !line.error.is_empty() {
            terminal::err(format!("orch: allocation {:?}: {}", short_id(&line.allocation), line.error));
            return Ok(());
        }
        if !numbers.contains_key(&line.allocation) {
            let (allocs, _) = allocations(self.context, job, 0).await?;
            numbers.extend(allocs.iter().map(|alloc| (alloc.id.clone(), Some(number_of(alloc)))));
        }
        // Nodes also keep the logs of a project that was removed.
        if let Some(number) = *numbers.entry(line.allocation.clone()).or_default() {
            terminal::raw(self.format(line, number));
        }
        Ok(())
    }

    fn format(&self, line: &JobLogLine, number: u32) -> String {
        let width = self.services.iter().map(|service| service.len()).max().unwrap_or(0) + "-1 ".len();
        let position = self.services.iter().position(|service| *service == line.task).unwrap_or(0);
        let name = printable(format!("{}-{number}", line.task));
        let prefix = if self.args.no_log_prefix {
            String::new()
        } else {
            self.context.style.nth_colour(position, &format!("{name:width$} | "))
        };
        let when = if self.args.timestamps { format!("{} ", time(line.time)) } else { String::new() };
        format!("{prefix}{when}{}{}\n", line.text, if line.truncated { "…" } else { "" })
    }
}
