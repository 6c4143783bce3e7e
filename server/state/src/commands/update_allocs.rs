//! Reports of clients about their allocations.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::{AllocUpdate, ClientStatus, StopReason, TaskState};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::Trigger;
use orch_model::job::{JobType, UpdateStrategy};
use orch_model::{Allocation, JobKey, NodeId};
use serde::{Deserialize, Serialize};

use super::Reply;
use super::alloc_health::set_health;
use crate::rules::{RULES_WITH_FLEETS, RULES_WITH_SERVING_VERSIONS};
use crate::tx::Tx;

/// Update allocations with the reports of their clients.
///
/// The final status from a client replaces a status that the servers assumed, but no report makes a lost allocation
/// run again. The job of an allocation that has ended gets an evaluation in the same entry, so that no crash can
/// lose it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct UpdateAllocs {
    /// Updates with the node that sent them. Updates for allocations of other nodes are ignored.
    pub updates: Vec<(NodeId, AllocUpdate)>,
    /// Seed for the IDs of new evaluations.
    pub seed: u64,
}

impl UpdateAllocs {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let mut jobs: BTreeMap<JobKey, Trigger> = BTreeMap::new();
        let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
        for (node, update) in &self.updates {
            let Some((key, trigger)) = apply_update(tx, node, update) else { continue };
            nodes.insert(*node);
            if let Some(trigger) = trigger {
                jobs.insert(key, trigger);
            }
        }
        if tx.knows_deployments() {
            nodes.iter().for_each(|node| tx.note_alloc_update(node));
        }
        let eval_ids = tx.add_evals(jobs, None, self.seed);
        Reply::Evals { eval_ids }
    }
}

/// Applies an update. Returns the job with the trigger of its evaluation, if it needs one; `None` if nothing changed.
///
/// Late updates, after the allocation has ended or was lost, are ignored as a whole. A change of health needs no
/// evaluation here: the leader watches deployments and creates it.
fn apply_update(tx: &mut Tx<'_>, node: &NodeId, update: &AllocUpdate) -> Option<(JobKey, Option<Trigger>)> {
    let old = tx.state.alloc(&update.id).filter(|alloc| alloc.node_id == *node).cloned()?;
    let restarts = (old.client_status, update.client_status) == (ClientStatus::Running, ClientStatus::Pending);
    let falls_back = tx.rules >= RULES_WITH_FLEETS && is_fallback(&old, update, tx.rules);
    if !old.client_status.can_become(update.client_status) && !falls_back || restarts && !tx.knows_restarts() {
        return None;
    }
    let mut alloc = (*old).clone();
    if falls_back {
        alloc.handed_over = tx.state.has_holding_successor(&old);
    }
    alloc.tasks = update.tasks.clone();
    alloc.client_status = update.client_status;
    if let Some(services) = &update.services {
        alloc.services = Some(Arc::clone(services));
    }
    let health = health_after(&alloc, update.health);
    let health_moved = health.is_some_and(|healthy| set_health(tx, &mut alloc, healthy));
    // A repeated report writes nothing, so that it wakes no blocking query.
    let is_same =
        alloc.client_status == old.client_status && alloc.tasks == old.tasks && alloc.services == old.services;
    if is_same && !health_moved {
        return None;
    }
    let was_awaited = || {
        ended_for_newer(tx, &old, &alloc)
            || ended_before_dependencies(tx, &old, &alloc)
            || ended_while_away(tx, &old, &alloc)
            || ended_as_stand_in(tx, &old, &alloc)
    };
    let trigger = eval_trigger(&old, &alloc).or_else(|| was_awaited().then_some(Trigger::AllocStop));
    let trigger = trigger.or_else(|| started_before_update(tx, &old, &alloc).then_some(Trigger::NodeUpdate));
    let trigger = trigger.or_else(|| failed_again(tx, &old, &alloc).then_some(Trigger::AllocFailure));
    let moves_rollout = || frees_step(tx, &old, &alloc) || started_beside_rollout(tx, &old, &alloc);
    let trigger = trigger.or_else(|| moves_rollout().then_some(Trigger::DeploymentWatcher));
    let key = alloc.job_key();
    // The rollout can take its next step, so the job's blocked evaluation may need other room than before.
    if begins_to_serve(&old, &alloc) && tx.state.job_row(&key).is_some_and(|row| row.active_deployment.is_some()) {
        tx.changes.changed_needs.insert(key.clone());
    }
    tx.note_outcome_on_node(&old, &alloc);
    tx.put_alloc(alloc);
    if old.client_status == ClientStatus::Unknown {
        tx.unlink_returned(&old);
    }
    Some((key, trigger))
}

