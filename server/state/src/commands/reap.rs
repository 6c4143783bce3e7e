//! Garbage collection of records that have ended.

use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::{JobStatus, JobType};
use orch_model::node::NodeStatus;
use orch_model::{AllocId, Allocation, Deployment, DeploymentId, EvalId, Job, JobKey, NodeId};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::row::JobRow;
use crate::rules::RULES_WITH_AUTOSCALING;
use crate::state::State;
use crate::tx::Tx;

/// Remove records that have ended. The leader selects them, but each is checked again when the command is applied.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Reap {
    /// Evaluations without remaining allocations.
    pub evals: Vec<EvalId>,
    /// Allocations that have ended on their nodes.
    pub allocs: Vec<AllocId>,
    /// Dead jobs.
    pub jobs: Vec<JobKey>,
    /// Nodes that are down and have no running allocations.
    pub nodes: Vec<NodeId>,
    /// Deployments that have ended, without live allocations.
    pub deployments: Vec<DeploymentId>,
}

impl Reap {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        for id in &self.allocs {
            let may_go = tx.state.alloc(id).is_some_and(|alloc| {
                alloc.is_client_terminal() && (!tx.knows_deployments() || tx.state.may_forget_alloc(alloc))
            });
            if may_go {
                tx.remove_alloc(id);
            }
        }
        for id in &self.evals {
            if tx.state.eval(id).is_some_and(|eval| eval.status.is_terminal()) {
                tx.remove_eval(id);
            }
        }
        for key in &self.jobs {
            let idle = tx.state.live_evals_of_job(key).next().is_none()
                && tx.state.allocs_of_job(key).all(|alloc| alloc.is_terminal())
                && tx.state.active_deployment(key).is_none()
                && tx.state.job_row(key).is_none_or(|row| !row.progress.is_waiting())
                && !tx.state.has_dependents(key);
            if idle {
                let evals: Vec<_> = tx.state.evals_of_job(key).map(|eval| eval.id).collect();
                tx.remove_job(key);
                evals.iter().for_each(|id| tx.remove_eval(id));
            }
        }
        for id in &self.nodes {
            let down = tx.state.node(id).is_some_and(|node| node.status == NodeStatus::Down);
            if down && tx.state.allocs_of_node(id).all(|alloc| alloc.is_client_terminal()) {
                tx.remove_node(id);
            }
        }
        for id in &self.deployments {
            if tx.state.deployment(id).is_some_and(|deployment| tx.state.may_forget_deployment(deployment)) {
                tx.remove_deployment(id);
            }
        }
        Reply::Done
    }
}

impl State {
    /// Whether an allocation can be removed: it has ended, and the scheduler no longer depends on it.
    ///
    /// Ended allocations of a batch job are kept while their version is current, or the scheduler would run them again.
    /// A failed service allocation is kept until it is replaced, or until it no longer counts towards the limit of its
    /// reschedule policy. One that has finished is kept until its whole group has.
    pub fn may_forget_alloc(&self, alloc: &Allocation) -> bool {
        if !alloc.is_client_terminal() {
            return false;
        }
        let Some(row) = self.job_row(&alloc.job_key()) else { return true };
        if row.job.create_index != alloc.job.create_index || row.job.stop {
            return true;
        }
        if alloc.deployment_id.is_some() && alloc.deployment_id == row.active_deployment {
            return false;
        }
        match alloc.job.kind() {
            Some(JobType::Batch | JobType::Sysbatch) => alloc.job.version != row.job.version,
            Some(JobType::Service | JobType::System) | None if alloc.has_finished() => {
                let group = row.job.group(alloc.group_name());
                !group.is_some_and(|group| row.progress.counts_version(group, alloc.job.version))
                    || row.progress.is_complete(&row.job, alloc.group_name())
            }
            Some(JobType::Service | JobType::System) | None
                if is_last_model(row, alloc) || self.outlasts_sleep(row, alloc) =>
            {
                false
            }
            Some(JobType::Service | JobType::System) | None => {
                let is_dead = row.status == JobStatus::Dead && row.live_evals == 0;
                is_dead || alloc.desired.is_stop() || alloc.next.is_some() || !self.stands_for_an_instance(alloc)
            }
        }
    }

    /// The newest allocation of a group that [has served](Allocation::has_served).
    pub fn last_served(&self, job: &Job, group: &str) -> Option<&Allocation> {
        let key = job.key();
        let allocs = self.allocs_of_job(&key).map(|alloc| &**alloc);
        allocs.filter(|alloc| has_served_in(alloc, job, group)).max_by_key(|alloc| recency(alloc))
    }

    /// Whether an allocation is that one of a group at 0, which may have to return in this version behind a later gate.
    fn outlasts_sleep(&self, row: &JobRow, alloc: &Allocation) -> bool {
        let group = row.job.group(alloc.group_name()).filter(|group| group.count == 0);
        let is_newer =
            |other: &Allocation| has_served_in(other, &row.job, alloc.group_name()) && recency(other) > recency(alloc);
        self.rules() >= RULES_WITH_AUTOSCALING
            && group.is_some_and(|group| group.may_sleep() || row.progress.gates.contains_key(&group.name))
            && alloc.has_served()
            && !self.allocs_of_job(&alloc.job_key()).any(|other| is_newer(other))
    }

    /// Whether a failed service allocation still prevents another from being placed for its instance.
    fn stands_for_an_instance(&self, alloc: &Allocation) -> bool {
        if alloc.client_status != ClientStatus::Failed {
            return false;
        }
        let policy = alloc.task_group().and_then(|group| group.reschedule_policy.as_ref());
        let counts_anew = policy.is_some_and(|policy| {
            !policy.unlimited() && policy.attempts() > 0 && self.now().since(alloc.modify_time) > policy.interval()
        });
        !counts_anew
    }

    /// Whether a deployment can be removed: it has ended, and so have its allocations.
    ///
    /// A failed deployment is kept while its version is current, or the scheduler would deploy that version again.
    pub fn may_forget_deployment(&self, deployment: &Deployment) -> bool {
        let is_current = self.job(deployment.job_key()).is_some_and(|job| job.version_key() == deployment.job);
        let holds = is_current && deployment.status == DeploymentStatus::Failed;
        let mut allocs = self.allocs_of_deployment(&deployment.id);
        !deployment.is_active() && !holds && allocs.all(|alloc| alloc.is_terminal())
    }
}

/// Whether new instances of a group behind its gate would copy the version of a stopped allocation, because none runs.
fn is_last_model(row: &JobRow, alloc: &Allocation) -> bool {
    let group = alloc.group_name();
    alloc.client_status == ClientStatus::Complete
        && !row.progress.gate(group).is_open()
        && row.summary.get(group).is_none_or(|counts| counts.running == 0 && counts.starting == 0)
}

fn has_served_in(alloc: &Allocation, job: &Job, group: &str) -> bool {
    alloc.has_served() && alloc.job.create_index == job.create_index && alloc.group_name() == group
}

fn recency(alloc: &Allocation) -> impl Ord + use<> {
    // Reversed, so that a search in the order of IDs ends early.
    (alloc.job.version, alloc.create_index, std::cmp::Reverse(alloc.id))
}
