//! Within one priority, waiting batch work starts in order, overtaking is bounded, and namespaces approach their shares.
//!
//! Checked for the first start of each child of a backlog, against the state from which its plan was made.

use std::sync::Arc;

use orch_model::job::JobStatus;
use orch_model::plan::Plan;
use orch_model::units::Usage;
use orch_model::{Job, Namespace};
use orch_state::{JobRow, NodeRow, State};

use super::Change;
use crate::cluster::BACKLOG_JOBS;

pub(crate) fn check(state: &State, plan: &Plan) {
    let Some(row) = state.job_row(&plan.job.job).filter(|row| is_waiting(row) && !plan.placements.is_empty()) else {
        return;
    };
    let job = &row.job;
    let is_holder = state.holders().any(|holder| holder.job.key() == job.key());
    let is_free = |other: &&Arc<JobRow>| state.parent_limit(other).is_none() && state.avoidances(&other.job).is_empty();
    for other in state.jobs().filter(|other| is_waiting(other)).filter(is_free).map(|other| &other.job) {
        let is_older = other.job_modify_index < job.job_modify_index;
        let has_same_size = other.parent_id == job.parent_id;
        if other.namespace == job.namespace && has_same_size {
            assert!(!is_older || other.queue != job.queue, "{} starts before its older sibling {}", job.id, other.id);
        } else if has_same_size && !is_holder {
            let is_behind = share(state, &other.namespace) < share(state, &job.namespace) * 0.999;
            assert!(
                !is_behind,
                "{} starts, although {} waits with a smaller share; the holders are {:?}",
                job.key(),
                other.key(),
                state.holders().map(|holder| (holder.job.key(), holder.reservation)).collect::<Vec<_>>()
            );
        } else if other.namespace == job.namespace && is_older && !is_holder {
            check_reservation(state, plan, other);
        }
    }
}

/// No parent has more children at work than its `max_running`, or starts one while it is held.
pub(super) fn check_limits(Change { before, after, .. }: &Change<'_>) {
    let has_begun = |row: &&Arc<JobRow>| before.job_row(&row.job.key()).is_some_and(|old| is_waiting(old));
    for row in after.jobs().filter(|row| row.has_started()).filter(has_begun) {
        let key = row.job.parent_key().unwrap();
        let Some(parent) = before.job_row(&key) else { continue };
        assert!(!parent.is_held, "{} starts, although its parent is held", row.job.id);
        let is_at_work = |child: &&Arc<JobRow>| after.allocs_of_job(&child.job.key()).any(|alloc| !alloc.is_terminal());
        let at_work = i64::try_from(after.children_of(&key).filter(is_at_work).count()).unwrap();
        let limit = parent.job.queue.as_ref().and_then(|queue| queue.max_running);
        assert!(limit.is_none_or(|limit| at_work <= limit), "{at_work} children of {key} run at once");
    }
}

fn is_waiting(row: &JobRow) -> bool {
    BACKLOG_JOBS.iter().any(|(id, _)| row.job.parent_id == *id)
        && row.status == JobStatus::Pending
        && !row.has_started()
}

/// A job overtakes an older one only while some job gains on a node that this plan leaves to it.
fn check_reservation(state: &State, plan: &Plan, overtaken: &Job) {
    let ask = overtaken.task_groups[0].ask().unwrap().usage;
    let will_fit = |row: &NodeRow| {
        let of_services = row.used.saturating_sub(row.used_by_batch).saturating_add(ask);
        row.ready && !row.has_full_disk && row.kept_rooms.is_none() && of_services.fits_in(row.capacity)
    };
    if !state.usage().rows().any(|(_, row)| will_fit(row)) {
        return;
    }
    let is_left_alone = |node, usage: Usage| {
        let taken = plan.placements.iter().filter(|placement| placement.node_id == node);
        let Some(row) = state.usage().row(&node).filter(|_| taken.clone().next().is_some()) else { return true };
        taken.fold(row.used.saturating_add(usage), |sum, new| sum.saturating_add(new.usage)).fits_in(row.capacity)
    };
    let mut holders = state.holders().filter(|holder| holder.job.priority >= overtaken.priority);
    let is_bounded = holders.any(|holder| {
        // Another namespace lends its room only until the work that it has found there has ended.
        let may_lend = holder.job.namespace != overtaken.namespace && holder.reservation.lends_from().is_some();
        may_lend || holder.reservation.instances.iter().all(|it| is_left_alone(it.node, it.usage))
    });
    assert!(is_bounded, "{} overtakes {}, and no job gains room", plan.job.job, overtaken.key());
}

/// The dominant share of a namespace, divided by its weight.
fn share(state: &State, namespace: &Namespace) -> f64 {
    let sum = |usages: &mut dyn Iterator<Item = Usage>| usages.fold(Usage::default(), Usage::saturating_add);
    let all = sum(&mut state.usage().rows().filter(|(_, row)| row.ready).map(|(_, row)| row.capacity));
    let own = state.allocs().filter(|alloc| alloc.holds_resources() && alloc.job.namespace == *namespace);
    let held = sum(&mut own.map(|alloc| alloc.usage));
    let dominant = (f64::from(held.cpu.0) / f64::from(all.cpu.0)).max(held.memory.0 as f64 / all.memory.0 as f64);
    dominant / f64::from(state.namespace_queue(namespace).weight())
}
