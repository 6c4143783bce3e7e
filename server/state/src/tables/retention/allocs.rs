//! The reasons to keep an allocation.

use orch_model::allocation::ClientStatus;
use orch_model::job::JobStatus;
use orch_model::node::NodeStatus;
use orch_model::{Allocation, Job};

use super::{Retention, halts_present_version, has_unreplaced_work};
use crate::row::JobRow;
use crate::rules::RULES_WITH_AUTOSCALING;
use crate::state::State;

pub(crate) fn has_not_ended(_: &Retention<'_>, alloc: &Allocation) -> bool {
    !alloc.is_client_terminal()
}

/// The job of an allocation, if the scheduler still places it. A purged or stopped job needs no record of its earlier work.
fn scheduled_job<'s>(retention: &Retention<'s>, alloc: &Allocation) -> Option<&'s JobRow> {
    let row = retention.state.job_row(&alloc.job_key())?;
    (row.job.create_index == alloc.job.create_index && !row.job.stop).then_some(row)
}

/// Like [`scheduled_job`], for an allocation of a service that has ended without finishing its work.
fn interrupted_service<'s>(retention: &Retention<'s>, alloc: &Allocation) -> Option<&'s JobRow> {
    if alloc.job.is_batch() || alloc.has_finished() {
        return None;
    }
    scheduled_job(retention, alloc)
}

pub(crate) fn is_in_active_deployment(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let Some(row) = scheduled_job(retention, alloc) else { return false };
    alloc.deployment_id.is_some() && alloc.deployment_id == row.active_deployment
}

/// The scheduler would run the batch job again, also after its last attempt has failed.
pub(crate) fn is_attempt_of_present_batch(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    alloc.job.is_batch() && scheduled_job(retention, alloc).is_some_and(|row| row.job.version == alloc.job.version)
}

/// A finished instance of a service would run again, until its whole group has finished or has changed.
pub(crate) fn has_done_work(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    if alloc.job.is_batch() || !retention.state.has_done_work(alloc) {
        return false;
    }
    let Some(row) = scheduled_job(retention, alloc) else { return false };
    let Some(group) = row.job.group(alloc.group_name()) else { return false };
    row.progress.counts_version(group, alloc.job.version) && !row.progress.is_complete(&row.job, &group.name)
}

/// Without it, its group would look as if it had done its work.
pub(crate) fn has_quit_serving(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let is_wanted = |row: &JobRow| row.job.group(alloc.group_name()).is_some_and(|group| group.count > 0);
    alloc.has_quit_serving()
        && retention.state.is_latest(alloc)
        && scheduled_job(retention, alloc).is_some_and(is_wanted)
}

/// New instances of a group behind its gate copy the version of a stopped allocation, if none runs.
pub(crate) fn is_last_model(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let Some(row) = interrupted_service(retention, alloc) else { return false };
    let group = alloc.group_name();
    alloc.client_status == ClientStatus::Complete
        && !row.progress.gate(group).is_open()
        && row.summary.get(group).is_none_or(|counts| counts.running == 0 && counts.starting == 0)
}

/// A group with count 0 may have to return behind a later gate, in the version that [served last](State::last_served).
pub(crate) fn outlasts_sleep(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let state = retention.state;
    if state.rules() < RULES_WITH_AUTOSCALING || !alloc.has_served() {
        return false;
    }
    let Some(row) = interrupted_service(retention, alloc) else { return false };
    let Some(group) = row.job.group(alloc.group_name()) else { return false };
    if group.count != 0 || (!group.may_sleep() && !row.progress.gates.contains_key(&group.name)) {
        return false;
    }
    let key = alloc.job_key();
    !state
        .allocs_of_job(&key)
        .any(|other| has_served_in(other, &row.job, &group.name) && recency(other) > recency(alloc))
}

/// A failed allocation of a service keeps another from being placed, until its reschedule policy counts anew.
pub(crate) fn blocks_its_instance(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let state = retention.state;
    if alloc.client_status != ClientStatus::Failed || alloc.desired.is_stop() || alloc.next.is_some() {
        return false;
    }
    let Some(row) = interrupted_service(retention, alloc) else { return false };
    if row.status == JobStatus::Dead && row.live_evals == 0 {
        return false;
    }
    let Some(policy) = alloc.task_group().and_then(|group| group.reschedule_policy.as_ref()) else { return true };
    policy.unlimited() || policy.attempts() <= 0 || state.now().since(alloc.modify_time) <= policy.interval()
}

