//! Jobs that run `count` instances of a group on the best nodes: `service` and `batch`.

use std::cmp::Reverse;

use orch_model::Allocation;
use orch_model::allocation::{Readiness, StopReason};
use orch_model::job::{TaskGroup, UpdateStrategy};
use orch_model::plan::Stop;
use orch_model::serving::InstanceId;

use super::group::GroupReconciler;
use super::slots::{Slot, SlotHolder};
use super::strategy::Strategy;
use super::{GroupDecisions, PlacementRequest, stop};

/// `count` instances, numbered from 0.
#[derive(Debug, Clone, Copy)]
pub(super) struct Replicated {
    count: usize,
}

impl Replicated {
    pub(super) fn new(count: i64) -> Self {
        Self { count: usize::try_from(count).unwrap_or(0) }
    }
}

/// Whether a lower count removes the highest numbers, ready or not, because a number stands for data or a role.
fn keeps_lowest_numbers(group: &TaskGroup) -> bool {
    group.has_data_by_instance() || (!group.is_autoscaled() && group.names_instances())
}

impl Strategy for Replicated {
    fn instance_of(&self, alloc: &Allocation) -> u32 {
        alloc.index
    }

    fn id_of(&self, instance: u32) -> Option<InstanceId> {
        Some(InstanceId::Index(instance))
    }

    fn count(&self) -> Option<usize> {
        Some(self.count)
    }

    fn canaries(&self, update: &UpdateStrategy, _: usize) -> usize {
        usize::try_from(update.canary()).unwrap_or_default().min(self.count)
    }

    fn runs_canaries_beside(&self) -> bool {
        true
    }

    fn fresh<'a>(&self, instance: u32) -> PlacementRequest<'a> {
        PlacementRequest::new(instance)
    }

    /// Stops the allocations beyond the count: failed ones first, then unready ones, then migrating ones, then those with
    /// the highest numbers.
    fn stop_surplus(&self, group: &GroupReconciler<'_, '_>, slots: &mut [Slot<'_>], stops: &mut Vec<Stop>) {
        let held = slots.iter().filter(|slot| slot.holder.is_some()).count();
        let surplus = held.saturating_sub(self.count);
        if surplus == 0 {
            return;
        }
        let keeps_numbers = keeps_lowest_numbers(group.group);
        let mut victims = Vec::new();
        for slot in slots {
            let (readiness, stays) = match slot.holder {
                None | Some(SlotHolder::Finished(_)) => continue,
                Some(SlotHolder::Failed(_)) => (Readiness::Ended, true),
                Some(SlotHolder::Migrating(member)) => (member.alloc.readiness(), false),
                Some(SlotHolder::Live(_) | SlotHolder::Disconnected(_)) if keeps_numbers => (Readiness::Ready, true),
                Some(holder) => (holder.alloc().readiness(), true),
            };
            victims.push(((readiness, stays, Reverse(slot.instance)), slot));
        }
        victims.sort_by_key(|(order, _)| *order);
        for (_, slot) in victims.into_iter().take(surplus) {
            stops.extend(slot.vacate().map(|alloc| stop(group.input, alloc, StopReason::NotNeeded)));
        }
    }

    /// Replaces allocations that were just lost, under their own numbers, then takes the lowest free numbers.
    fn fill<'a>(&self, group: &GroupReconciler<'_, 'a>, slots: &[Slot<'a>], decisions: &mut GroupDecisions<'a>) {
        let held = slots.iter().filter(|slot| slot.holder.is_some()).count();
        let missing = self.count.saturating_sub(held);
        if missing == 0 {
            return;
        }
        decisions.placements.reserve(missing);
        let mut taken: Vec<u32> = Vec::new();
        for slot in slots.iter().filter(|slot| slot.holder.is_none() && slot.was_just_lost) {
            if decisions.placements.len() >= missing {
                break;
            }
            taken.push(slot.instance);
            decisions.placements.extend(group.fill(slot.instance, Some(slot)));
        }
        let is_known = |slot: &&Slot<'a>| slot.holder.is_some() || slot.replaces.or(slot.left_data).is_some();
        let mut known = slots.iter().filter(is_known).peekable();
        let count = u32::try_from(self.count).unwrap_or(u32::MAX);
        for instance in 0..count {
            if decisions.placements.len() >= missing {
                break;
            }
            while known.next_if(|slot| slot.instance < instance).is_some() {}
            let slot = known.peek().copied().filter(|slot| slot.instance == instance);
            if taken.binary_search(&instance).is_err() && slot.is_none_or(|slot| slot.holder.is_none()) {
                decisions.placements.extend(group.fill(instance, slot));
            }
        }
    }
}
