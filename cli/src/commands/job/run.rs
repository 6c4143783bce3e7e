//! `orch job run`.

use std::sync::Arc;

use anyhow::Context as _;
use orch_api::client::{Error, ErrorCode};
use orch_api::job::JobRegisterRequest;

use super::file::{JobFileArgs, print_doubts};
use super::{follow, print_warnings};
use crate::browser::{Page, UiFlag};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::{Pairs, Verbose, from_now, now, time_nanos, to_json};
use crate::views::routes;
use crate::{monitor, retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobRunArgs {
    #[command(flatten)]
    file: JobFileArgs,
    /// Fail unless the stored job has this modify index; 0 means that the job must not exist
    #[arg(long, value_name = "index")]
    check_index: Option<u64>,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    /// Priority of the evaluation [default: priority of the job]
    #[arg(long, value_name = "n")]
    eval_priority: Option<u16>,
    /// Print the job as JSON for the API instead of running it
    #[arg(long)]
    output: bool,
    /// Keep the current count of each group
    #[arg(long)]
    preserve_counts: bool,
    /// Keep the current resources of each task
    #[arg(long)]
    preserve_resources: bool,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

pub(crate) async fn run(context: &Context, args: JobRunArgs) -> CommandResult {
    let read = args.file.read()?;
    let job = Arc::new(read.job);
    if args.output {
        print_doubts(&read.doubts);
        terminal::out(to_json(&serde_json::json!({ "Job": *job }))?);
        return Ok(SUCCESS);
    }
    let context = context.for_job(&job).await;
    let request = JobRegisterRequest {
        job: Some(Arc::clone(&job)),
        submission: Some(read.submission),
        enforce_index: args.check_index.is_some(),
        job_modify_index: args.check_index.unwrap_or(0),
        preserve_counts: args.preserve_counts,
        preserve_resources: args.preserve_resources,
        eval_priority: args.eval_priority.map_or(0, i64::from),
        ..JobRegisterRequest::default()
    };
    let register = async || context.client.register_job(&request).await;
    // Registering the same job twice creates one version. With -check-index the second try would fail.
    let registered =
        if args.check_index.is_some() { retry::write(register).await } else { retry::idempotent_write(register).await };
    let response = match registered.inspect_err(|_| print_doubts(&read.doubts)) {
        Ok(response) => response,
        Err(Error::Status { message, .. }) if args.check_index.is_some() && message.code == ErrorCode::Conflict => {
            terminal::err(&message.text);
            terminal::err("Job not updated");
            return Ok(FAILURE);
        }
        Err(error) if error.is_outcome_unknown() => return Err(error.into()),
        Err(error) if matches!(error, Error::Status { .. }) => return Err(error).context("the job was rejected"),
        Err(error) => return Err(error).context("cannot send the job"),
    };
    print_warnings(context.style, &response.warnings);
    args.ui.open(&context, Page::Job(job.id.as_str()));
    if job.multiregion.is_some() && !args.detach {
        return monitor::regions(&context, &job, &response.eval_id, args.verbose).await;
    }
    if args.detach || job.is_periodic() || job.is_parameterized() {
        terminal::line("Job registration successful");
        if let Some(next) = job.next_launch(now()) {
            let time = time_nanos(next.0);
            let left = from_now(next.0);
            terminal::line(format!("Approximate next launch time: {time} ({left})"));
        }
        return follow(&context, &response.eval_id, true, args.verbose).await;
    }
    let code = follow(&context, &response.eval_id, false, args.verbose).await?;
    if code == SUCCESS && !job.is_batch() {
        let mut urls = Pairs::new();
        routes::add_urls(&context, job.id.as_str(), &mut urls).await;
        terminal::out(urls.render());
    }
    Ok(code)
}
