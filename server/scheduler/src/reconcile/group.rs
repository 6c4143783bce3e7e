//! Reconciles one group: decides about each of its allocations, and requests new ones.

use std::sync::Arc;

use orch_model::allocation::{ClientStatus, RescheduleEvent, StopReason};
use orch_model::deployment::GroupRollout;
use orch_model::evaluation::Trigger;
use orch_model::job::{JobType, ReschedulePolicy, TaskGroup, UpdateStrategy};
use orch_model::node::NodeStatus;
use orch_model::plan::Stop;
use orch_model::progress::Gate;
use orch_model::{Allocation, Job};

use super::canaries::CanaryPhase;
use super::reschedule;
use super::rollout::{Rollout, RolloutPace};
use super::slots::{Slot, SlotHolder, slots_of};
use super::strategy::Strategy;
use super::versions::{GroupAlloc, RequiredUpdate};
use super::{GroupDecisions, PlacedVersion, PlacementRequest, ReconcileInput, stop};

#[derive(Clone, Copy)]
pub(super) struct GroupReconciler<'s, 'a> {
    pub(super) input: &'s ReconcileInput<'s, 'a>,
    pub(super) job: &'s Job,
    pub(super) group: &'s TaskGroup,
    pub(super) strategy: &'s dyn Strategy,
    pub(super) pace: RolloutPace<'a>,
    /// Kept here, because it is read for each allocation and the job stores its type as text.
    pub(super) is_batch: bool,
    /// Whether its instances stay on nodes that are away. A rollout then continues without them.
    pub(super) keeps_nodes: bool,
    /// An allocation that has served while the group had another name. It stands in for the serving version.
    pub(super) before_renaming: Option<&'a Arc<Allocation>>,
    /// Set while the current version waits for its promotion, or for its dependencies.
    pub(super) canaries: Option<CanaryPhase<'a>>,
    /// An ended allocation of the version that the group runs behind its gate, if no live one is left to copy.
    pub(super) last_served: Option<&'a Arc<Allocation>>,
}

/// The result for one group.
pub(super) struct ReconciledGroup<'a> {
    pub(super) decisions: GroupDecisions<'a>,
    /// Whether the active deployment has nothing left to wait for in this group.
    pub(super) is_settled: bool,
    /// Its part of a new deployment, if one should start.
    pub(super) starts: Option<GroupRollout>,
}

/// The allocations of a group, counted by their state in the rollout of a new version.
#[derive(Default)]
pub(super) struct RolloutCounts<'a> {
    /// Allocations that the new version must replace.
    outdated: Vec<&'a Arc<Allocation>>,
    /// Other allocations that hold a slot without serving.
    down: usize,
    /// Healthy allocations of the active deployment.
    healthy: usize,
    /// Allocations that a new deployment does not need to change.
    up_to_date: usize,
    /// Whether an allocation of the active deployment failed or is unhealthy.
    pub(super) has_failed: bool,
    /// Whether an allocation of an older version is disconnected.
    waits_for_return: bool,
    /// Allocations of the active deployment, without those that are away or have failed within `max_failures`.
    in_deployment: usize,
    /// Instances on nodes that are away, which the active deployment has yet to find healthy.
    away: usize,
    /// Allocations of the current version.
    current: usize,
    /// Allocations of the current version that have failed, if the group has `max_failures`.
    tolerated: usize,
    /// Whether one of those failures belongs to the active deployment.
    has_tolerated_member: bool,
    /// Canaries of the active deployment.
    pub(super) canaries: usize,
}

impl<'s, 'a> GroupReconciler<'s, 'a> {
    pub(super) fn new(
        input: &'s ReconcileInput<'s, 'a>,
        job: &'s Job,
        group: &'s TaskGroup,
        strategy: &'s dyn Strategy,
        rollout: Rollout<'a>,
    ) -> Self {
        let takes_steps = match job.kind() {
            Some(JobType::Service | JobType::System) => true,
            Some(JobType::Batch | JobType::Sysbatch) | None => false,
        };
        Self {
            input,
            job,
            group,
            strategy,
            pace: RolloutPace::of(group, takes_steps, rollout, input.serving),
            is_batch: job.is_batch(),
            keeps_nodes: job.keeps_nodes(group),
            before_renaming: None,
            canaries: None,
            last_served: None,
        }
    }

