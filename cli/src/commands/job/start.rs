//! `orch job start`.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use orch_api::client::QueryOptions;
use orch_api::job::JobRegisterRequest;

use super::{follow, print_warnings};
use crate::context::Context;
use crate::exit::{CommandResult, SUCCESS};
use crate::output::Verbose;
use crate::{resolve, retry};

#[derive(Debug, clap::Args)]
pub(crate) struct JobStartArgs {
    /// IDs of stopped jobs, or unique prefixes of them
    #[arg(required = true)]
    jobs: Vec<String>,
    /// Do not wait for the deployment; print the evaluation ID and exit
    #[arg(long)]
    detach: bool,
    #[command(flatten)]
    verbose: Verbose,
}

pub(crate) async fn run(context: &Context, args: JobStartArgs) -> CommandResult {
    let mut worst = SUCCESS;
    for given in &args.jobs {
        let found = resolve::job(context, given).await?;
        let context = context.in_namespace(&found.namespace);
        let (mut job, _) = context.client.job(&found.id, &QueryOptions::default()).await?;
        if !job.stop {
            bail!("Job {:?} has not been stopped", found.id);
        }
        job.stop = false;
        let submission = match context.client.job_submission(&found.id, job.version, &QueryOptions::default()).await {
            Ok((submission, _)) => Some(submission),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error.into()),
        };
        let job = Arc::new(job);
        let request = JobRegisterRequest { job: Some(Arc::clone(&job)), submission, ..JobRegisterRequest::default() };
        let earlier = crate::monitor::present_rollout(&context, &job).await;
        let register = async || context.client.register_job(&request).await;
        let started = retry::idempotent_write(register).await;
        let response = started.with_context(|| format!("cannot start job {:?}", found.id))?;
        print_warnings(context.style, &response.warnings);
        // Only the start after a stop in all regions begins a rollout.
        let is_rollout = crate::monitor::present_rollout(&context, &job).await != earlier;
        worst = worst.max(match is_rollout && !args.detach {
            true => crate::monitor::regions(&context, &job, &response.eval_id, args.verbose).await?,
            false => follow(&context, &response.eval_id, args.detach, args.verbose).await?,
        });
    }
    Ok(worst)
}
