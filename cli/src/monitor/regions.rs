//! Follows the rollout of a multiregion job through its regions.

use orch_api::client::QueryOptions;
use orch_api::region::JobRegion;
use orch_model::Job;

use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, NOT_PLACED, SUCCESS};
use crate::output::{Verbose, printable};
use crate::retry;

/// Follows the evaluation `eval`, which a region has if its turn is first, and then all regions.
pub(crate) async fn regions(context: &Context, job: &Job, eval: &str, verbose: Verbose) -> CommandResult {
    let mut context = context.clone();
    let rollout = present_rollout(&context, job).await;
    if rollout.is_none() {
        // The agent's region is not one of the job's, and has passed the rollout on.
        let (joined, _) = context.client.joined_regions(&QueryOptions::default()).await.unwrap_or_default();
        let is_away = |name: &&str| joined.iter().any(|region| region.name == *name && region.status == "away");
        context = context.in_region(job.regions().min_by_key(is_away).unwrap_or_default());
    }
    // The deployment of a job without room would be awaited for ever.
    if !eval.is_empty() && super::rollout(&context, eval, verbose).await? == NOT_PLACED {
        return Ok(NOT_PLACED);
    }
    follow(&context, job.id.as_str(), rollout).await
}

/// The ID of the newest rollout of a multiregion job, if the agent's region knows one.
pub(crate) async fn present_rollout(context: &Context, job: &Job) -> Option<String> {
    job.multiregion.as_ref()?;
    let read = async || context.client.job_regions(job.id.as_str(), &QueryOptions::default()).await;
    retry::read(read).await.ok()?.0.into_iter().next().map(|region| region.rollout)
}

/// Prints each change until no reachable region deploys or waits for its turn. A region that is away is no failure.
pub(crate) async fn region_changes(context: &Context, job: &str) -> CommandResult {
    follow(context, job, None).await
}

/// Follows `rollout`, or else the present one.
async fn follow(context: &Context, job: &str, mut rollout: Option<String>) -> CommandResult {
    let mut shown = Vec::new();
    let mut options = QueryOptions::default();
    loop {
        let (regions, meta) = retry::read(async || context.client.job_regions(job, &options).await).await?;
        if regions.first().is_some_and(|first| *rollout.get_or_insert_with(|| first.rollout.clone()) != first.rollout) {
            super::heading("Another run or stop of the job has taken the place of this one");
            return Ok(FAILURE);
        }
        for JobRegion { name, status, description, .. } in regions.iter().filter(|region| !shown.contains(*region)) {
            let separator = if description.is_empty() { "" } else { ": " };
            super::heading(&printable(format!("Region {name:?} is {status}{separator}{description}")));
        }
        let has = |statuses: &[&str]| regions.iter().any(|region| statuses.contains(&region.status.as_str()));
        if !has(&["pending", "running"]) {
            return Ok(if has(&["failed", "halted", "aborted", "refused", "superseded"]) { FAILURE } else { SUCCESS });
        }
        (shown, options) = (regions, QueryOptions::after(meta.index));
    }
}
