//! The problem of a job or deployment that a command shows while it waits, with the last output of a crashed task.

use std::time::Duration;

use orch_api::Deployment;
use orch_api::client::{LogOptions, QueryOptions};
use orch_api::why::{Cause, Reason};
use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;

use crate::context::Context;
use crate::output::{Style, printable};
use crate::views::reasons;

const LOG_LINES: usize = 5;
const LOG_BYTES: u64 = 2048;
/// The node may be unreachable, which must not hold up the command.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// Why allocations do not become healthy.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Problem {
    pub(super) reason: Reason,
    /// `None` if allocations have no node.
    pub(super) cause: Option<Cause>,
    /// The last lines that the task has written before it exited.
    output: Vec<String>,
    /// How the deployment ends if the problem lasts.
    outlook: Option<Reason>,
}

impl Problem {
    /// The present problem of a job. `known` is the last problem, whose log is not read again.
    ///
    /// Errors count as no problem: a token may lack `read-logs`.
    pub(crate) async fn of_job(context: &Context, job: &str, known: Option<&Self>) -> Option<Self> {
        let reasons = context.job_reasons(job).await.ok()?;
        let outlook = reasons.failing_deployment;
        let is_held = reasons.groups.iter().any(|group| group.unplaced > 0 || group.stage == "waiting");
        if reasons.cause.is_none() && outlook.is_none() && !is_held {
            return None;
        }
        let output =
            match (known.filter(|known| known.cause == reasons.cause && !known.output.is_empty()), &reasons.cause) {
                (Some(known), _) => known.output.clone(),
                (None, Some(cause)) => last_output(context, cause).await,
                (None, None) => Vec::new(),
            };
        Some(Self { reason: reasons.summary, cause: reasons.cause, output, outlook })
    }

    /// The problem that holds up a deployment, or that has made it fail.
    pub(crate) async fn of_deployment(
        context: &Context,
        deployment: &Deployment,
        known: Option<&Self>,
    ) -> Option<Self> {
        match deployment.status {
            DeploymentStatus::Running | DeploymentStatus::Paused => {
                Self::of_job(context, &deployment.job_id, known).await
            }
            // The job may be at another version by now.
            DeploymentStatus::Failed => Self::of_newest_failure(context, &deployment.id, known).await,
            DeploymentStatus::Successful | DeploymentStatus::Cancelled => None,
        }
    }

    async fn of_newest_failure(context: &Context, deployment: &str, known: Option<&Self>) -> Option<Self> {
        let (allocs, _) = context.client.deployment_allocations(deployment, &QueryOptions::default()).await.ok()?;
        // While the deployment ran, the job's problem may have belonged to an earlier version.
        let seen = known.and_then(|known| known.cause.clone());
        let seen = seen.filter(|cause| allocs.iter().any(|alloc| alloc.id == cause.allocation));
        let failed = allocs.into_iter().filter(|alloc| {
            alloc.client_status == ClientStatus::Failed
                || alloc.deployment_status.as_ref().is_none_or(|status| status.healthy != Some(true))
        });
        let newest = failed.max_by_key(|alloc| (alloc.client_status == ClientStatus::Failed, alloc.create_index))?;
        let stored = context.allocation_reasons(&newest.id).await.ok()?.cause;
        // The result of a check is gone once its allocation has stopped.
        let cause = if stored.as_ref().is_some_and(|cause| cause.has_exited) { stored } else { seen.or(stored) }?;
        let reason = Reason { text: cause.text.clone(), command: cause.command.clone(), ..Reason::default() };
        Some(Self { reason, output: last_output(context, &cause).await, cause: Some(cause), outlook: None })
    }

    /// Whether a task has crashed or is unhealthy, as opposed to waiting.
    pub(crate) fn has_cause(&self) -> bool {
        self.cause.as_ref().is_some_and(|cause| cause.has_exited) || self.outlook.is_some()
    }

    /// The reason, the task's output, the outlook and their commands, a line each.
    pub(crate) fn render(&self, style: Style) -> String {
        self.render_after(None, style)
    }

    /// Like [`Self::render`], without the parts that were shown for `earlier`.
    pub(crate) fn render_after(&self, earlier: Option<&Self>, style: Style) -> String {
        let Self { reason, output, outlook, cause: _ } = self;
        let mut text = String::new();
        if earlier.is_none_or(|earlier| !earlier.reason.text.starts_with(&reason.text)) {
            text = format!("{}\n", style.red(&reasons::sentence(reason)));
        }
        // A task that crashes again appends the same lines.
        if earlier.is_none_or(|earlier| earlier.output.last() != output.last()) {
            text.extend(output.iter().map(|line| format!("  | {line}\n")));
        }
        if earlier.is_none_or(|earlier| earlier.reason.command != reason.command) {
            text.push_str(&reasons::next_step(&reason.command));
        }
        if let Some(outlook) = outlook.as_ref().filter(|_| earlier.is_none_or(|earlier| earlier.outlook != *outlook)) {
            text.push_str(&format!("{}\n", style.yellow(&reasons::sentence(outlook))));
            text.push_str(&format!("To end it now: {}\n", printable(outlook.command.clone())));
        }
        text
    }
}

/// The end of stderr, or else of stdout, of a task that has exited.
async fn last_output(context: &Context, cause: &Cause) -> Vec<String> {
    for kind in ["stderr", "stdout"].into_iter().filter(|_| cause.has_exited) {
        let Ok(Ok(bytes)) = tokio::time::timeout(LOG_TIMEOUT, end_of_log(context, cause, kind)).await else { break };
        let text = String::from_utf8_lossy(&bytes);
        let lines: Vec<_> = text.lines().filter(|line| !line.trim().is_empty()).collect();
        if !lines.is_empty() {
            let last = &lines[lines.len().saturating_sub(LOG_LINES)..];
            return last.iter().map(|line| printable(line.replace('\t', "    "))).collect();
        }
    }
    Vec::new()
}

async fn end_of_log(context: &Context, cause: &Cause, kind: &str) -> anyhow::Result<Vec<u8>> {
    let task = cause.task.clone();
    let kind = kind.to_owned();
    let options = LogOptions { task, kind, origin: "end".to_owned(), offset: LOG_BYTES, follow: false };
    let mut frames = context.client.logs(&cause.allocation, &options).await?;
    let mut bytes = Vec::new();
    while let Some(frame) = frames.next().await? {
        bytes.extend_from_slice(&frame.data.0);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_outlook_of_a_deployment_is_news_once() {
        let reason =
            |text: &str, command: &str| Reason { text: text.into(), command: command.into(), ..Reason::default() };
        let unready =
            Problem { reason: reason("404", "orch alloc checks 1"), cause: None, output: Vec::new(), outlook: None };
        let unhealthy = Problem { outlook: Some(reason("It fails", "orch deployment fail 2")), ..unready.clone() };
        assert_eq!(
            unhealthy.render_after(Some(&unready), Style::Plain),
            "It fails\nTo end it now: orch deployment fail 2\n"
        );
        assert_eq!(unhealthy.render_after(Some(&unhealthy), Style::Plain), "");
    }
}