/// Whether a node has gone back to an allocation that an update had ended. A late report of its first life has no start
/// or event after that end. It is still pending if it needs the servers for its secrets.
fn is_fallback(old: &Allocation, update: &AllocUpdate, rules: u16) -> bool {
    let latest = |tasks: &[TaskState]| {
        let events = tasks.iter().filter_map(|task| task.events.last()).map(|event| event.time);
        events.chain(tasks.iter().map(|task| task.started_at.max(task.finished_at))).max()
    };
    // The node's clock may have been set back since that end.
    let goes_on = |(old, new): (&TaskState, &TaskState)| new.restarts > old.restarts;
    let has_gone_on = rules >= crate::RULES_WITH_CLOCK_STEPS && old.tasks.iter().zip(update.tasks.iter()).any(goes_on);
    old.stop_reason == Some(StopReason::Updated)
        && old.client_status == ClientStatus::Complete
        && matches!(update.client_status, ClientStatus::Pending | ClientStatus::Running)
        && (has_gone_on || latest(&update.tasks) > latest(&old.tasks))
}

/// The health of an allocation after its client's report.
///
/// An allocation that has finished is healthy, even before `min_healthy_time`. A migration is healthy only then:
/// otherwise each attempt that runs for a while before it fails would extend the progress deadline.
fn health_after(alloc: &Allocation, reported: Option<bool>) -> Option<bool> {
    if alloc.deployment_id.is_some() && alloc.has_finished() {
        return Some(true);
    }
    reported.filter(|is_healthy| !(*is_healthy && alloc.job.awaits_end_of(alloc.group_name())))
}

/// Whether an outdated allocation has ended by itself. Its replacement by the current version may have waited for that,
/// because both have the same name.
fn ended_for_newer(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    let has_ended = new.client_status.is_terminal() && !old.client_status.is_terminal() && !new.desired.is_stop();
    let is_outdated = |job: &orch_model::Job| !job.stop && job.version_key() != new.job.version_key();
    tx.knows_deployments() && has_ended && tx.state.job(&new.job_key()).is_some_and(|job| is_outdated(job))
}

/// Whether an allocation has ended while its status was unknown. A replacement may be repeating its work.
fn ended_while_away(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    let was_awaited = old.client_status == ClientStatus::Unknown && !old.desired.is_stop();
    tx.rules >= crate::RULES_WITH_SUCCESSION && was_awaited && new.is_client_terminal()
}

fn begins_to_serve(old: &Allocation, new: &Allocation) -> bool {
    let has_started = (old.client_status, new.client_status) == (ClientStatus::Pending, ClientStatus::Running);
    has_started || new.is_healthy() && !old.is_healthy()
}

/// Whether the last starting allocation of a group serves now, while a node that has returned waits with an older version.
/// Starting ones take up the steps of that update, and no deployment watches them.
fn started_before_update(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    let has_started = (old.client_status, new.client_status) == (ClientStatus::Pending, ClientStatus::Running);
    if tx.rules < crate::RULES_WITH_SUCCESSION || !begins_to_serve(old, new) || !new.keeps_node() {
        return false;
    }
    let key = new.job_key();
    let Some(row) = tx.state.job_row(&key).filter(|row| row.active_deployment.is_none()) else { return false };
    let is_outdated = |other: &Arc<Allocation>| {
        other.job.version != row.job.version && !other.is_terminal() && other.client_status != ClientStatus::Unknown
    };
    row.summary.get(new.group_name()).is_some_and(|counts| counts.starting == u32::from(has_started))
        && tx.state.allocs_of_job(&key).any(is_outdated)
}

