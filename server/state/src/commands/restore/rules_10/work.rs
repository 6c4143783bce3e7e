//! Work that was done is not done again after a restore, and a lock keeps its holder.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DesiredStatus, StopReason};
use orch_model::job::{JobStatus, JobType, TaskGroup};
use orch_model::node::NodeStatus;
use orch_model::variable::Variable;
use orch_model::{Allocation, Job, JobKey};

use super::evaluate_job_of;
use crate::row::JobRow;
use crate::state::State;
use crate::succession::collides;
use crate::tx::Tx;

/// Batch allocations that have completed stay complete, and launches and dispatches that have ended stay ended.
pub(super) fn allocs(tx: &mut Tx<'_>, later: &State, is_unbroken: bool) {
    for done in later.allocs().filter(|alloc| alloc.job.is_batch() && alloc.client_status == ClientStatus::Complete) {
        let is_open = |saved: &Allocation| !saved.is_client_terminal() || saved.client_status == ClientStatus::Lost;
        let saved = tx.state.alloc(&done.id).filter(|saved| is_open(saved) && !done.desired.is_stop());
        if let Some(saved) = saved.map(|saved| Allocation::clone(saved)) {
            // The restored version may wait for this end, which its node does not report again.
            if tx.state.job(&saved.job_key()).is_some_and(|job| job.version != saved.job.version) {
                evaluate_job_of(tx, &saved);
            }
            let Allocation { desired, stop_reason, client_status, tasks, .. } = Allocation::clone(done);
            tx.put_alloc(Allocation { desired, stop_reason, client_status, tasks, ..saved });
        }
    }
    keep_later_allocs(tx, later);
    let has_ended = |row: &&Arc<JobRow>| match later.job_row(&row.job.key()) {
        Some(own) => own.status == JobStatus::Dead || own.job.stop,
        None => is_unbroken,
    };
    let is_open_child = |row: &&Arc<JobRow>| {
        !row.job.parent_id.is_empty() && !row.job.is_template() && !row.job.stop && row.status != JobStatus::Dead
    };
    let ended = tx.state.jobs().filter(is_open_child).filter(has_ended);
    for child in ended.map(|row| Arc::clone(&row.job)).collect::<Vec<_>>() {
        tx.put_stopped_version(&child);
        stop_allocs(tx, &child, StopReason::NotNeeded, &|_| true);
    }
    keep_idempotency_tokens(tx, later);
}

/// Adds allocations that were placed since the backup, if it has their version of the job: batch work that has completed, and
/// instances of services that cannot simply start elsewhere.
fn keep_later_allocs(tx: &mut Tx<'_>, later: &State) {
    for alloc in later
        .allocs()
        .filter(|alloc| if alloc.job.is_batch() { alloc.has_succeeded() } else { is_irreplaceable(alloc) })
    {
        let job = tx.state.job(&alloc.job_key()).filter(|job| job.job_modify_index == alloc.job.job_modify_index);
        let Some(job) = job.filter(|_| tx.state.alloc(&alloc.id).is_none()).cloned() else { continue };
        // A count can rise without a new version.
        let is_counted = job.group(alloc.group_name()).is_some_and(|group| i64::from(alloc.index) < group.count);
        if alloc.is_terminal()
            || is_counted && !tx.state.allocs_of_node(&alloc.node_id).any(|saved| collides(alloc, saved))
        {
            let has_ended = |saved: &Allocation| later.alloc(&saved.id).is_none_or(|own| own.is_terminal());
            if !alloc.is_terminal() {
                // Before the allocation, whose resources count only on a known node, and which is lost on one that is down.
                let is_gone = tx.state.node(&alloc.node_id).is_none_or(|saved| saved.status == NodeStatus::Down);
                if let Some(node) = later.node(&alloc.node_id).filter(|_| is_gone) {
                    tx.put_node((**node).clone());
                }
                // With this reason, no later allocation follows their outdated disks.
                stop_allocs(tx, &job, StopReason::Reconnected, &|saved| {
                    saved.is_same_instance(alloc) && has_ended(saved)
                });
            } else if job.kind() == Some(JobType::Batch) {
                stop_allocs(tx, &job, StopReason::NotNeeded, &|saved| {
                    saved.is_same_instance(alloc) && has_ended(saved)
                });
            }
            // The records that it names may be missing in the backup, whose deployment may still wait for this instance.
            let deployment = tx.state.active_deployment(&job.key());
            let deployment_id = deployment
                .filter(|deployment| deployment.groups.contains_key(alloc.group_name()))
                .map(|deployment| deployment.id);
            tx.put_alloc(Allocation { job, previous: None, next: None, deployment_id, ..Allocation::clone(alloc) });
        }
    }
}