/// A failed allocation is the only record of why a job that is still wanted does not run.
pub(crate) fn explains_failed_deployment(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    if alloc.client_status != ClientStatus::Failed || !retention.state.is_latest(alloc) {
        return false;
    }
    let deployment = alloc.deployment_id.and_then(|id| retention.state.deployment(&id));
    deployment.is_some_and(|deployment| halts_present_version(retention, deployment))
}

/// A node discards a sticky disk together with its allocation, and the scheduler finds a volume's node through it.
pub(crate) fn has_wanted_data(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let state = retention.state;
    if state.heir_of_disk(alloc).is_some_and(|heir| !heir.is_terminal()) {
        return true;
    }
    let Some(holder) = state.holder_with_data_of(alloc) else { return false };
    // A node that is only away may return with the data.
    if alloc.job.is_batch() || !state.has_data_on_node(alloc) || state.node(&state.home_after(holder)).is_none() {
        return false;
    }
    let Some(job) = state.job(&alloc.job_key()) else { return false };
    let is_over = retention.grace.is_forced || retention.has_passed(holder.modify_time, retention.grace.jobs);
    job.group(alloc.group_name()).is_some() && !(job.stop && is_over)
}

pub(crate) fn leads_to_data_under_rules_10(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    crate::rules_10::leads_to_data(retention.state, alloc)
}

/// A lost allocation goes on if its node returns.
pub(crate) fn may_be_reclaimed(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let state = retention.state;
    if alloc.client_status != ClientStatus::Lost {
        return false;
    }
    let Some(node) = state.node(&alloc.node_id) else { return false };
    if !state.may_reclaim(alloc, node) {
        return false;
    }
    // Without its record, a node that returns would stop the allocation before its successor has been downloaded.
    let node_stays = node.status == NodeStatus::Disconnected || !state.is_node_old(node, retention.grace);
    (alloc.keeps_node() && node_stays) || has_unreplaced_work(retention, node)
}

/// The node of an outdated allocation may still run it, or go back to it, while its successor there is not proven.
pub(crate) fn may_stand_in(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    if !alloc.handed_over {
        return false;
    }
    let Some(next) = alloc.next.and_then(|next| retention.state.alloc(&next)) else { return false };
    let is_wanted = !next.desired.is_stop() || may_be_reclaimed(retention, next);
    next.deployment_id.is_some() && !next.is_healthy() && is_wanted
}

/// An older allocation may run in place of a failed one. Its node would stop it when the failed one is removed.
pub(crate) fn has_stand_in(retention: &Retention<'_>, alloc: &Allocation) -> bool {
    let state = retention.state;
    if alloc.client_status != ClientStatus::Failed || alloc.desired.is_stop() {
        return false;
    }
    if state.stand_in_for(alloc).is_some() {
        return true;
    }
    let mut neighbours = state.allocs_of_node(&alloc.node_id);
    alloc.keeps_node()
        && neighbours.any(|other| other.job_key() == alloc.job_key() && may_be_reclaimed(retention, other))
}

impl State {
    /// The newest allocation of a group that [has served](Allocation::has_served).
    pub fn last_served(&self, job: &Job, group: &str) -> Option<&Allocation> {
        let key = job.key();
        let allocs = self.allocs_of_job(&key).map(|alloc| &**alloc);
        allocs.filter(|alloc| has_served_in(alloc, job, group)).max_by_key(|alloc| recency(alloc))
    }
}

fn has_served_in(alloc: &Allocation, job: &Job, group: &str) -> bool {
    alloc.has_served() && alloc.job.create_index == job.create_index && alloc.group_name() == group
}

fn recency(alloc: &Allocation) -> impl Ord + use<> {
    // Reversed, so that a search in the order of IDs ends early.
    (alloc.job.version, alloc.create_index, std::cmp::Reverse(alloc.id))
}
