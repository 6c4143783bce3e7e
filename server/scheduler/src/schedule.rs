//! Processes an evaluation: reconciles the job, places missing allocations and builds the decision.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::StopReason;
use orch_model::deployment::{Deployment, GroupRollout};
use orch_model::diff::{UpdateKind, update_kind};
use orch_model::evaluation::{EvalOutcome, EvalStatus, Evaluation, NearMiss, Trigger, WaitsFor};
use orch_model::ids::{JobVersionKey, PlanId, StateIndex};
use orch_model::job::AskError;
use orch_model::node::NodeStatus;
use orch_model::plan::{InPlaceUpdate, Plan};
use orch_model::progress::JobProgress;
use orch_model::seed::Seed;
use orch_model::serving::ServingVersions;
use orch_model::time::Timestamp;
use orch_model::{AllocId, Allocation, DeploymentId, EvalId, Job, NodeId};
use orch_state::State;

use crate::every_node::NodeFitness;
use crate::memo::Feasibility;
use crate::overlay::Overlay;
use crate::place::{GroupPlacements, GroupVersions, Placer};
use crate::reconcile::{
    GroupDecisions, GroupNodes, PlacedVersion, PlacementRequest, ReconcileInput, Reconciled, reconcile,
};
use crate::request::{Decision, Needs, Request};
use crate::reservation::FirstInLine;

mod follow_ups;
mod waiting;

use waiting::note_feasible_classes;

/// Compares the evaluation's job with the cluster, and decides what to place, stop and update.
///
/// If the plan is refused in part or whole, call it again with a newer snapshot and the seed of the next attempt: it
/// then decides about what is left.
pub fn schedule(request: Request<'_>) -> Decision {
    decide(request, None, None)
}

/// Like [`schedule`], in a turn of the queue. If the job finds no room, it reserves where it is `first` in line.
pub(crate) fn schedule_in_queue(request: Request<'_>, first: Option<FirstInLine>) -> Decision {
    decide(request, first, None)
}

/// Like [`schedule`]. Collects in `diagnoses` why groups lack nodes, and what would give them more.
pub(crate) fn decide(request: Request<'_>, first: Option<FirstInLine>, diagnoses: Option<&mut Diagnoses>) -> Decision {
    let Request { state, overlay, eval, now, seed, memo } = request;
    let wanted = attempt(Request { state, overlay, eval, now, seed, memo }, &BTreeSet::new(), first, diagnoses);
    let without_room: BTreeSet<_> =
        wanted.eval.outcome.iter().flat_map(|outcome| outcome.failed.keys()).cloned().collect();
    if without_room.is_empty() || state.active_deployment(&eval.job_key()).is_none() {
        return wanted;
    }
    // An instance that is down must not wait for room for the new version, if its old one fits.
    let fallback = attempt(Request { state, overlay, eval, now, seed, memo }, &without_room, first, None);
    let progress = |decision: &Decision| (decision.plan.placements.len(), decision.follow_ups.len());
    if progress(&fallback) > progress(&wanted) { fallback } else { wanted }
}

