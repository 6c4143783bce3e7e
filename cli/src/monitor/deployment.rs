//! Follows a deployment, and the one that rolls it back if it fails.

use std::time::Duration;

use orch_api::Deployment;
use orch_api::client::QueryOptions;
use orch_model::deployment::DeploymentStatus;
use tokio::time::Instant;

use super::problem::Problem;
use super::progress::{Progress, Snapshot};
use super::screen::Screen;
use super::{heading, now, step};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, SUCCESS};
use crate::output::{Verbose, printable};
use crate::views::allocations;
use crate::{retry, terminal};

/// Time to wait for the deployment of a rollback.
const ROLLBACK_TIMEOUT: Duration = Duration::from_secs(10);
/// Shortest time between two requests for the problem of a deployment.
const EXPLAIN_PAUSE: Duration = Duration::from_millis(500);
/// Follows the deployment `id` to its end. If the job is rolled back, follows that deployment as well.
///
/// `wait` is the longest time between two requests. The exit code is a failure unless the deployment `id` succeeds.
pub(crate) async fn deployment(context: &Context, id: &str, wait: Duration, verbose: Verbose) -> CommandResult {
    let (first, problem) = follow(context, id, wait, verbose).await?;
    if first.status == DeploymentStatus::Successful {
        return Ok(SUCCESS);
    }
    let mut last = first.clone();
    while last.reverted_to.is_some() {
        let Some(next) = rollback_of(context, &last).await? else {
            step("The deployment of the rollback has not started yet; see `orch job status`");
            break;
        };
        (last, _) = follow(context, &next.id, wait, verbose).await?;
    }
    if first.status == DeploymentStatus::Failed {
        heading(&context.style.red(&failure(&first, problem.as_ref(), &last)));
    }
    Ok(FAILURE)
}

/// Shows the deployment until it has ended. Returns it with its last problem.
async fn follow(
    context: &Context,
    id: &str,
    wait: Duration,
    verbose: Verbose,
) -> anyhow::Result<(Deployment, Option<Problem>)> {
    heading(&format!("Monitoring deployment \"{}\"", verbose.id(id)));
    let mut options = QueryOptions { wait: Some(wait), ..QueryOptions::default() };
    let mut progress = Progress::for_stdout();
    let mut problem = None;
    let mut last_problem = None;
    let mut asked = None::<Instant>;
    loop {
        let (deployment, meta) = retry::read(async || context.client.deployment(id, &options).await).await?;
        let has_ended = deployment.status.is_terminal();
        // A large deployment changes many times a second, and each explanation visits all its allocations.
        if has_ended || asked.is_none_or(|asked| asked.elapsed() >= EXPLAIN_PAUSE) {
            problem = Problem::of_deployment(context, &deployment, last_problem.as_ref()).await;
            last_problem = problem.clone().or(last_problem);
            asked = Some(Instant::now());
        }
        let time = now();
        let style = context.style;
        let screen = Screen::of_stdout();
        let shown =
            Snapshot { time: &time, deployment: &deployment, problem: problem.as_ref(), verbose, style, screen };
        terminal::raw(progress.render(&shown));
        if has_ended {
            if verbose.on {
                print_allocations(context, id, verbose).await?;
            }
            heading(&summary(&deployment, verbose));
            return Ok((deployment, last_problem));
        }
        options.index = meta.index;
    }
}

/// The last line after a failed deployment. `last` is that deployment again, or its rollback.
fn failure(failed: &Deployment, problem: Option<&Problem>, last: &Deployment) -> String {
    let mut text = format!("Version {} failed", failed.job_version);
    // The canaries of a failed analysis were healthy, so their last problem was a passing state of their start.
    let mut analyses = failed.task_groups.values().filter_map(|group| group.analysis.as_ref());
    if let Some(analysis) = analyses.find(|analysis| !analysis.failure.is_empty()) {
        text.push_str(&format!(" ({})", printable(analysis.failure.clone())));
    } else if let Some(problem) = problem {
        let cause = problem.cause.as_ref().map_or(&problem.reason.text, |cause| &cause.text);
        text.push_str(&format!(" ({})", printable(cause.clone())));
    }
    if let Some(stable) = failed.reverted_to
        && last.id != failed.id
    {
        let outcome = if last.status == DeploymentStatus::Successful { "runs again" } else { "could not be restored" };
        text.push_str(&format!("; version {stable} {outcome}"));
    }
    text
}

async fn print_allocations(context: &Context, id: &str, verbose: Verbose) -> anyhow::Result<()> {
    let options = QueryOptions::default();
    let (allocs, _) = retry::read(async || context.client.deployment_allocations(id, &options).await).await?;
    if !allocs.is_empty() {
        let table = allocations::table(allocs, verbose).render(context.style);
        terminal::out(format!("{}\n{table}\n", context.style.bold("Allocations")));
    }
    Ok(())
}

fn summary(ended: &Deployment, verbose: Verbose) -> String {
    let Deployment { id, status, status_description, .. } = ended;
    let id = verbose.id(id);
    format!("Deployment \"{id}\" finished with status \"{status}\" ({status_description})")
}

/// Waits for the deployment that rolls the job back; `None` if it does not start in time.
async fn rollback_of(context: &Context, failed: &Deployment) -> anyhow::Result<Option<Deployment>> {
    let deadline = Instant::now() + ROLLBACK_TIMEOUT;
    let mut options = QueryOptions { wait: Some(super::WAIT), ..QueryOptions::default() };
    loop {
        let read = async || context.client.job_deployments(&failed.job_id, false, &options).await;
        let (deployments, meta) = retry::read(read).await?;
        let newer = deployments.into_iter().filter(|deployment| deployment.create_index > failed.create_index);
        if let Some(next) = newer.min_by_key(|deployment| deployment.create_index) {
            return Ok(Some(next));
        }
        if Instant::now() >= deadline {
            return Ok(None);
        }
        options.index = meta.index;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::views::deployments::tests::{SHORT, deployment};

    #[test]
    fn the_restored_version_is_named() {
        let failed = Deployment { job_version: 4, reverted_to: Some(3), ..deployment() };
        let rollback = Deployment { id: "next".into(), status: DeploymentStatus::Successful, ..deployment() };
        assert_eq!(failure(&failed, None, &rollback), "Version 4 failed; version 3 runs again");
    }

    #[test]
    fn the_summary_has_the_description() {
        let status_description = "Failed due to progress deadline - rolling back to job version 3".to_owned();
        let rolled = Deployment { status: DeploymentStatus::Failed, status_description, ..deployment() };
        assert_eq!(
            summary(&rolled, SHORT),
            "Deployment \"1a2b3c4d\" finished with status \"failed\" (Failed due to progress deadline - rolling back to job \
             version 3)"
        );
    }

    #[test]
    fn a_failed_analysis_is_the_cause_of_its_deployment() {
        let mut failed = Deployment { job_version: 4, ..deployment() };
        for group in failed.task_groups.values_mut() {
            group.analysis.get_or_insert_default().failure = "5 of 5 failed".into();
        }
        assert_eq!(failure(&failed, None, &failed), "Version 4 failed (5 of 5 failed)");
    }
}