/// Whether an allocation has become ready while outdated ones wait: an unready allocation takes up a step of their update.
fn frees_step(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    if tx.rules < RULES_WITH_SERVING_VERSIONS || new.desired.is_stop() || old.is_serving() || !new.is_serving() {
        return false;
    }
    // The leader's watcher reacts to a first verdict on its health.
    if old.is_healthy() != new.is_healthy() || !new.update_strategy().is_some_and(UpdateStrategy::is_rolling) {
        return false;
    }
    let key = new.job_key();
    if let Some(deployment) = tx.state.active_deployment(&key) {
        return deployment.status == DeploymentStatus::Running;
    }
    let Some(job) = tx.state.job(&key) else { return false };
    let is_waiting = |other: &Arc<Allocation>| other.job.version != job.version && !other.desired.is_stop();
    tx.state.failed_deployment(job).is_none() && tx.state.allocs_of_job(&key).any(is_waiting)
}

/// Whether an allocation has started in an older version while a deployment runs. It may never become ready, and the
/// evaluation that has placed it has left none that waits for room for the new version.
fn started_beside_rollout(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    let has_started = (old.client_status, new.client_status) == (ClientStatus::Pending, ClientStatus::Running);
    if tx.rules < RULES_WITH_SERVING_VERSIONS || !has_started || new.deployment_id.is_some() || new.is_serving() {
        return false;
    }
    let Some(deployment) = tx.state.active_deployment(&new.job_key()) else { return false };
    deployment.status == DeploymentStatus::Running && deployment.job.version != new.job.version
}

/// Whether an allocation has ended that ran in place of a failed version. The serving version replaces that now.
fn ended_as_stand_in(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    if tx.rules < RULES_WITH_SERVING_VERSIONS || !old.may_stand_in() || !new.is_client_terminal() {
        return false;
    }
    let Some(row) = tx.state.job_row(&new.job_key()) else { return false };
    row.active_deployment.is_none() && tx.state.failed_deployment(&row.job).is_some()
}

/// Whether a node has run a failed allocation again without a link, and in vain. Its replacement is due at another time.
fn failed_again(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    let end = |alloc: &Allocation| alloc.tasks.iter().map(|task| task.finished_at).max();
    let is_still_failed = old.client_status == ClientStatus::Failed && new.client_status == ClientStatus::Failed;
    // The node's clock may have been set back.
    let is_other_end =
        if tx.rules >= crate::RULES_WITH_CLOCK_STEPS { end(new) != end(old) } else { end(new) > end(old) };
    tx.rules >= crate::RULES_WITH_SUCCESSION && is_still_failed && !new.desired.is_stop() && is_other_end
}

/// Whether an allocation of a stopped job has ended whose group depends on others, which stop after it.
fn ended_before_dependencies(tx: &Tx<'_>, old: &Allocation, new: &Allocation) -> bool {
    let mut dependencies = new.task_group().into_iter().flat_map(|group| new.job.dependencies_of(group));
    new.is_client_terminal()
        && !old.is_client_terminal()
        && dependencies.any(|dependency| dependency.job.is_empty())
        && tx.state.job(&new.job_key()).is_none_or(|job| job.stop)
}

/// Trigger of the evaluation that a change from `old` to `new` requires.
fn eval_trigger(old: &Allocation, new: &Allocation) -> Option<Trigger> {
    if old.client_status == ClientStatus::Unknown && !new.client_status.is_terminal() {
        return Some(Trigger::Reconnect);
    }
    if !new.client_status.is_terminal() || old.client_status.is_terminal() || new.desired.is_stop() {
        return None;
    }
    match (new.client_status, new.job.kind()) {
        // Completed batch work needs no replacement, but a service is expected to keep running.
        (ClientStatus::Complete, Some(JobType::Batch | JobType::Sysbatch)) => None,
        (ClientStatus::Complete, Some(JobType::Service | JobType::System) | None) => Some(Trigger::AllocStop),
        (ClientStatus::Failed | ClientStatus::Lost, _) => Some(Trigger::AllocFailure),
        (ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown, _) => None,
    }
}
