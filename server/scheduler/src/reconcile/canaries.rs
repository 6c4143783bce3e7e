//! Canaries: a few allocations of a new version that run before it replaces the old one.
//!
//! Until the promotion, allocations of older versions are not updated, and one that ends is replaced by another of the
//! version that runs beside the canaries. So the group keeps its count even if the new version fails.
//!
//! A group behind a closed gate is in the same phase, before its first canary.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::Allocation;
use orch_model::allocation::{ClientStatus, StopReason};
use orch_model::diff::{UpdateKind, update_kind};
use orch_model::job::UpdateStrategy;
use orch_model::plan::Stop;

use super::group::{GroupReconciler, RolloutCounts};
use super::rollout::RolloutPace;
use super::slots::{Slot, SlotHolder, slots_of};
use super::versions::{GroupAlloc, RequiredUpdate};
use super::{GroupDecisions, PlacedVersion, PlacementRequest, stop};

/// The phase of a rollout in which the new version waits for its promotion.
#[derive(Debug, Clone, Copy)]
pub(super) struct CanaryPhase<'a> {
    /// Number of canaries to run.
    pub(super) wanted: usize,
    /// The newest allocation of an older version. New instances copy it, unless the group has a serving version.
    pub(super) older: Option<&'a Arc<Allocation>>,
}

impl<'s, 'a> GroupReconciler<'s, 'a> {
    /// The same reconciler, in the canary phase if `slots` and the deployment call for it.
    pub(super) fn with_canaries(&self, slots: &[Slot<'a>]) -> Self {
        let newest = |allocs: &mut dyn Iterator<Item = &'a Arc<Allocation>>| {
            allocs.filter(|alloc| alloc.job.version != self.job.version).max_by_key(|alloc| alloc.job.version)
        };
        // Ended allocations may be collected at any time, which must not change the decision while others run.
        let older = || {
            newest(&mut slots.iter().filter_map(|slot| slot.holder.map(|holder| holder.alloc())))
                .or_else(|| newest(&mut slots.iter().filter_map(|slot| slot.replaces)))
                .or(self.last_served)
        };
        let wanted = self.wanted_canaries(slots).or_else(|| (!self.gate().is_open()).then_some(0));
        let canaries = wanted.map(|wanted| CanaryPhase { wanted, older: older() });
        Self { canaries, ..*self }
    }

