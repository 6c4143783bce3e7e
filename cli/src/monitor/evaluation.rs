//! Follows an evaluation, the allocations that it places, and its deployment.

use std::collections::BTreeMap;
use std::time::Duration;

use orch_api::client::QueryOptions;
use orch_api::{AllocListStub, Deployment, Evaluation};
use orch_model::allocation::ClientStatus;
use orch_model::evaluation::EvalStatus;
use tokio::time::Instant;

use super::{Problem, WAIT, deployment, heading, step, steps};
use crate::context::Context;
use crate::exit::{CommandResult, FAILURE, NOT_PLACED, SUCCESS};
use crate::output::Verbose;
use crate::views::{placement, reasons};
use crate::{retry, terminal};

/// Time to wait until the placed allocations run.
const START_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Time between two requests for the problem of allocations that have not started.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(1);

/// Follows the evaluation `id` and its follow-ups. The exit code is a failure unless all allocations were placed.
pub(crate) async fn evaluation(context: &Context, id: &str, verbose: Verbose) -> CommandResult {
    follow(context, id, Until::EvaluationsEnd, verbose).await
}

/// Follows the evaluation `id`, then the deployment that it started or continued, whose result decides the exit code.
pub(crate) async fn rollout(context: &Context, id: &str, verbose: Verbose) -> CommandResult {
    follow(context, id, Until::DeploymentEnds, verbose).await
}

/// Where to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Until {
    EvaluationsEnd,
    DeploymentEnds,
}

async fn follow(context: &Context, id: &str, until: Until, verbose: Verbose) -> CommandResult {
    let mut monitor = Monitor { context, verbose, printed: BTreeMap::new() };
    let mut id = id.to_owned();
    loop {
        heading(&format!("Monitoring evaluation \"{}\"", verbose.id(&id)));
        let eval = monitor.follow(&id).await?;
        let next = match until {
            Until::EvaluationsEnd => None,
            Until::DeploymentEnds => deployment_of(context, &eval).await?,
        };
        match &next {
            Some(deployment) => step(&format!("Evaluation within deployment: \"{}\"", verbose.id(&deployment.id))),
            None => monitor.wait_started(&eval).await?,
        }
        let code = monitor.print_result(&eval);
        if let Some(next) = next {
            return deployment(context, &next.id, WAIT, verbose).await;
        }
        if code == NOT_PLACED {
            explain_unplaced(context, &eval).await;
        }
        if eval.next_eval.is_empty() || eval.wait_until.0.0 > 0 {
            return Ok(code);
        }
        id = eval.next_eval;
    }
}

/// Prints the sentence of `job why`.
async fn explain_unplaced(context: &Context, eval: &Evaluation) {
    let Ok(why) = context.job_reasons(&eval.job_id).await else { return };
    if why.groups.iter().any(|group| group.unplaced > 0) {
        steps(&format!("{}\n{}", reasons::sentence(&why.summary), reasons::next_step(&why.summary.command)));
    }
}

/// The deployment that an evaluation started or continued; `None` if its job has none, or no room at all.
async fn deployment_of(context: &Context, eval: &Evaluation) -> anyhow::Result<Option<Deployment>> {
    if eval.job_id.is_empty() {
        return Ok(None);
    }
    let options = QueryOptions::default();
    let read = async || context.client.job_deployments(&eval.job_id, false, &options).await;
    let (deployments, _) = retry::read(read).await?;
    // Without any room, it could wait for ever.
    let is_worth_waiting = |deployment: &Deployment| eval.failed_tg_allocs.is_empty() || super::has_placed(deployment);
    Ok(started_or_active(deployments, eval.create_index).filter(is_worth_waiting))
}

/// The first of `deployments` that was created at `index` or later, else the active one.
fn started_or_active(deployments: Vec<Deployment>, index: u64) -> Option<Deployment> {
    let (since, before): (Vec<_>, Vec<_>) =
        deployments.into_iter().partition(|deployment| deployment.create_index >= index);
    let first = since.into_iter().min_by_key(|deployment| deployment.create_index);
    first.or_else(|| before.into_iter().find(|deployment| deployment.status.is_active()))
}

struct Monitor<'c> {
    context: &'c Context,
    verbose: Verbose,
    /// Last printed status of each allocation.
    printed: BTreeMap<String, ClientStatus>,
}