fn attempt(
    request: Request<'_>,
    without_room: &BTreeSet<String>,
    first: Option<FirstInLine>,
    diagnoses: Option<&mut Diagnoses>,
) -> Decision {
    let Request { state, overlay, eval, now, seed, memo } = request;
    // A template has no allocations: only the jobs that are dispatched or launched from it run.
    let job = state.job(&eval.job_key()).map(|job| &**job).filter(|job| !job.is_template());
    let mut builder = DecisionBuilder { first, diagnoses, ..DecisionBuilder::new(state, eval, seed, now) };
    if job.is_some_and(|job| job.kind().is_none()) {
        return builder.fail("the job's type is unknown");
    }
    let fitness = match NodeFitness::of(state, job, eval.trigger, memo) {
        Ok(fitness) => fitness,
        Err(error) => return builder.fail(&error.to_string()),
    };
    let row_of = |id: &NodeId| state.usage().place_of(id).map(|row| row.0);
    let ids = &fitness.table.ids;
    let groups = fitness.groups.iter().zip(&fitness.turns);
    let nodes: Vec<_> = groups.map(|(fitness, turns)| GroupNodes { ids, fitness, turns, row_of: &row_of }).collect();
    let key = eval.job_key();
    let allocs: Vec<&Arc<Allocation>> = state.allocs_of_job(&key).collect();
    // An ended deployment matters too: after a failed one, the version is not rolled out again.
    let deployment = state.active_deployment(&key).or_else(|| state.latest_deployment(&key)).map(|found| &**found);
    // This is only called for the nodes of live allocations, which exist: purging a node ends its allocations.
    let node_status = |id: &NodeId| {
        if fitness.table.away.contains(id) { state.node(id).map(|node| node.status) } else { Some(NodeStatus::Ready) }
    };
    let waits_until = |id: &EvalId, trigger: Trigger| {
        let other = state.eval(id).filter(|other| other.id != eval.id && other.trigger == trigger)?;
        // An evaluation that is due already may be superseded by this one.
        (other.status == EvalStatus::Pending && other.wait_until > now).then_some(other.wait_until)
    };
    let disconnected = |id: &NodeId| {
        let node = state.node(id).filter(|node| node.status == NodeStatus::Disconnected)?;
        Some((node.status_updated_at, node.given_up))
    };
    let no_progress = JobProgress::default();
    let none_serving = ServingVersions::default();
    let input = ReconcileInput {
        job,
        progress: state.job_row(&key).map_or(&no_progress, |row| &row.progress),
        serving: state.job_row(&key).map_or(&none_serving, |row| &row.serving),
        is_restored: state.job_row(&key).is_some_and(|row| row.is_restored),
        without_room,
        earlier_version: &|version| state.earlier_version(job?, version).map(Arc::as_ref),
        has_stand_in: &|ended| state.stand_in_for(ended).is_some(),
        has_lost_stand_in: &|successor| state.has_lost_stand_in(successor),
        is_latest: &|alloc| state.is_latest(alloc),
        has_done_work: &|alloc| state.has_done_work(alloc),
        allocs: &allocs,
        deployment,
        nodes: &nodes,
        node_status: &node_status,
        disconnected: &disconnected,
        moves_with_overlap: &|alloc| state.moves_with_overlap(alloc),
        waits_until: &waits_until,
        reschedule_eval: (eval.trigger == Trigger::AllocReschedule).then_some(eval.id),
        now,
    };
    let Reconciled { groups, stops, rollouts, deployment_updates, removed } = reconcile(&input);
    builder.plan.stops = stops;
    builder.plan.deployment_updates = deployment_updates;
    builder.outcome.updates = removed;
    if let Some(job) = job {
        if let Err(error) = builder.place(job, groups, overlay, memo) {
            return builder.fail(&error.to_string());
        }
        builder.attach_deployment(job, rollouts, deployment);
    }
    builder.finish()
}

/// Ends an evaluation whose plans were refused too often: it fails, and a new blocked evaluation retries the job later.
pub fn give_up(eval: &Evaluation, snapshot_index: StateIndex, mut seed: Seed) -> [Evaluation; 2] {
    let id = EvalId::from_uuid(seed.uuid());
    let mut blocked = Evaluation::new(id, &eval.job_key(), eval.priority, eval.kind, Trigger::MaxPlanAttempts);
    blocked.status = EvalStatus::Blocked;
    blocked.status_description = "created due to placement conflicts".into();
    blocked.job_modify_index = eval.job_modify_index;
    blocked.snapshot_index = snapshot_index;
    blocked.previous = Some(eval.id);
    blocked.waits_for = Some(Arc::new(WaitsFor { escaped: true, ..WaitsFor::default() }));
    let mut failed = eval.clone();
    failed.status = EvalStatus::Failed;
    failed.status_description = "maximum attempts reached".into();
    failed.snapshot_index = snapshot_index;
    failed.blocked = Some(blocked.id);
    [failed, blocked]
}

