//! Jobs that run `count` instances of a group on the best nodes: `service` and `batch`.

use orch_model::Allocation;
use orch_model::allocation::StopReason;
use orch_model::job::UpdateStrategy;
use orch_model::plan::Stop;

use super::group::GroupReconciler;
use super::slots::Slot;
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

impl Strategy for Replicated {
    fn instance_of(&self, alloc: &Allocation) -> u32 {
        alloc.index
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

    /// Stops the allocations beyond the count: migrating ones first, then failed ones, then the unready ones of an
    /// autoscaled group, then those with the highest numbers.
    fn stop_surplus(&self, group: &GroupReconciler<'_, '_>, slots: &mut [Slot<'_>], stops: &mut Vec<Stop>) {
        let held = slots.iter().filter(|slot| slot.holder.is_some()).count();
        let surplus = held.saturating_sub(self.count);
        if surplus == 0 {
            return;
        }
        let mut victims: Vec<_> =
            slots.iter_mut().filter_map(|slot| Some((slot.holder.as_ref()?.stop_order(group.group)?, slot))).collect();
        victims.sort_by(|(a, x), (b, y)| a.cmp(b).then(y.instance.cmp(&x.instance)));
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
