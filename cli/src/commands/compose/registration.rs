//! Registers the jobs of a project without undoing what other commands have written meanwhile.

use std::sync::Arc;

use anyhow::{Context as _, anyhow, ensure};
use orch_api::JobSubmission;
use orch_api::client::{ErrorKind, QueryOptions};
use orch_api::job::{JobPlanRequest, JobRegisterRequest};
use orch_model::diff::{DiffType, same_spec};
use orch_model::{Job, StateIndex};

use crate::commands::imported::registration_error;
use crate::context::Context;
use crate::{retry, terminal};

/// Registers `job` in place of `base`, the stored job that it was derived from. Prints its warnings, and returns the ID
/// of its evaluation. Fails if another command has changed the job since `base` was read.
pub(super) async fn register(
    context: &Context,
    job: Job,
    base: Option<&Job>,
    submission: Option<JobSubmission>,
) -> anyhow::Result<String> {
    let job = Arc::new(job);
    let mut request = JobRegisterRequest {
        job: Some(Arc::clone(&job)),
        submission,
        enforce_index: true,
        job_modify_index: base.map_or(0, |base| base.job_modify_index.0),
        ..JobRegisterRequest::default()
    };
    loop {
        let error = match retry::idempotent_write(async || context.client.register_job(&request).await).await {
            Ok(response) => {
                if !response.warnings.is_empty() {
                    terminal::err(context.style.yellow(response.warnings.trim_end()));
                }
                return Ok(response.eval_id);
            }
            Err(error) if error.kind() == ErrorKind::Conflict => error,
            Err(error) => return Err(registration_error(error, &job)),
        };
        let current = read(context, &job).await?.ok_or_else(|| conflict(&job))?;
        if current.job_modify_index.0 == request.job_modify_index {
            return Err(registration_error(error, &job));
        }
        // A new index is not always another command's change. The servers write a version for each changed secret, and
        // an attempt whose response was lost may have succeeded.
        let is_harmless = base.is_some_and(|base| is_same(base, &current)) || equals(context, &job, &current).await?;
        ensure!(is_harmless, conflict(&job));
        request.job_modify_index = current.job_modify_index.0;
    }
}

/// Fails if another command has changed the job since `base` was read. For writes that take no index.
pub(super) async fn ensure_unchanged(context: &Context, base: &Job) -> anyhow::Result<()> {
    let current = read(context, base).await?;
    ensure!(current.is_none_or(|current| is_same(base, &current)), conflict(base));
    Ok(())
}

fn conflict(job: &Job) -> anyhow::Error {
    anyhow!("the job {:?} has changed while this command ran, and stays as it now is: run the command again", job.name)
}

async fn read(context: &Context, job: &Job) -> anyhow::Result<Option<Job>> {
    match retry::read(async || context.client.job(job.id.as_str(), &QueryOptions::default()).await).await {
        Err(error) if error.is_not_found() => Ok(None),
        found => Ok(Some(found.with_context(|| format!("cannot read the job {:?}", job.name))?.0)),
    }
}

/// Whether two stored versions differ only in what the servers set.
fn is_same(base: &Job, current: &Job) -> bool {
    let unpinned = |job: &Job| {
        let mut job = job.clone();
        job.pin_variables(|_, _| StateIndex::default());
        job
    };
    same_spec(&unpinned(base), &unpinned(current))
}

/// Whether registering `job` would leave `current` as it is. Only the servers know the defaults that `job` gets.
async fn equals(context: &Context, job: &Arc<Job>, current: &Job) -> anyhow::Result<bool> {
    let request = JobPlanRequest { job: Some(Arc::clone(job)), diff: true, policy_override: false };
    let plan = retry::read(async || context.client.plan_job(job.id.as_str(), &request).await).await;
    let plan = plan.with_context(|| format!("cannot compare the job {:?} with the stored one", job.name))?;
    Ok(job.stop == current.stop
        && plan.job_modify_index == current.job_modify_index.0
        && plan.diff.is_some_and(|diff| diff.r#type == DiffType::None))
}