/// Whether a running allocation has the newest data of its instance, or forbids a second copy while its node is silent.
fn is_irreplaceable(alloc: &Allocation) -> bool {
    let runs_once = alloc.keeps_node() || alloc.task_group().and_then(TaskGroup::stopped_after_loss).is_some();
    let is_running = !alloc.is_terminal() && alloc.has_run() && !alloc.canary;
    alloc.job.kind() == Some(JobType::Service) && is_running && (runs_once || alloc.has_sticky_disk())
}

/// Keeps the dispatched jobs that have ended since the backup if they have a token, or the same request would run again.
fn keep_idempotency_tokens(tx: &mut Tx<'_>, later: &State) {
    let has_token =
        |row: &&Arc<JobRow>| row.status == JobStatus::Dead && !row.job.dispatch_idempotency_token.is_empty();
    for child in later.jobs().filter(has_token).map(|row| &row.job) {
        let key = child.key();
        let parent = JobKey::new(&key.namespace, &child.parent_id.as_str().into());
        if tx.state.job(&key).is_none() && tx.state.job(&parent).is_some() {
            tx.put_job(Job { stop: true, ..Job::clone(child) });
            // Garbage collection leaves a job that has never been evaluated.
            tx.update_row(&key, |row, _| !std::mem::replace(&mut row.evaluated, true));
        }
    }
}

/// Stops the allocations at once: their nodes would start them again before an evaluation has run.
fn stop_allocs(tx: &mut Tx<'_>, job: &Job, reason: StopReason, which: &dyn Fn(&Allocation) -> bool) {
    let live = tx
        .state
        .allocs_of_job(&job.key())
        .filter(|alloc| !alloc.is_terminal() && which(alloc))
        .cloned()
        .collect::<Vec<_>>();
    for alloc in live {
        let stop_reason = Some(reason);
        tx.put_alloc_and_notify(Allocation { desired: DesiredStatus::Stop, stop_reason, ..Allocation::clone(&alloc) });
    }
}

/// Nodes that were away still have to delete the logs of jobs that were purged since, unless those return.
pub(super) fn purges(tx: &mut Tx<'_>, later: &State) {
    for (job, index) in &later.purges {
        if tx.state.job(job).is_none() {
            tx.state.insert_purge(job.clone(), *index);
        }
    }
}

/// The variables whose lock has a holder, or is in its delay.
pub(super) fn held_locks(state: &State) -> impl Iterator<Item = &Arc<Variable>> {
    state.variables().filter(|variable| variable.lock.is_some_and(|lock| !lock.is_free(state.now())))
}

/// A variable whose lock is held stays as its holder has written it. A lock that was given up does not return.
pub(super) fn variables(tx: &mut Tx<'_>, later: &State) {
    for saved in tx.state.variables().filter(|saved| saved.lock.is_some()).cloned().collect::<Vec<_>>() {
        tx.replace_variable(Variable { lock: None, ..Variable::clone(&saved) });
    }
    for held in held_locks(later) {
        tx.put_variable(Variable::clone(held));
    }
}
