//! `orch job dispatch`.

use std::io::Read as _;

use anyhow::Context as _;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use orch_api::client::QueryOptions;
use orch_api::job::JobDispatchRequest;
use orch_model::job::JobStatus;

use super::follow;
use crate::browser::{Page, UiFlag};
use crate::commands::key_value;
use crate::context::Context;
use crate::exit::{CommandResult, JOB_FAILED, SUCCESS};
use crate::output::{Pairs, Verbose};
use crate::views::reasons::sentence;
use crate::{resolve, retry, terminal};

#[derive(Debug, clap::Args)]
pub(crate) struct JobDispatchArgs {
    /// ID of a parameterized job, or a unique prefix of it
    job: String,
    /// File with the payload; - reads standard input
    payload: Option<String>,
    /// Metadata for the new job; can be repeated
    #[arg(long, value_name = "key=value")]
    meta: Vec<String>,
    /// Return the job that was dispatched with the same token, if it still exists
    #[arg(long, value_name = "token", default_value = "", hide_default_value = true)]
    idempotency_token: String,
    /// Text to include in the ID of the new job
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    id_prefix_template: String,
    /// Priority of the new job [default: that of the parameterized job]
    #[arg(long, value_name = "n", default_value_t = 0, hide_default_value = true)]
    priority: i64,
    /// Do not wait until the new job is placed
    #[arg(long)]
    detach: bool,
    /// Wait until the new job has ended, and exit with 2 unless it has completed
    #[arg(long, conflicts_with = "detach")]
    wait: bool,
    #[command(flatten)]
    verbose: Verbose,
    #[command(flatten)]
    ui: UiFlag,
}

pub(crate) async fn run(context: &Context, args: JobDispatchArgs) -> CommandResult {
    let meta = args.meta.iter().map(|pair| key_value("-meta", pair)).collect::<Result<_, _>>()?;
    let payload = args.payload.as_deref().map(read_payload).transpose()?;
    let found = resolve::job(context, &args.job).await?;
    let context = context.in_namespace(&found.namespace);
    let request = JobDispatchRequest {
        payload: payload.map(|bytes| BASE64_STANDARD.encode(bytes)),
        meta,
        id_prefix_template: args.id_prefix_template,
        priority: args.priority,
        ..JobDispatchRequest::default()
    };
    let token = &args.idempotency_token;
    let dispatch = async || context.client.dispatch_job(&found.id, &request, token).await;
    let response =
        if token.is_empty() { retry::write(dispatch).await } else { retry::idempotent_write(dispatch).await };
    let response = response.with_context(|| format!("cannot dispatch job {:?}", found.id))?;
    let mut pairs = Pairs::new();
    pairs.add("Dispatched Job ID", &response.dispatched_job_id);
    if !response.eval_id.is_empty() {
        pairs.add("Evaluation ID", args.verbose.id(&response.eval_id));
    }
    terminal::out(pairs.render());
    args.ui.open(&context, Page::Job(&response.dispatched_job_id));
    if args.detach {
        return Ok(SUCCESS);
    }
    let placed = follow(&context, &response.eval_id, false, args.verbose).await?;
    if args.wait { wait_for_end(&context, &response.dispatched_job_id).await } else { Ok(placed) }
}

async fn wait_for_end(context: &Context, id: &str) -> CommandResult {
    let mut options = QueryOptions { prefix: id.to_owned(), ..QueryOptions::default() };
    loop {
        let (jobs, meta) = retry::read(async || context.client.jobs(&options).await).await?;
        let job = jobs.iter().find(|job| job.id == id).with_context(|| format!("job {id:?} was purged"))?;
        if job.status == JobStatus::Dead {
            break;
        }
        options.index = meta.index;
    }
    let reasons = retry::read(async || context.job_reasons(id).await).await?;
    if !reasons.has_succeeded() {
        terminal::err(format!("Job {id:?} did not complete: {}", sentence(&reasons.summary)));
        return Ok(JOB_FAILED);
    }
    terminal::line(format!("Job {id:?} has completed"));
    Ok(SUCCESS)
}

fn read_payload(path: &str) -> anyhow::Result<Vec<u8>> {
    if path == "-" {
        let mut bytes = Vec::new();
        std::io::stdin().read_to_end(&mut bytes).context("cannot read the payload from standard input")?;
        return Ok(bytes);
    }
    std::fs::read(path).with_context(|| format!("cannot read the payload from {path}"))
}