/// Whether the job runs only if all of its allocations have a node. On every node, each instance stands for itself.
fn is_all_at_once(job: &Job) -> bool {
    job.all_at_once && !job.runs_on_every_node()
}

/// By group: its near misses, and examples of its excluded nodes.
pub(crate) type Diagnoses = BTreeMap<String, (Vec<NearMiss>, BTreeMap<String, Vec<NodeId>>)>;

/// Collects the plan and the follow-up evaluations for one evaluation.
struct DecisionBuilder<'a> {
    state: &'a State,
    eval: &'a Evaluation,
    now: Timestamp,
    /// Where the job may reserve; `None` outside its turn in the queue, where it keeps the reservation that it has.
    first: Option<FirstInLine>,
    /// Breaks ties between nodes of equal score; never drawn from.
    tie_seed: Seed,
    /// Source of ids.
    seed: Seed,
    plan: Plan,
    outcome: EvalOutcome,
    delayed_reschedules: Vec<(Timestamp, AllocId)>,
    disconnect_timeouts: Vec<(Timestamp, AllocId)>,
    waits_for: WaitsFor,
    needs: Needs,
    /// Allocations that a deployment must find healthy, for groups that run on every node.
    rollout_totals: BTreeMap<String, usize>,
    diagnoses: Option<&'a mut Diagnoses>,
}

impl<'a> DecisionBuilder<'a> {
    fn new(state: &'a State, eval: &'a Evaluation, tie_seed: Seed, now: Timestamp) -> Self {
        let mut drawn = tie_seed;
        // With the index, an evaluation that runs again on a later state draws new IDs, even from the same seed.
        let mut seed = Seed::new(drawn.next_u64() ^ state.last_index().0.rotate_left(32));
        let key = eval.job_key();
        let row = state.job_row(&key);
        let version = row.map_or(JobVersionKey { job: key, ..JobVersionKey::default() }, |row| row.job.version_key());
        let placed_index = row.map_or(StateIndex::default(), |row| row.placed_index);
        let mut plan = Plan::new(PlanId::from_uuid(seed.uuid()), eval.id, version, placed_index);
        plan.all_at_once = row.is_some_and(|row| is_all_at_once(&row.job));
        Self {
            state,
            eval,
            now,
            first: None,
            tie_seed,
            seed,
            plan,
            outcome: EvalOutcome::default(),
            delayed_reschedules: Vec::new(),
            disconnect_timeouts: Vec::new(),
            waits_for: WaitsFor::default(),
            needs: Needs::default(),
            rollout_totals: BTreeMap::new(),
            diagnoses: None,
        }
    }

