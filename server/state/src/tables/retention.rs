//! The reasons for garbage collection to keep a record. `table_list.rs` lists them all.
//!
//! The leader asks them when it selects records that are old enough, and `apply` asks again before it removes them.

use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::{JobStatus, JobType};
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Deployment, Evaluation, JobKey, Nanos, Node, Timestamp};

use crate::rules::RULES;
use crate::state::State;

mod allocs;

pub(super) use allocs::*;

/// A record that garbage collection would remove.
#[derive(Debug, Clone, Copy)]
pub enum Garbage<'a> {
    Alloc(&'a Allocation),
    Eval(&'a Evaluation),
    Deployment(&'a Deployment),
    Job(&'a JobKey),
    Node(&'a Node),
}

/// How long jobs and nodes may still come back. Their allocations are kept for that time.
#[derive(Debug, Clone, Copy, Default)]
pub struct GracePeriods {
    pub now: Timestamp,
    /// For a job that is stopped.
    pub jobs: Nanos,
    /// For a node that is down, unless its pool has a threshold.
    pub nodes: Nanos,
    /// Whether a user has asked to collect records of any age.
    pub is_forced: bool,
}

/// What a reason may look at.
pub(crate) struct Retention<'a> {
    state: &'a State,
    grace: GracePeriods,
}

impl State {
    /// Whether no reason keeps a record.
    pub fn may_collect(&self, garbage: Garbage<'_>, grace: GracePeriods) -> bool {
        !super::is_kept(&Retention { state: self, grace }, garbage, RULES)
    }

    /// Like [`Self::may_collect`], for `apply`. Servers may be configured with other periods, so all count as over.
    pub(crate) fn may_remove(&self, garbage: Garbage<'_>) -> bool {
        let grace = GracePeriods { now: self.now(), is_forced: true, ..GracePeriods::default() };
        !super::is_kept(&Retention { state: self, grace }, garbage, self.rules())
    }

    /// Whether a node's status is old enough for its removal. The threshold of a pool also holds against a user.
    pub fn is_node_old(&self, node: &Node, grace: GracePeriods) -> bool {
        let retention = Retention { state: self, grace };
        match retention.pool_threshold(node) {
            Some(threshold) => retention.has_passed(node.status_updated_at, threshold),
            None => grace.is_forced || retention.has_passed(node.status_updated_at, grace.nodes),
        }
    }
}

impl Retention<'_> {
    fn has_passed(&self, since: Timestamp, period: Nanos) -> bool {
        period == Nanos::ZERO || self.state.clock_steps().has_passed(since, period, self.grace.now)
    }

    fn pool_threshold(&self, node: &Node) -> Option<Nanos> {
        self.state.node_pool(&node.described.node_pool)?.node_gc_threshold
    }
}

pub(super) fn is_open(_: &Retention<'_>, eval: &Evaluation) -> bool {
    !eval.status.is_terminal()
}

pub(super) fn is_active(_: &Retention<'_>, deployment: &Deployment) -> bool {
    deployment.is_active()
}

/// Without the job's failed deployment, the scheduler would deploy the current version again.
pub(super) fn halts_present_version(retention: &Retention<'_>, deployment: &Deployment) -> bool {
    let job = retention.state.job(deployment.job_key());
    deployment.status == DeploymentStatus::Failed && job.is_some_and(|job| job.version_key() == deployment.job)
}

pub(super) fn has_live_members(retention: &Retention<'_>, deployment: &Deployment) -> bool {
    retention.state.allocs_of_deployment(&deployment.id).any(|alloc| !alloc.is_terminal())
}

pub(super) fn has_reclaimable_members(retention: &Retention<'_>, deployment: &Deployment) -> bool {
    retention.state.allocs_of_deployment(&deployment.id).any(|alloc| may_be_reclaimed(retention, alloc))
}

/// A periodic or parameterized job has no evaluation to show that it was run again since it was selected.
pub(super) fn is_alive(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.job_row(key).is_some_and(|row| row.status != JobStatus::Dead)
}

/// A parent's hold and its `max_running` bind its children.
pub(super) fn has_live_children(retention: &Retention<'_>, key: &JobKey) -> bool {
    let state = retention.state;
    let binds = state.job_row(key).is_some_and(|row| row.is_held || row.job.queue.is_some());
    binds && state.children_of(key).any(|child| child.status != JobStatus::Dead)
}

pub(super) fn has_open_evals(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.live_evals_of_job(key).next().is_some()
}

pub(super) fn has_live_allocs(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.allocs_of_job(key).any(|alloc| !alloc.is_terminal())
}

pub(super) fn is_being_deployed(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.active_deployment(key).is_some()
}

pub(super) fn waits_for_dependencies(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.job_row(key).is_some_and(|row| row.progress.is_waiting())
}

pub(super) fn has_dependents(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.has_dependents(key)
}

/// A service without allocations has failed or is scaled to 0. A batch job at 0 may be scaled up by its policy.
pub(super) fn is_wanted_again(retention: &Retention<'_>, key: &JobKey) -> bool {
    let Some(job) = retention.state.job(key) else { return false };
    let is_at_zero = job.task_groups.iter().any(|group| group.is_autoscaled() && group.count == 0);
    !job.stop && (!job.is_batch() || is_at_zero)
}

pub(super) fn has_tagged_version(retention: &Retention<'_>, key: &JobKey) -> bool {
    retention.state.job_versions(key).any(|job| job.version_tag.is_some())
}

/// Without the job, callers or visitors would reach another namespace. For a launch, its parent prevents that.
pub(super) fn guards_name(retention: &Retention<'_>, key: &JobKey) -> bool {
    let state = retention.state;
    let Some(job) = state.job(key) else { return false };
    job.parent_id.is_empty() && (state.declared_services().hides_default(job) || state.holds_contested_host(job))
}

/// The health of a periodic job follows its last ended launch.
pub(super) fn is_last_failed_launch(retention: &Retention<'_>, key: &JobKey) -> bool {
    let state = retention.state;
    let Some(job) = state.job(key) else { return false };
    let parent = JobKey::new(&key.namespace, &job.parent_id.as_str().into());
    if !state.job_row(&parent).is_some_and(|parent| parent.follows_launches()) {
        return false;
    }
    if !state.allocs_of_job(key).any(|alloc| alloc.client_status == ClientStatus::Failed && state.is_latest(alloc)) {
        return false;
    }
    !state
        .children_of(&parent)
        .any(|other| other.status == JobStatus::Dead && other.job.create_index > job.create_index)
}

/// An application that has yet to see how its job has ended would take it for purged, and run it again.
pub(super) fn has_unread_result(retention: &Retention<'_>, key: &JobKey) -> bool {
    let state = retention.state;
    let written = state.ownership(key).and_then(|owned| owned.current());
    state.job(key).is_some_and(|job| !job.stop) && written.is_some_and(|written| !written.is_completed)
}

/// An application would take a collected job for a purged one, and could not start a stopped one. It remembers only that a
/// batch job has completed.
pub(super) fn is_managed(retention: &Retention<'_>, key: &JobKey) -> bool {
    let state = retention.state;
    let Some(managed) = state.ownership(key).filter(|managed| managed.is_wanted()) else { return false };
    let Some(applied) = &managed.applied else { return false };
    !applied.is_completed && state.job(key).is_some_and(|job| job.stop == applied.job.stop)
}

pub(super) fn is_not_down(_: &Retention<'_>, node: &Node) -> bool {
    node.status != NodeStatus::Down
}

pub(super) fn runs_allocs(retention: &Retention<'_>, node: &Node) -> bool {
    retention.state.allocs_of_node(&node.id).any(|alloc| !alloc.is_client_terminal())
}

/// A node that is down with work that has found no other node gets its full time, also against a user.
pub(super) fn has_unreplaced_work(retention: &Retention<'_>, node: &Node) -> bool {
    let period = retention.pool_threshold(node).unwrap_or(retention.grace.nodes);
    if node.status != NodeStatus::Down || retention.has_passed(node.status_updated_at, period) {
        return false;
    }
    retention.state.allocs_of_node(&node.id).any(|alloc| {
        // Jobs that run on every node are never replaced, and would keep every node that is gone.
        let is_replaceable = !matches!(alloc.job.kind(), Some(JobType::System | JobType::Sysbatch));
        is_replaceable && retention.state.may_reclaim(alloc, node)
    })
}

/// A move has left a copy of a volume on the node, or is making one. If the node were forgotten and returned, it would offer
/// that copy for ever.
pub(super) fn has_copy_of_volume(retention: &Retention<'_>, node: &Node) -> bool {
    retention.state.host_volumes().any(|volume| {
        let is_moving = volume.mobility.moving.is_some_and(|moving| [volume.node_id, moving.target].contains(&node.id));
        is_moving || volume.mobility.leftovers.contains(&node.id)
    })
}
