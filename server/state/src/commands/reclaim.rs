//! Lost allocations that continue when their node returns, because no replacement was placed meanwhile.
//!
//! The entry that registers the node's session also takes back the stop of these allocations, before the scheduler or
//! the client can act on it. The same goes for old allocations that stand in for their successor.

use std::cmp::Reverse;

use orch_model::allocation::{ClientStatus, DesiredStatus, StopReason, TaskRunState};
use orch_model::job::{JobType, TaskGroup};
use orch_model::node::{DrainStatus, Eligibility};
use orch_model::{Allocation, Node};

use crate::rules::{RULES_WITH_RECLAIM, RULES_WITH_SUCCESSION};
use crate::state::State;
use crate::succession::collides;
use crate::tx::Tx;

/// Takes back the stop of such allocations; `away` is the node before its return. They are `unknown` until its client
/// reports them. An allocation that an update has stopped stays stopped, but may stand in for its successor again.
///
/// This happens in the entry that makes the node ready, so that neither a placement nor the client sees them lost.
pub(super) fn reclaim_lost(tx: &mut Tx<'_>, away: &Node) {
    if tx.rules < RULES_WITH_RECLAIM {
        return;
    }
    let lost = tx.state.allocs_of_node(&away.id).filter(|alloc| tx.state.may_reclaim(alloc, away));
    let mut lost: Vec<_> = lost.cloned().collect();
    // Successors first, because they hold the resources of their stand-ins.
    lost.sort_by_key(|alloc| Reverse(alloc.create_index));
    for alloc in lost {
        if alloc.stop_reason == Some(StopReason::Updated) {
            let handed_over = tx.state.has_holding_successor(&alloc);
            tx.put_alloc_and_notify(Allocation {
                client_status: ClientStatus::Unknown,
                handed_over,
                ..(*alloc).clone()
            });
            continue;
        }
        let desired = DesiredStatus::Run;
        let client_status = ClientStatus::Unknown;
        tx.put_alloc_and_notify(Allocation { desired, client_status, stop_reason: None, ..(*alloc).clone() });
    }
}

impl State {
    /// Whether a lost allocation continues if `away`, its node, returns now.
    pub fn may_reclaim(&self, alloc: &Allocation, away: &Node) -> bool {
        let job = || self.job(&alloc.job_key());
        if !may_go_on(alloc, away) || job().is_none_or(|job| job.stop || job.create_index != alloc.job.create_index) {
            return false;
        }
        // Its client has reported the loss itself, and other allocations may have its resources.
        let has_ended = !alloc.tasks.is_empty() && alloc.tasks.iter().all(|task| task.state == TaskRunState::Dead);
        // The same holds for an allocation that has outlasted a restore.
        let is_displaced =
            self.allocs_of_node(&away.id).any(|other| collides(alloc, other) && !other.is_same_instance(alloc));
        if (has_ended || is_displaced) && self.rules() >= RULES_WITH_SUCCESSION {
            return false;
        }
        let may_stand_in = alloc.stop_reason == Some(StopReason::Updated) && alloc.keeps_node();
        may_stand_in || alloc.stop_reason == Some(StopReason::Lost) && is_wanted(self, alloc)
    }
}

/// Whether the allocation had started or belongs to its node, and its client has neither heard of the stop nor stopped it by itself.
fn may_go_on(alloc: &Allocation, away: &Node) -> bool {
    alloc.client_status == ClientStatus::Lost
        && alloc.alloc_modify_index > away.last_missed_heartbeat
        // An allocation that has not started keeps its predecessor running until its downloads are complete.
        && (alloc.keeps_node() || alloc.tasks.iter().any(|task| !task.started_at.is_none()))
        && alloc.task_group().and_then(TaskGroup::stopped_after_loss).is_none()
        // Its attachments have ended with it.
        && alloc.csi_volumes().next().is_none()
        && !was_drained(away)
}

/// Whether a drain has ended while the node was down. The operator then assumes that the node is empty.
fn was_drained(away: &Node) -> bool {
    let mut completed = away.last_drain.iter().filter(|drain| drain.status == DrainStatus::Complete);
    away.eligibility == Eligibility::Ineligible && completed.any(|drain| drain.updated_at >= away.status_updated_at)
}

/// Whether nothing has taken the allocation's place, and its volumes are not being deleted or switched to another node.
fn is_wanted(state: &State, alloc: &Allocation) -> bool {
    let key = alloc.job_key();
    if alloc.next.is_some() || alloc.handed_over {
        return false;
    }
    // A successor is linked to its predecessor, except after a change of the job that made the instance vacant.
    let is_replaced = !matches!(alloc.job.kind(), Some(JobType::System | JobType::Sysbatch))
        && state.allocs_of_job(&key).any(|other| {
            other.index == alloc.index
                && other.create_index > alloc.create_index
                && other.group_name() == alloc.group_name()
                // A canary runs beside the stable allocation of its index.
                && (alloc.canary || !other.canary)
        });
    let mut deleted =
        state.host_volumes_of_node(&alloc.node_id).filter(|volume| volume.deleting || volume.mobility.is_closed());
    !is_replaced && !deleted.any(|volume| alloc.host_volumes().any(|ask| ask.source == volume.name))
}
