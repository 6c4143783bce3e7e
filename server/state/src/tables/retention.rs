//! The records that garbage collection must leave for each table. `table_list.rs` names these functions.

use orch_model::allocation::ClientStatus;
use orch_model::deployment::DeploymentStatus;
use orch_model::job::{JobStatus, JobType};
use orch_model::node::NodeStatus;
use orch_model::volume::VolumeMove;
use orch_model::{Allocation, Deployment, Evaluation, HostVolume, Job, JobKey, Node};

use crate::row::JobRow;
use crate::rules::{RULES_WITH_AUTOSCALING, RULES_WITH_DEAD_JOB_CHECK};
use crate::state::State;

/// A record that garbage collection would remove.
#[derive(Debug, Clone, Copy)]
pub enum Garbage<'a> {
    Alloc(&'a Allocation),
    Eval(&'a Evaluation),
    Deployment(&'a Deployment),
    Job(&'a JobKey),
    Node(&'a Node),
}

pub(super) fn for_jobs(state: &State, garbage: Garbage<'_>) -> bool {
    match garbage {
        Garbage::Alloc(alloc) => !state.may_forget_alloc(alloc),
        Garbage::Job(key) => {
            // A periodic or parameterized job has no evaluation to show that it was run again since it was selected.
            let is_alive = |row: &JobRow| state.rules() >= RULES_WITH_DEAD_JOB_CHECK && row.status != JobStatus::Dead;
            // A source that has yet to see how its job has ended would take it for purged, and run it again.
            let is_unread = |row: &JobRow| {
                let written = state.ownership(key).and_then(|owned| owned.current());
                !row.job.stop && written.is_some_and(|written| !written.is_completed)
            };
            state.job_row(key).is_some_and(|row| row.progress.is_waiting() || is_alive(row) || is_unread(row))
                || state.has_dependents(key)
        }
        // Without the job's failed deployment, the scheduler would deploy the current version again.
        Garbage::Deployment(deployment) => {
            let is_current = state.job(deployment.job_key()).is_some_and(|job| job.version_key() == deployment.job);
            is_current && deployment.status == DeploymentStatus::Failed
        }
        Garbage::Eval(_) | Garbage::Node(_) => false,
    }
}

pub(super) fn for_evals(state: &State, garbage: Garbage<'_>) -> bool {
    match garbage {
        Garbage::Eval(eval) => !eval.status.is_terminal(),
        Garbage::Job(key) => state.live_evals_of_job(key).next().is_some(),
        Garbage::Alloc(_) | Garbage::Deployment(_) | Garbage::Node(_) => false,
    }
}

pub(super) fn for_allocs(state: &State, garbage: Garbage<'_>) -> bool {
    match garbage {
        Garbage::Alloc(alloc) => {
            // Its job may have been run again since the leader has selected it.
            let has_needed_data =
                || state.heir_of_disk(alloc).is_some() || state.job_that_needs_data(alloc).is_some_and(|job| !job.stop);
            !alloc.is_client_terminal() || state.rules() >= crate::RULES_WITH_SUCCESSION && has_needed_data()
        }
        Garbage::Deployment(deployment) => state.allocs_of_deployment(&deployment.id).any(|alloc| !alloc.is_terminal()),
        Garbage::Job(key) => state.allocs_of_job(key).any(|alloc| !alloc.is_terminal()),
        Garbage::Node(node) => state.allocs_of_node(&node.id).any(|alloc| !alloc.is_client_terminal()),
        Garbage::Eval(_) => false,
    }
}

pub(super) fn for_nodes(_: &State, garbage: Garbage<'_>) -> bool {
    matches!(garbage, Garbage::Node(node) if node.status != NodeStatus::Down)
}

/// A node stays while a move has left a copy there, or is making one. If it were forgotten and returned, it would offer that
/// copy for ever.
pub(super) fn for_host_volumes(state: &State, garbage: Garbage<'_>) -> bool {
    let Garbage::Node(node) = garbage else { return false };
    let has_copy = |volume: &HostVolume| {
        let is_involved = |moving: VolumeMove| [volume.node_id, moving.target].contains(&node.id);
        volume.mobility.leftovers.contains(&node.id) || volume.mobility.moving.is_some_and(is_involved)
    };
    state.rules() >= crate::RULES_WITH_SUCCESSION && state.host_volumes().any(|volume| has_copy(volume))
}

pub(super) fn for_deployments(state: &State, garbage: Garbage<'_>) -> bool {
    match garbage {
        Garbage::Deployment(deployment) => deployment.is_active(),
        Garbage::Job(key) => state.active_deployment(key).is_some(),
        Garbage::Alloc(_) | Garbage::Eval(_) | Garbage::Node(_) => false,
    }
}

/// A source would take a collected job for a purged one, and run it again. It remembers only that a batch job has completed.
pub(super) fn for_sources(state: &State, garbage: Garbage<'_>) -> bool {
    let Garbage::Job(key) = garbage else { return false };
    let applied =
        state.ownership(key).filter(|managed| managed.is_wanted()).and_then(|managed| managed.applied.as_ref());
    applied
        .is_some_and(|applied| !applied.is_completed && state.job(key).is_some_and(|job| job.stop == applied.job.stop))
}

impl State {
    /// Whether no table needs a record any more.
    pub fn may_collect(&self, garbage: Garbage<'_>) -> bool {
        !super::is_kept(self, garbage)
    }

    /// Whether an allocation can be removed: it has ended, and the scheduler no longer depends on it.
    ///
    /// Ended allocations of a batch job are kept while their version is current, or the scheduler would run them again.
    /// A failed service allocation is kept until it is replaced, or until it no longer counts towards the limit of its
    /// reschedule policy. A finished service allocation is kept until its whole group has finished.
    fn may_forget_alloc(&self, alloc: &Allocation) -> bool {
        if !alloc.is_client_terminal() {
            return false;
        }
        let Some(row) = self.job_row(&alloc.job_key()) else { return true };
        // A purged or stopped job places nothing, so the scheduler needs no record of its earlier work.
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

    /// Whether an allocation is the [last that served](Self::last_served) in a group with count 0, which may have to
    /// return in this version behind a later gate.
    fn outlasts_sleep(&self, row: &JobRow, alloc: &Allocation) -> bool {
        let group = row.job.group(alloc.group_name()).filter(|group| group.count == 0);
        let is_newer =
            |other: &Allocation| has_served_in(other, &row.job, alloc.group_name()) && recency(other) > recency(alloc);
        self.rules() >= RULES_WITH_AUTOSCALING
            && group.is_some_and(|group| group.may_sleep() || row.progress.gates.contains_key(&group.name))
            && alloc.has_served()
            && !self.allocs_of_job(&alloc.job_key()).any(|other| is_newer(other))
    }

    /// Whether a failed service allocation still prevents another allocation from being placed for its instance.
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