    /// Whether the group may run the current version.
    pub(super) fn gate(&self) -> &'s Gate {
        self.input.progress.gate(&self.group.name)
    }

    pub(super) fn policy(&self) -> Option<&'s ReschedulePolicy> {
        self.job.reschedule_policy_of(self.group)
    }

    pub(super) fn decide(mut self, mut members: Vec<GroupAlloc<'a>>, stops: &mut Vec<Stop>) -> ReconciledGroup<'a> {
        if self.input.progress.is_complete(self.job, &self.group.name) {
            return self.leave_complete(&members, stops);
        }
        self.last_served = self.find_last_served(&members);
        self.before_renaming = self.find_before_renaming(&members);
        // A proven version that returns from a count of 0 is not deployed again. With several groups, another group may
        // have made it stable.
        let is_proven = self.job.stable && self.group.is_autoscaled() && self.job.task_groups.len() == 1;
        let is_first = !is_proven && !members.iter().any(|member| member.update == RequiredUpdate::Current);
        let mut decisions = GroupDecisions::default();
        let first_stop = stops.len();
        // A node that has just returned has not reported yet.
        let is_away = |alloc: &Allocation| {
            alloc.client_status == ClientStatus::Unknown
                || (self.input.node_status)(&alloc.node_id) != Some(NodeStatus::Ready)
        };
        let has_member_away =
            self.keeps_nodes && members.iter().any(|member| self.pace.is_member(member.alloc) && is_away(member.alloc));
        let runs_beside = |member: &GroupAlloc<'_>| member.canary && self.strategy.runs_canaries_beside();
        let canaries: Vec<_> = members.extract_if(.., |member| runs_beside(member)).collect();
        let mut slots = slots_of(&self, members, stops, &mut decisions);
        self.strategy.stop_surplus(&self.with_canaries(&slots), &mut slots, stops);
        // The surplus may have been all that the new version has to replace.
        let mut this = self.with_canaries(&slots);
        this.strategy.fill(&this, &slots, &mut decisions);
        let is_reached =
            |slot: &&Slot<'_>| slot.holder.is_some_and(|holder| !matches!(holder, SlotHolder::Disconnected(_)));
        this.pace = this.pace.among(this.group, slots.iter().filter(is_reached).count() + decisions.placements.len());
        decisions.updates.place += u32::try_from(decisions.placements.len()).unwrap_or(u32::MAX);
        decisions.updates.stop += u32::try_from(stops.len() - first_stop).unwrap_or(u32::MAX);
        let mut counts = RolloutCounts::default();
        decisions.occupants.reserve(slots.len());
        for holder in slots.iter().filter_map(|slot| slot.holder) {
            this.settle(holder, &mut counts, &mut decisions);
        }
        this.settle_canaries(canaries, &slots, stops, &mut counts, &mut decisions);
        let has_too_many_failures =
            this.group.update.as_ref().is_some_and(|update| !update.tolerates(counts.tolerated, counts.current));
        counts.has_failed |= has_too_many_failures;
        // A version that has run nowhere must not become the stable one.
        let may_end_with_failures = self.job.stable && !counts.has_failed;
        let is_unproven = counts.healthy == 0 && (has_member_away || counts.tolerated > 0 && !may_end_with_failures);
        let is_new = !counts.outdated.is_empty()
            || !decisions.in_place.is_empty()
            || counts.waits_for_return
            || this.canaries.is_some();
        let waits = is_new || !decisions.placements.is_empty() || !decisions.delayed_reschedules.is_empty();
        let total = match this.strategy.count() {
            Some(count) => count.saturating_sub(counts.up_to_date),
            None => {
                let fresh = decisions.placements.iter().filter(|request| request.joins_rollout()).count();
                let total = counts.in_deployment + counts.outdated.len() + decisions.in_place.len() + fresh;
                decisions.rollout_total = Some(total.max(usize::from(is_unproven)));
                total
            }
        };
        let starts = if is_new || (is_first && waits) {
            this.pace
                .start(this.group, total, this.canaries.map_or(0, |phase| phase.wanted))
                .filter(|start| start.desired_total > 0)
                .map(|start| GroupRollout { gate: this.gate().clone(), ..start })
        } else {
            None
        };
        let takes_steps = starts.is_some() || !this.pace.is_held() && this.pace.deployment().is_some();
        let paced = if takes_steps { this.take_paced(&mut decisions) } else { Vec::new() };
        let waits_for_old = is_new || !decisions.delayed_reschedules.is_empty();
        // The watcher fails such a deployment, also if no node is left to update.
        let is_doomed = has_too_many_failures && counts.has_tolerated_member;
        let is_settled = !is_unproven && !is_doomed && this.is_settled(waits, waits_for_old, &counts);
        if is_settled && counts.away > 0 && counts.healthy > 0 && this.strategy.count().is_some() {
            decisions.rollout_total = Some(counts.healthy);
        }
        let stage = this.open_stage(&slots, &paced);
        let is_settled = this.take_step(counts, paced, stage, &mut decisions) && is_settled;
        ReconciledGroup { decisions, is_settled, starts }
    }

    /// Places nothing for a group that has completed, and stops what a reverted version has left of it.
    fn leave_complete(&self, members: &[GroupAlloc<'a>], stops: &mut Vec<Stop>) -> ReconciledGroup<'a> {
        let mut decisions = GroupDecisions::default();
        for GroupAlloc { alloc, .. } in members.iter().filter(|member| !member.alloc.desired.is_stop()) {
            if alloc.client_status != ClientStatus::Complete {
                stops.push(stop(self.input, alloc, StopReason::NotNeeded));
                decisions.updates.stop += 1;
            }
        }
        ReconciledGroup { decisions, is_settled: true, starts: None }
    }

    /// Whether the active deployment has nothing left to wait for in this group.
    ///
    /// In jobs that run on every node, a node that is full or has just joined does not hold it up.
    fn is_settled(&self, waits: bool, waits_for_old: bool, counts: &RolloutCounts<'a>) -> bool {
        let Some(deployment) = self.pace.deployment() else { return true };
        let Some(rollout) = deployment.groups.get(&self.group.name) else { return true };
        match self.strategy.count() {
            Some(_) => {
                // Instances on absent nodes count as done, but only once the version has been healthy somewhere.
                let away = if counts.healthy > 0 { counts.away } else { 0 };
                !waits && counts.healthy + away >= usize::try_from(rollout.desired_total).unwrap_or(usize::MAX)
            }
            None => !waits_for_old && counts.healthy >= counts.in_deployment,
        }
    }

    /// A new allocation for a vacant instance; `slot` holds its previous allocations, if there were any.
    pub(super) fn fill(&self, instance: u32, slot: Option<&Slot<'a>>) -> Option<PlacementRequest<'a>> {
        if self.holds_back(slot) {
            return None;
        }
        // Behind a gate, the new allocation would repeat the work of an older version.
        let may_end = || self.is_batch || (self.group.ends_on_success() && !slot.is_some_and(Slot::was_displaced));
        if !self.gate().is_open() && may_end() {
            return None;
        }
        match slot.filter(|slot| slot.replaces.is_some()) {
            Some(slot) => Some(self.successor(slot)),
            None => {
                let version = self.version_of_fresh(instance)?;
                let previous = slot.and_then(|slot| slot.left_data);
                Some(PlacementRequest { version, previous, ..self.strategy.fresh(instance) })
            }
        }
    }

    /// The allocation that fills a vacant slot.
    pub(super) fn successor(&self, slot: &Slot<'a>) -> PlacementRequest<'a> {
        let fresh = self.strategy.fresh(slot.instance);
        let Some(previous) = slot.replaces else { return fresh };
        let penalised = reschedule::failed_on(previous);
        // A replacement beside a disconnected allocation uses up an attempt.
        let is_disconnected = slot.duplicates.iter().any(|duplicate| duplicate.id == previous.id);
        let reschedules = match self.policy().filter(|_| is_disconnected) {
            Some(policy) => policy.history_after(previous, self.input.now, self.input.now),
            None => self.reschedule_history(previous),
        };
        PlacementRequest {
            version: self.version_after(previous),
            previous: Some(previous),
            penalised,
            reschedules,
            ..fresh
        }
    }

    /// The reschedule history for the successor of an allocation: the same if it only moves, one event more if it is
    /// rescheduled after a failure, and none under another version or after a user stopped it.
    fn reschedule_history(&self, previous: &'a Arc<Allocation>) -> Arc<[RescheduleEvent]> {
        if previous.job.version != self.number_of(self.version_after(previous)) {
            return Arc::default();
        }
        match (previous.stop_reason, self.policy()) {
            (Some(StopReason::Rescheduled), Some(policy)) => reschedule::history(policy, previous, self.input.now),
            (None | Some(StopReason::Lost | StopReason::Migrating | StopReason::Preempted), _) => {
                Arc::clone(&previous.reschedules)
            }
            (
                Some(
                    StopReason::NotNeeded
                    | StopReason::Updated
                    | StopReason::Rescheduled
                    | StopReason::StoppedByUser
                    | StopReason::NodeTainted
                    | StopReason::Reconnected,
                ),
                _,
            ) => Arc::default(),
        }
    }

    /// Decides about an allocation that holds a slot.
    pub(super) fn settle(
        &self,
        holder: SlotHolder<'a>,
        counts: &mut RolloutCounts<'a>,
        decisions: &mut GroupDecisions<'a>,
    ) {
        let alloc = holder.alloc();
        if let SlotHolder::Live(GroupAlloc { is_steady: true, .. }) = holder {
            counts.up_to_date += 1;
            counts.current += 1;
            decisions.updates.ignore += 1;
            decisions.occupants.push(alloc);
            return;
        }
        let is_member = self.pace.is_member(alloc);
        let is_current = alloc.job.version == self.job.version;
        let is_finished = matches!(holder, SlotHolder::Finished(_));
        counts.healthy += usize::from(is_member && (holder.is_live() || is_finished) && alloc.is_healthy());
        counts.up_to_date += usize::from(is_current || is_finished);
        counts.canaries += usize::from(is_member && alloc.canary);
        counts.current += usize::from(is_current);
        // An allocation that fails after it was healthy counts as long as its deployment runs, and is replaced
        // afterwards.
        let fails_late = is_member
            && matches!(holder, SlotHolder::Failed(_))
            && self.group.update.as_ref().is_some_and(UpdateStrategy::tolerates_failures);
        let is_tolerated = is_current && (fails_late || alloc.is_tolerated_failure());
        let is_away = self.keeps_nodes && matches!(holder, SlotHolder::Disconnected(_));
        if is_tolerated || is_away {
            // Neither takes up a step, and the deployment ends without them.
            let is_done = is_member && alloc.is_healthy() && !alloc.is_terminal();
            counts.healthy += usize::from(is_done);
            counts.in_deployment += usize::from(is_done);
            counts.tolerated += usize::from(is_tolerated);
            counts.has_tolerated_member |= is_tolerated && is_member;
            counts.away += usize::from(is_away && !is_done && (is_member || !is_current));
            decisions.updates.ignore += 1;
            decisions.occupants.extend((!alloc.is_client_terminal()).then_some(alloc));
            return;
        }
        counts.in_deployment += usize::from(is_member);
        let is_frozen = self.pace.is_held() || self.canaries.is_some();
        match holder {
            SlotHolder::Live(member) => {
                decisions.occupants.push(alloc);
                counts.has_failed |= is_member && alloc.is_unhealthy();
                if member.update == RequiredUpdate::Destructive && !self.pace.is_held() {
                    counts.outdated.push(alloc);
                    return;
                }
                if member.update == RequiredUpdate::InPlace && !is_frozen {
                    decisions.in_place.push(alloc);
                } else {
                    counts.down += usize::from(!alloc.is_serving());
                    decisions.updates.ignore += 1;
                }
            }
            SlotHolder::Migrating(_) => {
                decisions.occupants.push(alloc);
                counts.has_failed |= is_member && alloc.is_unhealthy();
                counts.down += usize::from(!alloc.is_serving());
                decisions.updates.migrate += 1;
                decisions.placements.push(PlacementRequest {
                    version: self.version_after(alloc),
                    reschedules: self.reschedule_history(alloc),
                    stop_previous: (!(self.input.moves_with_overlap)(alloc)).then_some(StopReason::Migrating),
                    ..self.strategy.replacement(alloc, StopReason::Migrating)
                });
            }
            SlotHolder::Disconnected(_) => {
                decisions.occupants.push(alloc);
                counts.down += 1;
                counts.waits_for_return |= !is_current;
                decisions.updates.ignore += 1;
            }
            SlotHolder::Finished(_) => decisions.updates.ignore += 1,
            SlotHolder::Failed(member) => {
                // Each version makes its own attempts at a group that has to complete, and none behind its gate.
                let is_old_attempt = !is_current && self.group.ends_on_success();
                // Where canaries take the place of old instances, a failed one has to do, or no deployment might begin.
                let may_be_canary =
                    !self.strategy.runs_canaries_beside() && self.pace.deployment().is_none() && self.gate().is_open();
                let is_frozen = is_frozen && !may_be_canary;
                if (is_old_attempt && !self.gate().is_open())
                    || ((is_old_attempt || member.update == RequiredUpdate::Destructive) && !is_frozen)
                {
                    self.settle_outdated_failure(alloc, counts, decisions);
                    return;
                }
                counts.down += 1;
                if alloc.is_tolerated_failure() {
                    decisions.updates.ignore += 1;
                    return;
                }
                counts.has_failed |= is_member;
                let is_replaced = self.reschedule(alloc, decisions);
                // An in-place update neither hastens the replacement of a failed allocation nor waits for it.
                counts.up_to_date +=
                    usize::from(!is_current && !is_replaced && member.update != RequiredUpdate::Destructive);
            }
        }
    }

    /// Leaves a failed allocation of an older version to the rollout. While that may never reach it, its policy holds too.
    fn settle_outdated_failure(
        &self,
        failed: &'a Arc<Allocation>,
        counts: &mut RolloutCounts<'a>,
        decisions: &mut GroupDecisions<'a>,
    ) {
        if self.waits_for_proof() {
            if self.reschedule(failed, decisions) {
                counts.down += 1;
                return;
            }
            // The step counts it.
            decisions.updates.ignore -= 1;
        }
        counts.outdated.push(failed);
    }

    /// Decides when a failed allocation is replaced, if ever. Returns whether that is now.
    ///
    /// In an active deployment, the watcher marks failed allocations as long as the deployment may continue. After a
    /// failed deployment, they return to the serving version. Without one, they wait for another version, unless they have
    /// been healthy.
    fn reschedule(&self, failed: &'a Arc<Allocation>, decisions: &mut GroupDecisions<'a>) -> bool {
        if self.returns_to_serving(failed) {
            self.replace_failed(failed, Arc::default(), decisions);
            return true;
        }
        let is_member = self.pace.is_member(failed);
        let is_marked = failed.transition.reschedule;
        let may = match (is_member, self.pace.is_held()) {
            (false, _) => true,
            (true, false) => is_marked,
            (true, true) => self.pace.has_failed() && failed.is_healthy(),
        };
        let due = match self.policy() {
            Some(policy) if may => reschedule::due(policy, failed),
            Some(_) | None => None,
        };
        let is_forced = is_marked && !is_member;
        let is_now = is_forced
            || due.is_some_and(|due| {
                reschedule::is_now(due, self.input.now)
                    || self.input.reschedule_eval.is_some_and(|eval| failed.followup_eval == Some(eval))
            });
        if is_now {
            let history = self.policy().map(|policy| reschedule::history(policy, failed, self.input.now));
            self.replace_failed(failed, history.unwrap_or_default(), decisions);
            return true;
        }
        decisions.updates.ignore += 1;
        decisions.delayed_reschedules.extend(
            due.filter(|due| !self.has_follow_up(failed, Trigger::AllocReschedule, *due)).map(|due| (due, failed.id)),
        );
        false
    }

    fn replace_failed(
        &self,
        failed: &'a Arc<Allocation>,
        reschedules: Arc<[RescheduleEvent]>,
        decisions: &mut GroupDecisions<'a>,
    ) {
        decisions.updates.place += 1;
        decisions.updates.stop += 1;
        let replacement = self.strategy.replacement(failed, StopReason::Rescheduled);
        decisions.placements.push(PlacementRequest { version: self.version_after(failed), reschedules, ..replacement });
    }

    /// Whether another evaluation will look at an allocation for this reason, at about the time `due`.
    pub(super) fn has_follow_up(&self, alloc: &Allocation, trigger: Trigger, due: orch_model::Timestamp) -> bool {
        let waits_until = alloc.followup_eval.and_then(|eval| (self.input.waits_until)(&eval, trigger));
        waits_until.is_some_and(|at| at <= due.plus(reschedule::RESCHEDULE_WINDOW))
    }

    /// Places as many `paced` first instances, and replaces as many outdated allocations, as may be down now on nodes
    /// up to `stage`. Allocations that are not serving go first. Returns whether all first instances have had their
    /// turn.
    fn take_step(
        &self,
        counts: RolloutCounts<'a>,
        mut paced: Vec<PlacementRequest<'a>>,
        stage: usize,
        decisions: &mut GroupDecisions<'a>,
    ) -> bool {
        let canaries = self.canaries.map(|phase| self.canary_budget(phase, &counts));
        let RolloutCounts { mut outdated, down, has_failed, .. } = counts;
        outdated.sort_by_cached_key(|alloc| (self.stage_of(&alloc.node_id), alloc.readiness(), alloc.index));
        decisions.in_place.sort_by_key(|alloc| (alloc.readiness(), alloc.index));
        let silent = decisions.in_place.iter().filter(|alloc| !alloc.is_serving()).count();
        // Only new instances count here: migrations take nothing down, and failed allocations are in `down` already.
        // Placements of system jobs do not count: a full node would take up a step for ever.
        let new =
            decisions.placements.iter().filter(|request| request.stop_previous.is_none() && request.node.is_none());
        let budget = canaries.unwrap_or_else(|| self.pace.budget(down + new.count(), has_failed));
        let first = paced.partition_point(|request| self.stage_of_request(request) <= stage).min(budget);
        decisions.placements.extend(paced.drain(..first));
        decisions.updates.place -= u32::try_from(paced.len()).unwrap_or(u32::MAX).min(decisions.updates.place);
        let budget = budget - first;
        let due = outdated.partition_point(|alloc| self.stage_of(&alloc.node_id) <= stage);
        let now = due.min(budget.saturating_sub(silent));
        decisions.budget = budget - now;
        self.pace_new_checks(decisions.budget.saturating_sub(silent), decisions);
        let (counter, version) = match canaries {
            Some(_) => (&mut decisions.updates.canary, PlacedVersion::Canary),
            None => (&mut decisions.updates.destructive, PlacedVersion::Current),
        };
        *counter += u32::try_from(now).unwrap_or(u32::MAX);
        decisions.updates.ignore += u32::try_from(outdated.len() - now).unwrap_or(u32::MAX);
        let replaced = outdated
            .drain(..now)
            .map(|alloc| PlacementRequest { version, ..self.strategy.replacement(alloc, StopReason::Updated) });
        decisions.placements.extend(replaced);
        paced.is_empty()
    }

    /// Gives new checks to at most `budget` serving allocations. No task restarts for them, but a wrong one ends the service.
    fn pace_new_checks(&self, mut budget: usize, decisions: &mut GroupDecisions<'a>) {
        let checks: Vec<_> = self.group.all_services().flat_map(|(_, service)| &service.checks).collect();
        decisions.in_place.retain(|alloc| {
            let Some(old) = alloc.task_group() else { return true };
            let is_known = |check| old.all_services().any(|(_, service)| service.checks.contains(check));
            if checks.iter().all(|check| is_known(check)) || !alloc.is_serving() {
                return true;
            }
            if budget == 0 {
                decisions.updates.ignore += 1;
                return false;
            }
            budget -= 1;
            true
        });
    }
}
