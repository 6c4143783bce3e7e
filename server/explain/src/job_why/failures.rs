//! The problems of a group's allocations, and what happens next.

use std::collections::BTreeMap;

use orch_api::why::{Reason, ReasonCode};
use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::{EvalStatus, Trigger};
use orch_model::{Allocation, Nanos, Timestamp};
use orch_scheduler::reconcile::reschedule_due;

use super::group::Group;
use super::warm_up::is_warming_up;
use crate::alloc_why::cause::{Problem, ProblemKind, problem_of};
use crate::wording::{count, verb};

/// Different problems of a group that are named.
const MAX_FAILURES: usize = 5;

/// Allocations with the same problem and the same outlook.
struct SameProblem {
    outlook: Outlook,
    number: usize,
    /// Whether the newest of them has the job's current version.
    is_current: bool,
    /// When the first of them restarts or is replaced.
    at: Timestamp,
    problem: Option<Problem>,
}

/// One reason for such allocations.
pub(super) struct Failure {
    pub(super) reason: Reason,
    /// That of the newest allocation; `None` if its node has not said why it failed.
    pub(super) problem: Option<Problem>,
}

/// What happens next to an allocation with a problem.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Outlook {
    Abandoned(&'static str),
    Replacement,
    Restart,
    Unready,
    Unchanged,
}

impl Group<'_> {
    /// Failures of the current version come first, and among them the most frequent.
    pub(super) fn failures(&self) -> Vec<Failure> {
        let mut troubled = Vec::new();
        // A new version of a batch job runs again, without replacing what has ended.
        let is_past = |alloc: &Allocation| {
            self.job.is_batch() && alloc.job.version < self.job.version && alloc.is_client_terminal()
        };
        for alloc in self
            .allocs
            .iter()
            .filter(|alloc| self.state.is_latest(alloc) && !alloc.desired.is_stop() && !is_past(alloc))
        {
            let problem = problem_of(alloc, self.audience, self.now)
                .map(|problem| problem.with_volume_command(self.state, alloc));
            let problem =
                problem.filter(|problem| problem.kind != ProblemKind::Check || !is_warming_up(alloc, self.now));
            troubled.extend(self.outlook(alloc, problem.as_ref()).map(|next| (alloc, problem, next)));
        }
        troubled.sort_by_key(|(alloc, ..)| std::cmp::Reverse(alloc.create_index));
        let mut by_text: BTreeMap<(Outlook, Option<String>), SameProblem> = BTreeMap::new();
        for (alloc, problem, (outlook, at)) in troubled {
            let is_current = alloc.job.version == self.job.version;
            let text = problem.as_ref().map(|problem| problem.cause.text.clone());
            let alike =
                by_text.entry((outlook, text)).or_insert(SameProblem { outlook, number: 0, is_current, at, problem });
            (alike.number, alike.at) = (alike.number + 1, alike.at.min(at));
        }
        let mut all: Vec<_> = by_text.into_values().collect();
        all.sort_by_key(|alike| std::cmp::Reverse((alike.is_current, alike.number)));
        all.into_iter().take(MAX_FAILURES).map(|alike| self.failure(alike)).collect()
    }

    fn outlook(&self, alloc: &Allocation, problem: Option<&Problem>) -> Option<(Outlook, Timestamp)> {
        match (alloc.client_status, problem) {
            (ClientStatus::Failed, _) => Some(match self.replacement_due(alloc) {
                Ok(due) => (Outlook::Replacement, due),
                Err(obstacle) => (Outlook::Abandoned(obstacle), Timestamp::NONE),
            }),
            (ClientStatus::Complete | ClientStatus::Lost | ClientStatus::Unknown, _) | (_, None) => None,
            (ClientStatus::Pending | ClientStatus::Running, Some(problem)) => Some(match problem.restart_at {
                Some(at) => (Outlook::Restart, at),
                None if problem.kind == ProblemKind::Check => (Outlook::Unready, Timestamp::NONE),
                None => (Outlook::Unchanged, Timestamp::NONE),
            }),
        }
    }

    /// When a failed allocation is replaced, or why it is not.
    fn replacement_due(&self, failed: &Allocation) -> Result<Timestamp, &'static str> {
        let deployment = self.deployment.filter(|deployment| failed.deployment_id == Some(deployment.id));
        let rollout = deployment.and_then(|deployment| deployment.groups.get(&self.spec.name));
        let is_final = rollout.is_some_and(|rollout| rollout.progress_deadline == Nanos::ZERO);
        match deployment.map(|deployment| deployment.status) {
            Some(DeploymentStatus::Running) if is_final => return Err("its deployment fails"),
            Some(DeploymentStatus::Failed) => return Err("its deployment has failed"),
            Some(DeploymentStatus::Paused) => return Err("its deployment is paused"),
            Some(DeploymentStatus::Running | DeploymentStatus::Successful | DeploymentStatus::Cancelled) | None => {}
        }
        if failed.is_tolerated_failure() {
            return Err("max_failures leaves its node to the next version");
        }
        let followup = failed.followup_eval.and_then(|id| self.state.eval(&id));
        let followup = followup.filter(|eval| eval.trigger != Trigger::MaxDisconnectTimeout);
        let planned = followup.filter(|eval| eval.status == EvalStatus::Pending).map(|eval| eval.wait_until);
        // In a deployment, no evaluation waits: its watcher asks for the replacement when it is due.
        let by_policy = || reschedule_due(self.job.reschedule_policy_of(self.spec)?, failed);
        planned.or_else(by_policy).ok_or("its reschedule policy allows no further attempt")
    }

    fn failure(&self, SameProblem { outlook, number, at, problem, .. }: SameProblem) -> Failure {
        let allocations = count(number, "allocation");
        let next = match outlook {
            Outlook::Abandoned(obstacle) => {
                Some(format!("{allocations} failed and {} not replaced, because {obstacle}", verb(number, "is", "are")))
            }
            Outlook::Replacement => {
                Some(format!("{allocations} failed and {} for a replacement", verb(number, "waits", "wait")))
            }
            Outlook::Restart => Some(format!("{allocations} {} for a restart", verb(number, "waits", "wait"))),
            Outlook::Unready => Some(format!("{} of {} ready", self.tally.ready, self.desired())),
            Outlook::Unchanged => None,
        };
        let cause = problem.as_ref().map(|problem| &problem.cause);
        let parts: Vec<_> = cause.map(|cause| cause.text.clone()).into_iter().chain(next).collect();
        let command = cause.map(|cause| cause.command.clone()).unwrap_or_default();
        let code = match outlook {
            Outlook::Abandoned(_) => ReasonCode::Failed,
            Outlook::Replacement => ReasonCode::AwaitsReplacement,
            Outlook::Restart => ReasonCode::AwaitsRestart,
            Outlook::Unready | Outlook::Unchanged => cause.map_or(ReasonCode::Failed, |cause| cause.code),
        };
        Failure { reason: Reason { code, text: parts.join("; "), until: at.into(), command, remedy: None }, problem }
    }
}