    /// Places the requested allocations and records the outcome of each group.
    fn place(
        &mut self,
        job: &'a Job,
        mut groups: Vec<GroupDecisions<'a>>,
        overlay: &Overlay,
        memo: &mut crate::Memo,
    ) -> Result<(), AskError> {
        let has_work = |group: &GroupDecisions<'_>| {
            !group.placements.is_empty() || !group.in_place.is_empty() || group.has_no_node
        };
        if let Some(limit) = self.state.job_row(&job.key()).and_then(|row| self.state.parent_limit(row)) {
            self.wait_for_parent(job, &mut groups, limit);
        } else if groups.iter().any(has_work) {
            self.find_nodes(job, &mut groups, overlay, memo)?;
        }
        for (group, decisions) in job.task_groups.iter().zip(groups) {
            self.outcome.updates.insert(group.name.clone(), decisions.updates);
            self.outcome.queued.entry(group.name.clone()).or_insert(0);
            self.rollout_totals.extend(decisions.rollout_total.map(|total| (group.name.clone(), total)));
            self.delayed_reschedules.extend(decisions.delayed_reschedules);
            self.disconnect_timeouts.extend(decisions.disconnect_timeouts);
        }
        Ok(())
    }

    fn find_nodes(
        &mut self,
        job: &'a Job,
        groups: &mut [GroupDecisions<'a>],
        overlay: &Overlay,
        memo: &mut crate::Memo,
    ) -> Result<(), AskError> {
        let table = memo.table(self.state);
        let seeds = (self.tie_seed, Seed::new(self.seed.next_u64()));
        let (state, now) = (self.state, self.now);
        let mut placer = Placer::new(state, job, Arc::clone(&table), (overlay, &self.plan.stops), seeds, now);
        let mut versions = Vec::with_capacity(groups.len());
        for (group, decisions) in (0_u16..).zip(groups.iter_mut()) {
            let feasibility = memo.feasibility(self.state, job, group)?;
            self.resolve_in_place(group, &placer, &feasibility, decisions);
            self.resume_stand_ins((job, group), &placer, &feasibility, decisions);
            placer.occupy(group, &decisions.occupants);
            versions.push(GroupVersions::new(self.state, memo, (job, group, feasibility), &decisions.placements)?);
        }
        let requests: Vec<Vec<PlacementRequest<'a>>> =
            groups.iter_mut().map(|decisions| std::mem::take(&mut decisions.placements)).collect();
        let counts: Vec<_> =
            requests.iter().map(|requests| u32::try_from(requests.len()).unwrap_or(u32::MAX)).collect();
        let at_once = self.wanted_at_once(job, &requests);
        let mut placed = place_all(&mut placer, &versions, requests);
        // Preemption comes after all groups have used the free room, so that no allocation is evicted needlessly.
        let may_preempt = job.kind().is_some_and(|kind| self.state.meta().scheduler.preemption.is_enabled_for(kind));
        for ((group, versions), result) in (0_u16..).zip(&versions).zip(&mut placed).filter(|_| may_preempt) {
            versions.preempt(&mut placer, group, result);
            if let Some(decisions) = groups.get_mut(usize::from(group)) {
                decisions.updates.preemptions = result.preempted;
            }
        }
        let is_unplaced = |placed: &GroupPlacements<'_>| !placed.unplaced.is_empty() || !placed.over_quota.is_empty();
        let has_unplaced = placed.iter().any(is_unplaced);
        let is_abandoned = is_all_at_once(job) && has_unplaced;
        if has_unplaced && groups.iter().all(|decisions| !decisions.has_no_node) {
            self.note_smallest(job, &versions, &placed);
        }
        self.needs.retry_at = placer.retry_at();
        if is_abandoned || (has_unplaced && (placer.placements.is_empty() || job.runs_on_every_node())) {
            let new_placer = || {
                let mut placer = Placer::new(state, job, Arc::clone(&table), (overlay, &[]), seeds, now);
                (0_u16..).zip(groups.iter()).for_each(|(group, decisions)| placer.occupy(group, &decisions.occupants));
                placer
            };
            self.reserve(job, (&versions, &placed), at_once, &new_placer);
        }
        for ((group, ((mut placed, count), versions)), (spec, decisions)) in
            (0_u16..).zip(placed.into_iter().zip(counts).zip(&versions)).zip(job.task_groups.iter().zip(groups))
        {
            let feasibility = versions.current();
            let unplaced = || placed.unplaced.iter().chain(&placed.over_quota);
            let missing = u32::try_from(unplaced().count()).unwrap_or(u32::MAX);
            if let Some(total) = &mut decisions.rollout_total {
                // A node without room does not hold up the rollout on the other nodes.
                *total -= unplaced().filter(|request| request.joins_rollout()).count().min(*total);
            }
            if decisions.has_no_node || (placed.failed.is_none() && !placed.over_quota.is_empty()) {
                placed.failed = Some(placer.explain_nodes(feasibility));
            }
            self.outcome.queued.insert(spec.name.clone(), if is_abandoned { count } else { missing });
            if !is_abandoned {
                self.outcome.placed.extend(placed.placed.map(|explanation| (spec.name.clone(), explanation)));
            }
            if let Some(mut explanation) = placed.failed.filter(|_| missing > 0 || decisions.has_no_node) {
                explanation.coalesced_failures = missing.saturating_sub(1);
                let lacks_nodes = placed.over_quota.is_empty() || !placed.unplaced.is_empty();
                if let Some(quota) = placer.quota_name().filter(|_| !placed.over_quota.is_empty()) {
                    explanation.quota_exhausted = std::mem::take(&mut placed.quota_exhausted);
                    quota.clone_into(&mut self.waits_for.quota);
                }
                self.outcome.failed.insert(spec.name.clone(), explanation);
                if let Some(diagnoses) = &mut self.diagnoses {
                    let examples = placer.excluded_nodes(group, versions, &placed.unplaced);
                    diagnoses
                        .insert(spec.name.clone(), (placer.near_misses(group, versions, &placed.unplaced), examples));
                }
                note_feasible_classes(&mut self.waits_for, feasibility, &table, lacks_nodes);
            }
        }
        // With `all_at_once`, one unplaced allocation drops all placements, and the stops that they would cause.
        if is_abandoned {
            return Ok(());
        }
        self.plan.stops.append(&mut placer.stops);
        self.plan.placements = placer.placements;
        Ok(())
    }

    /// Updates allocations in place if their node is still feasible, and requests replacements for the others.
    fn resolve_in_place(
        &mut self,
        group: u16,
        placer: &Placer<'_>,
        feasibility: &Feasibility,
        decisions: &mut GroupDecisions<'a>,
    ) {
        for alloc in std::mem::take(&mut decisions.in_place) {
            let is_accepted = placer.still_accepts(&feasibility.rules, &feasibility.verdicts, alloc);
            let has_budget = decisions.budget > 0;
            // An update in place takes nothing down, so a serving allocation on a feasible node uses no budget.
            if !is_accepted || !alloc.is_serving() {
                decisions.budget = decisions.budget.saturating_sub(1);
            }
            if is_accepted {
                decisions.updates.in_place += 1;
                self.plan.in_place.push(InPlaceUpdate { alloc_id: alloc.id, group, deployment: None });
            } else if has_budget {
                decisions.updates.destructive += 1;
                decisions.placements.push(PlacementRequest::replacing(alloc, StopReason::Updated));
            } else {
                decisions.updates.ignore += 1;
            }
        }
    }

    /// Updates old allocations in place that still run for their successors, if the job has returned to their tasks.
    fn resume_stand_ins(
        &mut self,
        (job, group): (&Job, u16),
        placer: &Placer<'_>,
        feasibility: &Feasibility,
        decisions: &mut GroupDecisions<'a>,
    ) {
        let state = self.state;
        let is_reusable = |old: &&Arc<Allocation>| {
            update_kind(&old.job, job, old.group_name()) != UpdateKind::Destructive
                && placer.still_accepts(&feasibility.rules, &feasibility.verdicts, old)
        };
        decisions.placements.retain(|request| {
            let is_update =
                request.stop_previous == Some(StopReason::Updated) && matches!(request.version, PlacedVersion::Current);
            let successor = request.previous.filter(|_| is_update);
            let Some(old) = successor.and_then(|successor| state.resumable_for(successor)).filter(is_reusable) else {
                return true;
            };
            decisions.updates.destructive = decisions.updates.destructive.saturating_sub(1);
            decisions.updates.in_place += 1;
            self.plan.in_place.push(InPlaceUpdate { alloc_id: old.id, group, deployment: None });
            false
        });
    }

    /// Adds the placed and updated allocations to the active deployment, or to a new one.
    ///
    /// A deployment starts with the first plan that changes something. It also starts if a service has no room, because
    /// programs wait for it, and if all its groups wait for dependencies, so that their timeout can fail it.
    fn attach_deployment(
        &mut self,
        job: &Job,
        mut rollouts: BTreeMap<String, GroupRollout>,
        deployment: Option<&Deployment>,
    ) {
        let active = deployment.filter(|deployment| deployment.is_active() && deployment.job == self.plan.job);
        for (name, total) in std::mem::take(&mut self.rollout_totals) {
            let total = u32::try_from(total).unwrap_or(u32::MAX);
            if let Some(group) = active.and_then(|deployment| deployment.groups.get(&name)) {
                if group.desired_total != total {
                    self.plan.desired_totals.insert(name, total);
                }
            } else if let Some(group) = rollouts.get_mut(&name) {
                group.desired_total = total;
            }
        }
        rollouts.retain(|_, group| group.desired_total > 0);
        let (id, groups) = match active {
            Some(deployment) => (deployment.id, &deployment.groups),
            None if rollouts.is_empty() => return,
            None => (DeploymentId::from_uuid(self.seed.uuid()), &rollouts),
        };
        let is_part =
            |group: u16| job.task_groups.get(usize::from(group)).is_some_and(|group| groups.contains_key(&group.name));
        let mut parts = 0_usize;
        // A replacement that runs an older version is no part of the new version's deployment.
        let placed = self.plan.placements.iter_mut().filter(|placement| placement.has_current_version());
        let placed = placed.map(|placement| (placement.group, &mut placement.deployment));
        let changed = self.plan.in_place.iter_mut().map(|update| (update.group, &mut update.deployment));
        for (_, part) in placed.chain(changed).filter(|(group, _)| is_part(*group)) {
            *part = Some(id);
            parts += 1;
        }
        let lacks_room = parts == 0
            && !job.runs_on_every_node()
            && rollouts.iter().all(|(name, group)| group.gate.is_open() && self.outcome.failed.contains_key(name));
        if active.is_none() && (parts > 0 || lacks_room || rollouts.values().all(|group| !group.gate.is_open())) {
            let priority = u16::try_from(job.priority.max(0)).unwrap_or(u16::MAX);
            let version = self.plan.job.clone();
            let deployment = Deployment::new(id, version, job.job_modify_index, priority, rollouts);
            self.plan.deployment = Some(Deployment { lacks_room, ..deployment });
        }
    }

    /// Fails the evaluation, because its job cannot be scheduled at all.
    fn fail(mut self, reason: &str) -> Decision {
        self.plan.placements.clear();
        self.plan.stops.clear();
        self.plan.in_place.clear();
        self.plan.deployment_updates.clear();
        let mut eval = self.eval.clone();
        eval.status = EvalStatus::Failed;
        eval.status_description = reason.into();
        eval.snapshot_index = self.state.last_index();
        self.plan.when_whole = vec![eval.clone()];
        Decision {
            plan: self.plan,
            eval,
            blocked: None,
            follow_ups: Vec::new(),
            canceled: Vec::new(),
            needs: self.needs,
        }
    }

    fn finish(mut self) -> Decision {
        let has_unplaced = !self.outcome.failed.is_empty();
        let follow_ups = self.follow_ups();
        let mut eval = self.eval.clone();
        eval.status = EvalStatus::Complete;
        eval.status_description = "".into();
        eval.snapshot_index = self.state.last_index();
        eval.waits_for = None;
        eval.blocked = None;
        eval.outcome = Some(Arc::new(std::mem::take(&mut self.outcome)));
        eval.next = follow_ups.first().map(|follow_up| follow_up.id);
        let mut blocked = None;
        if has_unplaced {
            let waits_for = Some(Arc::new(std::mem::take(&mut self.waits_for)));
            // A retry blocks itself again. Otherwise a job without room would get a new evaluation at each retry.
            if was_blocked(self.eval) {
                self.block(&mut eval, waits_for);
                blocked = Some(eval.clone());
            } else {
                let mut new = self.successor(Trigger::QueuedAllocs);
                self.block(&mut new, waits_for);
                eval.blocked = Some(new.id);
                blocked = Some(new);
            }
        }
        let canceled = self.superseded_evals(blocked.as_ref());
        let mut plan = self.plan;
        plan.when_whole.push(eval.clone());
        plan.when_whole.extend(blocked.iter().filter(|blocked| blocked.id != eval.id).cloned());
        plan.when_whole.extend(follow_ups.iter().chain(&canceled).cloned());
        Decision { plan, eval, blocked, follow_ups, canceled, needs: self.needs }
    }

    fn block(&self, eval: &mut Evaluation, waits_for: Option<Arc<WaitsFor>>) {
        eval.status = EvalStatus::Blocked;
        eval.trigger = Trigger::QueuedAllocs;
        eval.status_description = "created to place remaining allocations".into();
        eval.snapshot_index = self.state.last_index();
        eval.waits_for = waits_for;
    }

    /// A new pending evaluation of the same job, linked to this one.
    fn successor(&mut self, trigger: Trigger) -> Evaluation {
        let id = EvalId::from_uuid(self.seed.uuid());
        let mut eval = Evaluation::new(id, &self.eval.job_key(), self.eval.priority, self.eval.kind, trigger);
        eval.job_modify_index = self.eval.job_modify_index;
        eval.previous = Some(self.eval.id);
        eval
    }

    /// The job's older blocked evaluations, as canceled: this evaluation covers everything that they wait for.
    fn superseded_evals(&self, blocked: Option<&Evaluation>) -> Vec<Evaluation> {
        let key = self.eval.job_key();
        // The usual case: the job's only live evaluation is this one.
        if self.state.job_row(&key).is_some_and(|row| row.live_evals <= 1) {
            return Vec::new();
        }
        self.state
            .live_evals_of_job(&key)
            .filter(|other| {
                other.status == EvalStatus::Blocked
                    && other.id != self.eval.id
                    && blocked.is_none_or(|blocked| blocked.id != other.id)
            })
            .map(|other| {
                let mut canceled = (**other).clone();
                canceled.status = EvalStatus::Canceled;
                canceled.status_description = format!("superseded by evaluation {}", self.eval.id).into();
                canceled
            })
            .collect()
    }
}

