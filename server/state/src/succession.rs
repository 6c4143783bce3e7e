//! Old allocations that run in place of their successors, and keep running after a revert.

use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::{ClientStatus, DesiredStatus, EventKind, StopReason, TaskState};
use orch_model::node::NodeStatus;
use orch_model::quota::QuotaUsage;

use crate::fits::{Demand, TakenOver, fits};
use crate::rules::RULES_WITH_SUCCESSION;
use crate::state::State;
use crate::tx::Tx;

impl State {
    /// The allocation that an update has stopped for `successor`, if it still runs and could continue in its place.
    pub fn resumable_for(&self, successor: &Allocation) -> Option<&Arc<Allocation>> {
        let is_replaceable = successor.is_staging() || successor.client_status == ClientStatus::Failed;
        if self.rules() < RULES_WITH_SUCCESSION || !is_replaceable || successor.previous.is_none() {
            return None;
        }
        let stand_in = self.allocs_of_node(&successor.node_id).find(|old| {
            old.may_stand_in()
                && old.is_same_instance(successor)
                && old.job.create_index == successor.job.create_index
                && old.create_index < successor.create_index
        })?;
        let is_running = stand_in.client_status == ClientStatus::Running && !stand_in.tasks.iter().any(is_being_killed);
        (is_running && self.has_room_again(stand_in, successor)).then_some(stand_in)
    }

    /// Whether the old version that ran in place of `successor` was drained, was stopped by a user, or has lost its node.
    pub fn has_lost_stand_in(&self, successor: &Allocation) -> bool {
        let has_needed_one = successor.is_staging() || successor.client_status == ClientStatus::Failed;
        if !has_needed_one || successor.previous.is_none() || successor.is_healthy() || successor.keeps_node() {
            return false;
        }
        let older = self.allocs_of_node(&successor.node_id).filter(|old| {
            old.is_same_instance(successor)
                && old.job.create_index == successor.job.create_index
                && old.job.version < successor.job.version
        });
        let Some(old) = older.max_by_key(|old| old.create_index) else { return false };
        if matches!(old.stop_reason, Some(StopReason::NodeTainted | StopReason::StoppedByUser)) {
            return true;
        }
        let is_node_gone = self.node(&old.node_id).is_none_or(|node| node.status == NodeStatus::Down || node.given_up);
        is_node_gone && (old.may_stand_in() || old.client_status == ClientStatus::Lost)
    }

    /// Whether a stand-in still fits. Other allocations may have taken the resources that its successor did not need.
    fn has_room_again(&self, stand_in: &Allocation, successor: &Allocation) -> bool {
        let holders = [stand_in, successor].into_iter().filter(|alloc| alloc.holds_resources());
        let taken_over = TakenOver::of(holders);
        let volumes: Vec<_> = stand_in.host_volumes().collect();
        let demand = Demand::of_alloc(stand_in, &volumes, &taken_over);
        let asked = || stand_in.task_group().map(QuotaUsage::of).unwrap_or_default();
        self.usage().row(&stand_in.node_id).is_some_and(|row| fits(row, &demand).is_ok())
            && self.quota_excess(&stand_in.job.namespace, asked).is_empty()
            // Its claims on them have passed to the successor.
            && stand_in.csi_volumes().next().is_none()
    }
}

/// Whether `holder`, which is on the same node, has a port, core or device of `alloc`.
pub(crate) fn collides(alloc: &Allocation, holder: &Allocation) -> bool {
    let mut ports = alloc.ports.iter().filter(|port| !port.ignore_collision);
    let has_port =
        ports.any(|port| holder.ports.iter().any(|held| (held.address, held.value) == (port.address, port.value)));
    let has_core = alloc.cores.iter().any(|core| holder.cores.contains(core));
    let has_device = alloc.devices.iter().any(|device| holder.devices.iter().any(|held| held.is_same_device(device)));
    holder.holds_resources() && (has_port || has_core || has_device)
}

fn is_being_killed(task: &TaskState) -> bool {
    let is_kill =
        |kind: &EventKind| matches!(kind, EventKind::Killing { .. } | EventKind::WaitingForShutdownDelay { .. });
    task.events.last().is_some_and(|event| is_kill(&event.kind))
}

impl Tx<'_> {
    /// Stops the successor of a stand-in, and returns the stand-in as wanted again; `None` if it cannot continue.
    ///
    /// If its node has just stopped the stand-in, it ends like a service that completes, and is replaced.
    pub(crate) fn resume(&mut self, stand_in: &Allocation) -> Option<Allocation> {
        let is_successor = |other: &&Arc<Allocation>| {
            !other.desired.is_stop() && self.state.resumable_for(other).is_some_and(|old| old.id == stand_in.id)
        };
        let successor = Arc::clone(self.state.allocs_of_node(&stand_in.node_id).find(is_successor)?);
        self.put_alloc_and_notify(Allocation {
            desired: DesiredStatus::Stop,
            stop_reason: Some(StopReason::NotNeeded),
            handed_over: true,
            next: Some(stand_in.id),
            ..(*successor).clone()
        });
        Some(Allocation {
            desired: DesiredStatus::Run,
            stop_reason: None,
            handed_over: false,
            next: None,
            ..stand_in.clone()
        })
    }
}
