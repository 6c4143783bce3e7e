//! What an allocation leaves on its node for its successor, and old allocations that keep running after a revert.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DesiredStatus, EventKind, StopReason, TaskState};
use orch_model::job::JobType;
use orch_model::node::NodeStatus;
use orch_model::quota::QuotaUsage;
use orch_model::{AllocId, Allocation, Job};

use crate::fits::{Demand, TakenOver, fits};
use crate::rules::RULES_WITH_SUCCESSION;
use crate::state::State;
use crate::tx::Tx;

/// Maximum number of successors that are followed. A longer chain of allocations that never began has left its data
/// behind.
const MAX_SUCCESSORS: usize = 100;

impl State {
    /// Whether an allocation has written data to its node that its replacement should find: on a sticky disk, or on a
    /// volume other than a directory that every node may have, such as a socket's directory.
    pub fn has_data_on_node(&self, alloc: &Allocation) -> bool {
        let is_dynamic = |name: &str| self.volumes_of_alloc(alloc).any(|volume| volume.name == name);
        let mut written = alloc.host_volumes().filter(|ask| !ask.read_only);
        alloc.has_sticky_disk() || written.any(|ask| ask.sticky || ask.is_single_writer() || is_dynamic(&ask.source))
    }

    /// The job whose next allocation of the same instance would follow `alloc` to its data. It may be stopped.
    pub fn job_that_needs_data(&self, alloc: &Allocation) -> Option<&Arc<Job>> {
        if alloc.canary || !self.has_data_on_node(alloc) {
            return None;
        }
        let key = alloc.job_key();
        let job = self.job(&key).filter(|job| !job.is_batch() && job.create_index == alloc.job.create_index)?;
        let last = self.end_of_succession(alloc)?;
        let node = self.node(&self.source_of_disk(alloc).node_id)?;
        let is_newer = |other: &Arc<Allocation>| {
            let is_here = other.node_id == alloc.node_id || alloc.job.kind() != Some(JobType::System);
            is_here && !other.canary && other.is_same_instance(alloc) && other.create_index > last.create_index
        };
        let is_needed = job.group(alloc.group_name()).is_some()
            && matches!(node.status, NodeStatus::Ready | NodeStatus::Initializing)
            && !self.allocs_of_job(&key).any(is_newer);
        is_needed.then_some(job)
    }

    /// The successor that has yet to take over the sticky disk of an allocation. The allocations between them never
    /// began.
    pub fn heir_of_disk(&self, alloc: &Allocation) -> Option<&Arc<Allocation>> {
        self.successors_without_disk(alloc).find(|next| !next.is_terminal())
    }

    /// The allocation that the next allocation of the instance will follow, unless a successor of `alloc` has begun.
    pub fn end_of_succession<'a>(&'a self, alloc: &'a Allocation) -> Option<&'a Allocation> {
        Some(self.successors_without_disk(alloc).last().map_or(alloc, Arc::as_ref)).filter(|last| last.next.is_none())
    }

    fn successors_without_disk<'s>(
        &'s self,
        alloc: &Allocation,
    ) -> impl Iterator<Item = &'s Arc<Allocation>> + use<'s> {
        let next = |alloc: &Allocation| self.alloc(&alloc.next?).filter(|next| next.has_sticky_disk());
        let successors = std::iter::successors(next(alloc), move |alloc| next(alloc)).take(MAX_SUCCESSORS);
        successors.take_while(|next| !next.has_begun())
    }

    /// The allocation whose node can hand out the disk that `alloc` has, or should have got.
    pub fn source_of_disk<'a>(&'a self, alloc: &'a Allocation) -> &'a Allocation {
        let previous = |alloc: &&Allocation| {
            self.alloc(&alloc.previous.filter(|_| self.is_lost_in_handover(alloc))?).map(Arc::as_ref)
        };
        std::iter::successors(Some(alloc), previous).take(MAX_SUCCESSORS).last().unwrap_or(alloc)
    }

    /// The successor whose node may ask for the disk of `alloc`.
    pub fn receiver_of_disk(&self, alloc: &Allocation) -> Option<&Arc<Allocation>> {
        let next = |alloc: &&Arc<Allocation>| self.alloc(&alloc.next.filter(|_| self.is_lost_in_handover(alloc))?);
        std::iter::successors(self.alloc(&alloc.next?), next).take(MAX_SUCCESSORS).last()
    }

    /// Whether the node of an allocation went away while the allocation waited for its disk.
    fn is_lost_in_handover(&self, alloc: &Allocation) -> bool {
        let is_away = self
            .node(&alloc.node_id)
            .is_none_or(|node| matches!(node.status, NodeStatus::Disconnected | NodeStatus::Down));
        is_away && alloc.has_migrating_disk() && !alloc.has_begun()
    }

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
    /// Makes an allocation the last of its instance again, if it has returned with its node and its replacement is `stopped`.
    /// While `next` is set, dependencies ignore it, and no new allocation takes over its data.
    pub(crate) fn unlink_survivor(&mut self, stopped: &AllocId) {
        let state = &*self.state;
        let may_be_twin = |alloc: &&Arc<Allocation>| {
            let has_disconnect = || alloc.task_group().is_some_and(|group| group.disconnect.is_some());
            alloc.next.is_none() && (alloc.stop_reason == Some(StopReason::Reconnected) || has_disconnect())
        };
        let last = state.alloc(stopped).filter(|_| self.rules >= RULES_WITH_SUCCESSION).filter(may_be_twin);
        let mut line = std::iter::successors(last, |alloc| state.alloc(&alloc.previous?)).take(MAX_SUCCESSORS);
        let holds_instance = |alloc: &&Arc<Allocation>| {
            let is_back = !alloc.is_terminal() && alloc.client_status != ClientStatus::Unknown;
            is_back || alloc.has_finished() || alloc.job.is_batch() && alloc.has_succeeded()
        };
        if let Some(survivor) = line.find(holds_instance).cloned() {
            self.put_alloc(Allocation { next: None, ..Allocation::clone(&survivor) });
        }
    }

    /// Like [`Self::unlink_survivor`], for an allocation that returns only after its last replacement was stopped.
    pub(crate) fn unlink_returned(&mut self, returned: &Allocation) {
        let line = std::iter::successors(returned.next, |id| self.state.alloc(id)?.next).take(MAX_SUCCESSORS);
        if let Some(last) = line.last().filter(|id| self.state.alloc(id).is_some_and(|alloc| alloc.desired.is_stop())) {
            self.unlink_survivor(&last);
        }
    }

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