/// Whether an evaluation retries placements that an earlier one could not make.
fn was_blocked(eval: &Evaluation) -> bool {
    match eval.trigger {
        Trigger::QueuedAllocs | Trigger::MaxPlanAttempts => true,
        Trigger::JobRegister
        | Trigger::JobDeregister
        | Trigger::NodeUpdate
        | Trigger::AllocStop
        | Trigger::AllocFailure
        | Trigger::AllocReschedule
        | Trigger::MaxDisconnectTimeout
        | Trigger::NodeDrain
        | Trigger::PeriodicJob
        | Trigger::Preemption
        | Trigger::Dependency
        | Trigger::JobScaling
        | Trigger::DeploymentWatcher
        | Trigger::FailedFollowUp
        | Trigger::Reconnect => false,
    }
}

/// Places the requests of all groups. Replacements come first, because their predecessors may free room for new
/// allocations.
fn place_all<'a>(
    placer: &mut Placer<'a>,
    versions: &[GroupVersions<'a>],
    requests: Vec<Vec<PlacementRequest<'a>>>,
) -> Vec<GroupPlacements<'a>> {
    let split = |requests: Vec<PlacementRequest<'a>>| {
        // A new job has thousands of requests, which are not worth a copy.
        if requests.iter().all(|request| request.stop_previous.is_none()) {
            return (Vec::new(), requests);
        }
        requests.into_iter().partition(|request| request.stop_previous.is_some())
    };
    let (replacing, fresh): (Vec<Vec<_>>, Vec<Vec<_>>) = requests.into_iter().map(split).unzip();
    let mut results: Vec<GroupPlacements<'a>> = Vec::new();
    results.resize_with(versions.len(), GroupPlacements::default);
    let mut pass = |requests: Vec<Vec<PlacementRequest<'a>>>, results: &mut Vec<GroupPlacements<'a>>| {
        for (((group, requests), versions), result) in (0_u16..).zip(requests).zip(versions).zip(results) {
            versions.place(placer, group, requests, result);
        }
        placer.take_freed_room()
    };
    // A replacement may have freed room that an earlier request of the same pass lacked.
    let mut has_freed = pass(replacing, &mut results);
    has_freed |= pass(fresh, &mut results);
    while has_freed && results.iter().any(|result| !result.unplaced.is_empty()) {
        let again = results.iter_mut().map(|result| std::mem::take(&mut result.unplaced)).collect();
        has_freed = pass(again, &mut results);
    }
    results
}