impl Monitor<'_> {
    /// Prints progress until the evaluation has ended or is blocked.
    async fn follow(&mut self, id: &str) -> anyhow::Result<Evaluation> {
        let mut options = QueryOptions { wait: Some(WAIT), ..QueryOptions::default() };
        let mut status: Option<EvalStatus> = None;
        loop {
            let (eval, meta) = retry::read(async || self.context.client.evaluation(id, &options).await).await?;
            match status {
                None => self.print_trigger(&eval),
                Some(before) if before != eval.status => {
                    step(&format!("Evaluation status changed: \"{before}\" -> \"{}\"", eval.status));
                }
                Some(_) => {}
            }
            status = Some(eval.status);
            self.print_changes(id).await?;
            if eval.status.is_terminal() || eval.status == EvalStatus::Blocked {
                return Ok(eval);
            }
            options.index = meta.index;
        }
    }

    fn print_trigger(&self, eval: &Evaluation) {
        if !eval.node_id.is_empty() {
            step(&format!("Evaluation triggered by node \"{}\"", self.verbose.id(&eval.node_id)));
        } else if !eval.job_id.is_empty() {
            step(&format!("Evaluation triggered by job \"{}\"", eval.job_id));
        }
        if eval.status != EvalStatus::Pending {
            step(&format!("Evaluation status changed: \"pending\" -> \"{}\"", eval.status));
        }
    }

    /// Prints new allocations of the evaluation and changes of their status. Returns whether none is pending.
    async fn print_changes(&mut self, id: &str) -> anyhow::Result<bool> {
        let options = QueryOptions::default();
        let read = async || self.context.client.evaluation_allocations(id, &options).await;
        let (allocs, _) = retry::read(read).await?;
        for alloc in &allocs {
            match self.printed.insert(alloc.id.clone(), alloc.client_status) {
                None => self.print_new(alloc),
                Some(before) if before != alloc.client_status => self.print_change(alloc, before),
                Some(_) => {}
            }
        }
        Ok(allocs.iter().all(|alloc| alloc.client_status != ClientStatus::Pending))
    }

    fn print_new(&self, alloc: &AllocListStub) {
        let verb = if alloc.create_index < alloc.modify_index && alloc.client_status != ClientStatus::Pending {
            "modified"
        } else {
            "created"
        };
        let AllocListStub { id, node_id, task_group, client_status, .. } = alloc;
        let id = self.verbose.id(id);
        let node = self.verbose.id(node_id);
        step(&format!("Allocation \"{id}\" {verb}: node \"{node}\", group \"{task_group}\""));
        if *client_status != ClientStatus::Pending {
            self.print_change(alloc, ClientStatus::Pending);
        }
    }

    fn print_change(&self, alloc: &AllocListStub, before: ClientStatus) {
        let AllocListStub { id, client_status, client_description, .. } = alloc;
        let why = if client_description.is_empty() { String::new() } else { format!(" ({client_description})") };
        let id = self.verbose.id(id);
        step(&format!("Allocation \"{id}\" status changed: \"{before}\" -> \"{client_status}\"{why}"));
    }

    /// Waits until the placed allocations run, have ended or have a problem, at most [`START_TIMEOUT`].
    async fn wait_started(&mut self, eval: &Evaluation) -> anyhow::Result<()> {
        let started = Instant::now();
        let mut explain_at = started + EXPLAIN_INTERVAL;
        loop {
            let have_started = self.print_changes(&eval.id).await?;
            let has_failed = self.printed.values().any(|status| *status == ClientStatus::Failed);
            if has_failed || Instant::now() >= explain_at {
                explain_at = Instant::now() + EXPLAIN_INTERVAL;
                // Allocations without a node are reported with the evaluation.
                let problem = Problem::of_job(self.context, &eval.job_id, None).await;
                if let Some(problem) = problem.filter(|problem| problem.cause.is_some()) {
                    steps(&problem.render(self.context.style));
                    return Ok(());
                }
            }
            if have_started {
                return Ok(());
            }
            if started.elapsed() >= START_TIMEOUT {
                step("Some allocations have not started yet; see `orch job status`");
                return Ok(());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Prints how the evaluation ended, and which groups could not be placed. Returns the exit code.
    fn print_result(&self, eval: &Evaluation) -> u8 {
        let id = self.verbose.id(&eval.id);
        if eval.failed_tg_allocs.is_empty() {
            let why = match eval.status_description.as_str() {
                "" => String::new(),
                text => format!(" ({text})"),
            };
            heading(&format!("Evaluation \"{id}\" finished with status \"{}\"{why}", eval.status));
            return if eval.status == EvalStatus::Failed { FAILURE } else { SUCCESS };
        }
        heading(&format!(
            "Evaluation \"{id}\" finished with status \"{}\" but failed to place all allocations:",
            eval.status
        ));
        for (group, metric) in &eval.failed_tg_allocs {
            terminal::line(placement::failed_group(group, metric, "    "));
            if self.verbose.on
                && let Some(scores) = placement::scores(metric, self.context.style)
            {
                terminal::line(scores);
            }
        }
        if !eval.blocked_eval.is_empty() {
            let blocked = self.verbose.id(&eval.blocked_eval);
            terminal::line(format!("    Evaluation \"{blocked}\" waiting for additional capacity to place remainder"));
        }
        NOT_PLACED
    }
}

#[cfg(test)]
mod tests {
    use orch_model::deployment::DeploymentStatus;

    use super::*;

    #[test]
    fn the_deployment_that_an_evaluation_started_comes_before_the_active_one() {
        let of = |create_index: u64, status: DeploymentStatus| Deployment {
            create_index,
            status,
            id: create_index.to_string(),
            ..Deployment::default()
        };
        let id = |found: Option<Deployment>| found.map(|deployment| deployment.id);
        let ended = of(5, DeploymentStatus::Successful);
        let active = of(8, DeploymentStatus::Paused);
        let newer = of(20, DeploymentStatus::Failed);
        let newest = of(30, DeploymentStatus::Running);
        assert_eq!(id(started_or_active(vec![ended.clone(), newer, newest], 12)).as_deref(), Some("20"));
        assert_eq!(id(started_or_active(vec![ended.clone(), active], 12)).as_deref(), Some("8"));
        assert_eq!(id(started_or_active(vec![ended], 12)), None);
    }
}