    /// Lets a group return from a count of 0 in its old version, if the new one was given up or requests wait for it.
    pub(super) fn find_last_served(&self, members: &[GroupAlloc<'a>]) -> Option<&'a Arc<Allocation>> {
        if self.gate().is_open() || !(self.gate().skip().is_some() || self.group.is_autoscaled()) {
            return None;
        }
        members
            .iter()
            .map(|member| member.alloc)
            .filter(|alloc| alloc.has_served())
            .max_by_key(|alloc| alloc.job.version)
    }

    /// The number of canaries, or `None` if the version needs no promotion.
    fn wanted_canaries(&self, slots: &[Slot<'a>]) -> Option<usize> {
        match self.pace {
            RolloutPace::AtOnce => None,
            RolloutPace::Held(deployment) | RolloutPace::Stepwise { deployment: Some(deployment), .. } => {
                let rollout = deployment.groups.get(&self.group.name).filter(|rollout| rollout.needs_promotion())?;
                usize::try_from(rollout.desired_canaries).ok()
            }
            RolloutPace::Stepwise { deployment: None, .. } if self.input.is_restored => None,
            RolloutPace::Stepwise { deployment: None, .. } => {
                // The canary of a migration would run beside the allocation that it replaces.
                let is_migration = || self.job.awaits_end_of(&self.group.name);
                let update = self.group.update.as_ref().filter(|update| update.canary() > 0 && !is_migration())?;
                let holders = slots.iter().filter_map(|slot| slot.holder.as_ref());
                // A failed attempt to complete serves nothing that a canary would protect.
                let serves = |holder: &&SlotHolder<'_>| holder.is_live() || !self.group.ends_on_success();
                let outdated = holders.filter(|holder| is_outdated(holder) && serves(holder)).count();
                // A group that wakes behind its gate is about to get instances of its old version.
                let woken = self.last_served.filter(|_| slots.iter().all(|slot| slot.holder.is_none()));
                let is_replaced = |old: &Arc<Allocation>| {
                    update_kind(&old.job, self.job, &self.group.name) == UpdateKind::Destructive
                };
                let outdated = outdated + usize::from(woken.is_some_and(is_replaced));
                let wanted = self.strategy.canaries(update, outdated);
                (wanted > 0 && outdated > 0 && !self.is_revert(slots)).then_some(wanted)
            }
        }
    }

    /// Whether the job returns from unpromoted canaries to a version that has proven itself, which needs no promotion.
    fn is_revert(&self, slots: &[Slot<'a>]) -> bool {
        let is_proven =
            |slot: &Slot<'_>| slot.holder.is_some_and(|holder| !is_outdated(&holder) && !holder.alloc().canary);
        let was_rolled_back = self
            .input
            .deployment
            .is_some_and(|last| last.job.version + 1 == self.job.version && last.reason.reverted_to().is_some());
        was_rolled_back || slots.iter().any(is_proven)
    }

    /// Decides about canaries that run beside the allocations they may replace: `members` are the existing ones.
    ///
    /// Canaries of other deployments stop, and so do all canaries when the deployment fails.
    pub(super) fn settle_canaries(
        &self,
        members: Vec<GroupAlloc<'a>>,
        slots: &[Slot<'a>],
        stops: &mut Vec<Stop>,
        counts: &mut RolloutCounts<'a>,
        decisions: &mut GroupDecisions<'a>,
    ) {
        let may_run = self.strategy.runs_canaries_beside() && !self.pace.has_failed() && self.gate().is_open();
        let phase = self.canaries.filter(|_| may_run);
        let is_needed = |member: &GroupAlloc<'_>| phase.is_some() && self.pace.is_member(member.alloc);
        let (members, obsolete): (Vec<_>, Vec<_>) = members.into_iter().partition(is_needed);
        for GroupAlloc { alloc, .. } in obsolete {
            let has_ended = matches!(alloc.client_status, ClientStatus::Complete | ClientStatus::Lost);
            if !alloc.desired.is_stop() && !has_ended {
                stops.push(stop(self.input, alloc, StopReason::NotNeeded));
                decisions.updates.stop += 1;
            }
        }
        let Some(phase) = phase else { return };
        let before = stops.len();
        let canaries = slots_of(self, members, stops, decisions);
        decisions.updates.stop += u32::try_from(stops.len() - before).unwrap_or(u32::MAX);
        for holder in canaries.iter().filter_map(|slot| slot.holder) {
            self.settle(holder, counts, decisions);
        }
        let held = canaries.iter().filter(|slot| slot.holder.is_some()).count();
        let missing = phase.wanted.saturating_sub(held);
        let is_held = self.pace.is_held();
        let vacant = canaries.iter().filter(|slot| slot.holder.is_none() && (!is_held || slot.was_displaced()));
        let successors = vacant.map(|slot| self.successor(slot));
        let numbers = canary_numbers(slots, &canaries).take(if is_held { 0 } else { missing });
        let missing = successors.chain(numbers.map(|instance| self.strategy.fresh(instance))).take(missing);
        let missing = missing.map(|request| PlacementRequest { version: PlacedVersion::Canary, ..request });
        let before = decisions.placements.len();
        decisions.placements.extend(missing);
        decisions.updates.canary += u32::try_from(decisions.placements.len() - before).unwrap_or(u32::MAX);
    }

    /// How many outdated allocations canaries replace now. Only for jobs whose canaries do not run beside them.
    pub(super) fn canary_budget(&self, phase: CanaryPhase<'_>, counts: &RolloutCounts<'_>) -> usize {
        if self.strategy.runs_canaries_beside() || self.pace.is_held() || counts.has_failed || !self.gate().is_open() {
            return 0;
        }
        phase.wanted.saturating_sub(counts.canaries)
    }
}

/// Whether the new version has to replace the holder of a slot.
const fn is_outdated(holder: &SlotHolder<'_>) -> bool {
    match holder {
        SlotHolder::Live(member) | SlotHolder::Migrating(member) | SlotHolder::Failed(member) => {
            matches!(member.update, RequiredUpdate::Destructive)
        }
        SlotHolder::Disconnected(_) | SlotHolder::Finished(_) => false,
    }
}

/// Instance numbers for new canaries: first the numbers of outdated allocations, which they will replace, with the unready
/// ones in front. Then the others.
fn canary_numbers(slots: &[Slot<'_>], canaries: &[Slot<'_>]) -> impl Iterator<Item = u32> {
    let taken: BTreeSet<u32> = canaries.iter().map(|slot| slot.instance).collect();
    let mut outdated = Vec::new();
    for slot in slots {
        if let Some(holder) = slot.holder.filter(is_outdated) {
            outdated.push((holder.alloc().readiness(), slot.instance));
        }
    }
    outdated.sort_unstable();
    let listed: BTreeSet<u32> = outdated.iter().map(|(_, instance)| *instance).collect();
    let others = (0..).filter(move |instance| !listed.contains(instance));
    outdated.into_iter().map(|(_, instance)| instance).chain(others).filter(move |instance| !taken.contains(instance))
}

/// The number of canaries for a job that runs on every node, where `canary` is a percentage.
pub(super) fn percentage(update: &UpdateStrategy, outdated: usize) -> usize {
    let percent = usize::try_from(update.canary()).unwrap_or_default().min(100);
    (outdated * percent).div_ceil(100).min(update.step_size(outdated))
}
