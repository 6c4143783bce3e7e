//! Finds the allocation that holds each instance of a group.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::evaluation::Trigger;
use orch_model::job::TaskGroup;
use orch_model::node::NodeStatus;
use orch_model::plan::Stop;
use orch_model::{AllocId, Allocation, Nanos, Timestamp};
use smallvec::SmallVec;

use super::group::GroupReconciler;
use super::versions::{GroupAlloc, RequiredUpdate};
use super::{GroupDecisions, stop, survivor};

/// One instance of a group, such as `web[3]`.
#[derive(Debug)]
pub(super) struct Slot<'a> {
    pub(super) instance: u32,
    /// `None` if the instance is vacant.
    pub(super) holder: Option<SlotHolder<'a>>,
    /// Allocations of this instance beside the holder: disconnected ones, and migrating ones that run until it is ready.
    pub(super) duplicates: SmallVec<[&'a Arc<Allocation>; 1]>,
    /// The predecessor of a new allocation.
    pub(super) replaces: Option<&'a Arc<Allocation>>,
    /// An allocation that was stopped without a successor. A new allocation takes over its data, and nothing else.
    pub(super) left_data: Option<&'a Arc<Allocation>>,
    /// Whether `replaces` was lost or disconnected just now, so that this instance is filled before others.
    pub(super) was_just_lost: bool,
}

/// The allocation that holds a slot.
#[derive(Debug, Clone, Copy)]
pub(super) enum SlotHolder<'a> {
    /// Pending or running.
    Live(GroupAlloc<'a>),
    /// It must move to another node.
    Migrating(GroupAlloc<'a>),
    /// Its node is disconnected, and it is not replaced meanwhile. Or it has failed, and waits for its own node.
    Disconnected(&'a Arc<Allocation>),
    /// It failed and has not been replaced yet.
    Failed(GroupAlloc<'a>),
    /// It completed, which is final for batch jobs and for groups that end on success.
    Finished(&'a Arc<Allocation>),
}

impl<'a> SlotHolder<'a> {
    pub(super) const fn alloc(&self) -> &'a Arc<Allocation> {
        match self {
            Self::Live(member) | Self::Migrating(member) | Self::Failed(member) => member.alloc,
            Self::Disconnected(alloc) | Self::Finished(alloc) => alloc,
        }
    }

    /// Whether it is pending or running.
    pub(super) const fn is_live(&self) -> bool {
        match self {
            Self::Live(_) | Self::Migrating(_) => true,
            Self::Disconnected(_) | Self::Failed(_) | Self::Finished(_) => false,
        }
    }
}

impl<'a> Slot<'a> {
    fn vacant(instance: u32) -> Self {
        Self {
            instance,
            holder: None,
            duplicates: SmallVec::new(),
            replaces: None,
            left_data: None,
            was_just_lost: false,
        }
    }

    /// Vacates the slot, and returns the allocations that held it.
    pub(super) fn vacate(&mut self) -> impl Iterator<Item = &'a Arc<Allocation>> {
        self.replaces = None;
        self.holder.take().map(|holder| holder.alloc()).into_iter().chain(std::mem::take(&mut self.duplicates))
    }

    /// Whether its last holder was lost, moved or stopped by a user.
    pub(super) fn was_displaced(&self) -> bool {
        self.was_just_lost
            || self.replaces.is_some_and(|previous| match previous.stop_reason {
                Some(StopReason::Lost | StopReason::Migrating | StopReason::Preempted | StopReason::StoppedByUser) => {
                    true
                }
                Some(
                    StopReason::NotNeeded
                    | StopReason::Updated
                    | StopReason::Rescheduled
                    | StopReason::NodeTainted
                    | StopReason::Reconnected,
                )
                | None => false,
            })
    }
}

/// The condition of an allocation; the first that applies counts.
enum AllocCondition {
    /// It was stopped by the servers, or has ended.
    Ended,
    /// Completed for good.
    Finished,
    /// Failed; it holds its slot until it is replaced.
    Failed,
    /// Its node is down, deleted or given up.
    Lost,
    /// Its node is disconnected; it is lost at `until`, or else when the node is given up.
    Disconnected { replaced: bool, until: Option<Timestamp> },
    /// It must move to another node.
    Migrating,
    /// Pending or running.
    Live,
}

impl<'a> GroupReconciler<'_, 'a> {
    fn condition(&self, alloc: &Allocation) -> AllocCondition {
        if self.is_batch && self.is_interrupted_for_good(alloc) {
            return AllocCondition::Finished;
        }
        if alloc.desired.is_stop() || (self.is_batch && self.ended_in_older_version(alloc)) {
            return AllocCondition::Ended;
        }
        match alloc.client_status {
            ClientStatus::Complete if self.is_batch => return AllocCondition::Finished,
            ClientStatus::Complete if self.has_done_its_work(alloc) => return AllocCondition::Finished,
            ClientStatus::Complete => return AllocCondition::Ended,
            ClientStatus::Failed => return AllocCondition::Failed,
            ClientStatus::Lost => return AllocCondition::Lost,
            ClientStatus::Pending | ClientStatus::Running | ClientStatus::Unknown => {}
        }
        let status = (self.input.node_status)(&alloc.node_id);
        match status {
            None | Some(NodeStatus::Down) => AllocCondition::Lost,
            Some(NodeStatus::Disconnected) => self.disconnected(alloc),
            Some(NodeStatus::Ready | NodeStatus::Initializing) => {
                if alloc.client_status == ClientStatus::Unknown {
                    AllocCondition::Disconnected { replaced: false, until: None }
                } else if alloc.transition.migrate {
                    AllocCondition::Migrating
                } else {
                    AllocCondition::Live
                }
            }
        }
    }

    /// Whether an allocation of a service has finished since its group last changed.
    fn has_done_its_work(&self, alloc: &Allocation) -> bool {
        self.input.progress.counts_version(self.group, alloc.job.version) && (self.input.has_done_work)(alloc)
    }

    /// Terminal allocations of older versions of a batch job do not count for the current one.
    fn ended_in_older_version(&self, alloc: &Allocation) -> bool {
        alloc.is_client_terminal() && alloc.job.version != self.job.version
    }

    /// The condition of an allocation on a disconnected node.
    ///
    /// If the group sets `disconnect.lost_after`, that decides about allocations that have run. Others are lost when
    /// the node is given up: until then, many nodes may have disconnected together, and the brake keeps their
    /// allocations from all being replaced at once. With `disconnect.stop_on_client_after`, they are lost only when the
    /// client has surely stopped them, so that no instance runs twice.
    fn disconnected(&self, alloc: &Allocation) -> AllocCondition {
        let Some((since, given_up)) = (self.input.disconnected)(&alloc.node_id) else { return AllocCondition::Lost };
        // The client knows the version of the job that it runs, not the current one.
        if alloc.may_run_offline(self.input.now.since(since)) {
            let limit = alloc.task_group().and_then(TaskGroup::stopped_after_loss).filter(|_| given_up);
            return AllocCondition::Disconnected { replaced: false, until: limit.map(|limit| since.plus(limit)) };
        }
        match self.group.disconnect.as_ref().filter(|disconnect| alloc.has_run() && disconnect.lost_after > Nanos::ZERO)
        {
            Some(disconnect) => {
                let until = since.plus(disconnect.lost_after);
                let replaced = disconnect.replace.unwrap_or(true) && self.has_attempts_left(alloc, since);
                if until > self.input.now {
                    AllocCondition::Disconnected { replaced, until: Some(until) }
                } else {
                    AllocCondition::Lost
                }
            }
            None if given_up => AllocCondition::Lost,
            None => AllocCondition::Disconnected { replaced: false, until: None },
        }
    }

    /// Whether the group's `reschedule` block allows another attempt after `alloc`, which has ended `at`.
    fn has_attempts_left(&self, alloc: &Allocation, at: Timestamp) -> bool {
        self.policy().is_none_or(|policy| policy.delay_after(&alloc.reschedules, at).is_some())
    }

    /// Whether batch work was interrupted by a drain or by `alloc stop`, and its group allows no second attempt.
    fn is_interrupted_for_good(&self, alloc: &Allocation) -> bool {
        let is_interrupted = match alloc.stop_reason {
            Some(StopReason::Migrating) => alloc.transition.migrate,
            Some(StopReason::StoppedByUser) => alloc.transition.reschedule,
            Some(
                StopReason::NotNeeded
                | StopReason::Updated
                | StopReason::Lost
                | StopReason::Rescheduled
                | StopReason::NodeTainted
                | StopReason::Reconnected
                | StopReason::Preempted,
            )
            | None => false,
        };
        is_interrupted
            && (self.input.is_latest)(alloc)
            && alloc.job.version == self.job.version
            && self.policy().is_some_and(|policy| !policy.is_enabled())
    }

    /// Whether a new allocation counts as the successor of its instance's last allocation, which has ended.
    fn allows_successor(&self, alloc: &Allocation) -> bool {
        if self.is_batch && alloc.job.version != self.job.version {
            return false;
        }
        match alloc.stop_reason {
            Some(
                StopReason::Lost
                | StopReason::StoppedByUser
                | StopReason::Migrating
                | StopReason::Preempted
                | StopReason::Rescheduled,
            ) => true,
            None => alloc.client_status == ClientStatus::Complete && !alloc.has_finished(),
            Some(StopReason::NotNeeded | StopReason::Updated | StopReason::NodeTainted | StopReason::Reconnected) => {
                false
            }
        }
    }
}

/// Finds the holder of each instance, and stops lost and surplus allocations. Slots are sorted by instance.
pub(super) fn slots_of<'a>(
    group: &GroupReconciler<'_, 'a>,
    mut members: Vec<GroupAlloc<'a>>,
    stops: &mut Vec<Stop>,
    decisions: &mut GroupDecisions<'a>,
) -> Vec<Slot<'a>> {
    members.sort_unstable_by_key(|member| member.instance);
    members
        .chunk_by_mut(|a, b| a.instance == b.instance)
        .map(|members| {
            let instance = members.first().map_or(0, |member| member.instance);
            // Nearly every instance of a settled job is a single live allocation.
            if let [only] = members
                && (only.is_steady || matches!(group.condition(only.alloc), AllocCondition::Live))
            {
                return Slot { holder: Some(SlotHolder::Live(*only)), ..Slot::vacant(instance) };
            }
            members.sort_unstable_by_key(|member| (member.alloc.create_index, member.alloc.id));
            let mut candidates = SlotCandidates::default();
            for member in members {
                candidates.add(group, *member, stops, &mut decisions.disconnect_timeouts);
            }
            candidates.into_slot(instance, group, stops, decisions)
        })
        .collect()
}

/// The allocations of one instance by condition, oldest first.
#[derive(Default)]
struct SlotCandidates<'a> {
    live: SmallVec<[GroupAlloc<'a>; 2]>,
    failed: SmallVec<[GroupAlloc<'a>; 2]>,
    disconnected: SmallVec<[(&'a Arc<Allocation>, bool); 1]>,
    finished: Option<&'a Arc<Allocation>>,
    lost: Option<&'a Arc<Allocation>>,
    ended: Option<&'a Arc<Allocation>>,
    left_data: Option<&'a Arc<Allocation>>,
}

impl<'a> SlotCandidates<'a> {
    fn add(
        &mut self,
        group: &GroupReconciler<'_, 'a>,
        member: GroupAlloc<'a>,
        stops: &mut Vec<Stop>,
        disconnect_timeouts: &mut Vec<(Timestamp, AllocId)>,
    ) {
        let alloc = member.alloc;
        match group.condition(alloc) {
            // The successor of an allocation is in another instance if the group was renamed.
            AllocCondition::Ended if alloc.next.is_some() || !(group.input.is_latest)(alloc) => {}
            AllocCondition::Ended if group.allows_successor(alloc) => self.ended = Some(alloc),
            AllocCondition::Ended if !group.is_batch && alloc.leaves_data() => self.left_data = Some(alloc),
            AllocCondition::Ended => {}
            AllocCondition::Finished => self.finished = Some(alloc),
            AllocCondition::Failed => self.failed.push(member),
            AllocCondition::Lost => {
                stops.push(Stop {
                    alloc_id: alloc.id,
                    reason: StopReason::Lost,
                    client_status: Some(ClientStatus::Lost),
                });
                self.lost = Some(alloc);
            }
            AllocCondition::Disconnected { replaced, until } => {
                self.disconnected.push((alloc, replaced));
                if let Some(until) = until
                    && !group.has_follow_up(alloc, Trigger::MaxDisconnectTimeout, until)
                {
                    disconnect_timeouts.push((until, alloc.id));
                }
            }
            AllocCondition::Migrating | AllocCondition::Live => self.live.push(member),
        }
    }

    /// Takes out the migrating allocations that keep running beside a later allocation. Without such a successor, a
    /// migrating allocation needs a replacement again.
    fn take_overlapped(&mut self, group: &GroupReconciler<'_, 'a>) -> Vec<&'a Arc<Allocation>> {
        let awaited = self.disconnected.iter().filter(|(_, replaced)| !replaced).map(|(alloc, _)| *alloc);
        let holders = self.live.iter().chain(&self.failed).map(|member| member.alloc).chain(awaited);
        let newest = holders.map(|alloc| alloc.create_index).max();
        let is_overlapped =
            |alloc: &Allocation| Some(alloc.create_index) < newest && (group.input.moves_with_overlap)(alloc);
        let overlapped = self.live.iter().map(|member| member.alloc).filter(|alloc| is_overlapped(alloc)).collect();
        self.live.retain(|member| !is_overlapped(member.alloc));
        overlapped
    }

    fn into_slot(
        mut self,
        instance: u32,
        group: &GroupReconciler<'_, 'a>,
        stops: &mut Vec<Stop>,
        decisions: &mut GroupDecisions<'a>,
    ) -> Slot<'a> {
        let mut slot = Slot::vacant(instance);
        let overlapped = self.take_overlapped(group);
        if let Some(finished) = self.finished {
            slot.holder = Some(SlotHolder::Finished(finished));
        } else if let Some(kept) = survivor::choose(group.group, &self.live) {
            self.live.retain(|member| member.alloc.id != kept.alloc.id);
            let holder = if kept.alloc.transition.migrate { SlotHolder::Migrating } else { SlotHolder::Live };
            slot.holder = Some(holder(kept));
        } else if let Some(at) = self.disconnected.iter().rposition(|(_, replaced)| !replaced) {
            slot.holder = Some(SlotHolder::Disconnected(self.disconnected.remove(at).0));
        } else if let Some(failed) = self.failed.pop() {
            slot.holder = Some(SlotHolder::Failed(failed));
        } else if let Some(previous) = self.disconnected.last().map(|(alloc, _)| *alloc).or(self.lost) {
            slot.replaces = Some(previous);
            slot.was_just_lost = true;
        } else {
            slot.replaces = self.ended;
            slot.left_data = self.left_data;
        }
        for loser in self.live.iter().chain(&self.failed) {
            // A promoted canary ends the allocation beside it. All others had been replaced while they were away.
            let was_replaced = loser.alloc.next.is_some() || loser.update == RequiredUpdate::Current;
            let reason = match (was_replaced, loser.alloc.is_held()) {
                (true, _) if (group.input.moves_with_overlap)(loser.alloc) => StopReason::Migrating,
                (true, _) => StopReason::Reconnected,
                // Only this reason lets its client wait for the end of the hold.
                (false, true) => StopReason::Updated,
                (false, false) => StopReason::NotNeeded,
            };
            stops.push(stop(group.input, loser.alloc, reason));
        }
        for duplicate in self.disconnected.into_iter().map(|(alloc, _)| alloc).chain(overlapped) {
            decisions.updates.ignore += 1;
            decisions.occupants.push(duplicate);
            slot.duplicates.push(duplicate);
        }
        slot
    }
}
