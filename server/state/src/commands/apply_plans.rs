//! Committing plans of the scheduler. Placements are checked against the present state, because plans are made from
//! older states.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_model::allocation::{ClientStatus, DesiredStatus, PreemptionLinks, StopReason, Transition};
use orch_model::deployment::DeploymentStatus;
use orch_model::evaluation::Trigger;
use orch_model::job::TaskGroup;
use orch_model::plan::{Misfit, Placement, Plan, PlanResult, Refusal, Stop};
use orch_model::seed::Seed;
use orch_model::{AllocId, Allocation, DeploymentId, Job, StateIndex};
use serde::{Deserialize, Serialize};

use super::Reply;
use crate::fits::{Demand, TakenOver, fits};
use crate::rules::{RULES_WITH_CONDITIONAL_STOPS, RULES_WITH_MESH};
use crate::state::State;
use crate::tables::nodes::is_connected;
use crate::tx::Tx;

/// Commit plans in order. Each plan sees the changes of the earlier plans.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct ApplyPlans {
    pub plans: Vec<Plan>,
}

impl ApplyPlans {
    pub(crate) fn apply(&self, tx: &mut Tx<'_>) -> Reply {
        let results = self.plans.iter().map(|plan| {
            let result = commit(tx, plan);
            if !matches!(&result, PlanResult::Committed { refused, .. } if refused.is_empty()) {
                free_planned_room(tx, plan);
            }
            result
        });
        Reply::Plans(results.collect())
    }
}

/// Wakes the jobs that have found no room because they left it to a plan in flight, which has not taken it after all.
fn free_planned_room(tx: &mut Tx<'_>, plan: &Plan) {
    let unplaced = plan.placements.iter().filter(|placement| tx.state.alloc(&placement.alloc_id).is_none());
    let nodes = unplaced.filter_map(|placement| tx.state.node(&placement.node_id));
    tx.changes.freed.extend(nodes.map(|node| (node.id, node.computed_class)));
}

fn commit(tx: &mut Tx<'_>, plan: &Plan) -> PlanResult {
    let key = &plan.job.job;
    let row = tx.state.job_row(key).cloned();
    if let Some((id, result)) = row.as_ref().and_then(|row| row.last_plan.as_ref())
        && *id == plan.id
        && is_repeated(plan, result)
    {
        return (**result).clone();
    }
    let seen = row.as_ref().map_or(StateIndex::default(), |row| row.placed_index);
    if seen != plan.placed_index {
        return PlanResult::Stale { placed_index: seen };
    }
    let job = row.as_ref().map(|row| &row.job).filter(|job| is_version(job, plan));
    if job.is_none() && !plan.placements.is_empty() || repeats_work(tx, plan) {
        return PlanResult::Stale { placed_index: seen };
    }
    // A user may have held its parent since the plan was made, or a sibling has started.
    if !plan.placements.is_empty() && row.as_ref().is_some_and(|row| tx.state.parent_limit(row).is_some()) {
        return PlanResult::Stale { placed_index: seen };
    }
    // A purged job has no version, but its plan still has to stop the allocations.
    let version = tx.state.job_version(&plan.job).cloned().or_else(|| job.cloned());
    let refused = match &version {
        Some(job) if plan.all_at_once => commit_all_or_nothing(tx, plan, job),
        Some(job) => commit_fitting(tx, plan, job),
        None => {
            update_deployments(tx, plan);
            stop_allocs(tx, plan, &BTreeMap::new());
            Vec::new()
        }
    };
    if refused.is_empty() {
        set_follow_ups(tx, plan);
        // After a refusal the evaluation stays open, because the scheduler runs it again for the rest.
        for eval in &plan.when_whole {
            tx.put_eval(eval.clone());
        }
    }
    // Other plans for this job were made without these changes, and could place the same instances again.
    // The queue and a worker may look at one job at the same time. Then even an empty plan has answered a change that the
    // other plan may lack, and nothing would evaluate the job again.
    if !plan.is_empty() || tx.rules >= crate::RULES_WITH_QUEUE {
        tx.invalidate_plans(key);
    }
    let placed_index = tx.state.job_row(key).map_or(StateIndex::default(), |row| row.placed_index);
    let result = PlanResult::Committed { refused, placed_index };
    store_result(tx, plan, &result);
    result
}

/// Whether `plan` is a second delivery of the plan that was committed with `result`.
///
/// If it was made from the state after that commit, it is another plan with the same ID, and must be committed. Before
/// rules 11, so is an empty plan that is delivered twice, which is harmless: it only writes the same evaluations again.
fn is_repeated(plan: &Plan, result: &PlanResult) -> bool {
    match result {
        PlanResult::Committed { placed_index, .. } => plan.placed_index < *placed_index,
        PlanResult::Stale { .. } => true,
    }
}

/// Whether a plan gives up or replaces batch work that has succeeded since the plan was made.
fn repeats_work(tx: &Tx<'_>, plan: &Plan) -> bool {
    let given_up = plan.stops.iter().filter(|stop| matches!(stop.reason, StopReason::Lost | StopReason::Migrating));
    let replaced = plan.placements.iter().filter_map(|placement| placement.previous);
    let mut allocs = given_up.map(|stop| stop.alloc_id).chain(replaced).filter_map(|id| tx.state.alloc(&id));
    let is_done = |alloc: &Allocation| alloc.has_finished() || alloc.job.is_batch() && alloc.has_succeeded();
    tx.rules >= crate::RULES_WITH_SUCCESSION && allocs.any(|alloc| is_version(&alloc.job, plan) && is_done(alloc))
}

fn is_version(job: &Job, plan: &Plan) -> bool {
    job.create_index == plan.job.created && job.version == plan.job.version
}

fn store_result(tx: &mut Tx<'_>, plan: &Plan, result: &PlanResult) {
    if let Some(row) = tx.state.jobs.get_mut(&plan.job.job) {
        Arc::make_mut(row).last_plan = Some((plan.id, Arc::new(result.clone())));
    }
}

/// Commits the placements that fit. Returns the others.
fn commit_fitting(tx: &mut Tx<'_>, plan: &Plan, job: &Arc<Job>) -> Vec<Refusal> {
    update_deployments(tx, plan);
    if let Some(deployment) = plan.deployment.as_ref().filter(|deployment| deployment.job == plan.job) {
        tx.create_deployment(deployment.clone());
        // From now on, an instance without room for the new version may return in its serving version.
        tx.changes.changed_needs.insert(plan.job.job.clone());
    }
    let conditional = conditional_stops(tx, plan);
    // The other stops come first, because they free quota and volumes.
    stop_allocs(tx, plan, &conditional);
    update_in_place(tx, plan, job);
    let mut refused = Vec::new();
    for (position, placement) in (0_u32..).zip(&plan.placements) {
        let stop = placement.previous.and_then(|previous| conditional.get(&previous).copied());
        if let Err(reason) = place(tx, plan, job, placement, stop) {
            refused.push(Refusal { placement: position, reason });
        }
    }
    if let Some(deployment) = &plan.deployment
        && !refused.is_empty()
        && refused.len() == plan.placements.len()
        && plan.in_place.is_empty()
        && tx.knows_preemption()
    {
        // Its progress deadline must not run while the job waits for room.
        tx.discard_deployment(&deployment.id);
    }
    refused
}

/// Commits a plan if all its placements fit. Returns the placements that do not fit.
fn commit_all_or_nothing(tx: &mut Tx<'_>, plan: &Plan, job: &Arc<Job>) -> Vec<Refusal> {
    // Each placement must see the earlier ones, and a `Tx` has no rollback. So the plan runs on a copy of the state.
    let mut trial = tx.state.clone();
    let mut attempt = tx.trial(&mut trial);
    let refused = commit_fitting(&mut attempt, plan, job);
    let Tx { digest, changes, deployments_written, .. } = attempt;
    if refused.is_empty() {
        tx.adopt(trial, digest, changes, deployments_written);
    }
    refused
}

/// Updates the status of the job's deployments. An incomplete deployment cannot succeed.
fn update_deployments(tx: &mut Tx<'_>, plan: &Plan) {
    if !plan.desired_totals.is_empty()
        && let Some(id) = tx.state.job_row(&plan.job.job).and_then(|row| row.active_deployment)
    {
        tx.update_deployment(id, |deployment| {
            for (name, total) in &plan.desired_totals {
                if let Some(group) = deployment.groups.get_mut(name) {
                    group.desired_total = *total;
                }
            }
        });
    }
    for update in &plan.deployment_updates {
        let Some(deployment) = tx.state.deployment(&update.id) else { continue };
        let is_premature = update.status == DeploymentStatus::Successful && !deployment.is_complete();
        if *deployment.job_key() == plan.job.job && deployment.status != update.status && !is_premature {
            tx.set_deployment_status(update.id, update.status, update.reason);
        }
    }
}

/// Records which evaluations will reschedule failed allocations. Only for complete plans: partial ones write no
/// evaluations.
fn set_follow_ups(tx: &mut Tx<'_>, plan: &Plan) {
    for follow_up in &plan.follow_ups {
        let Some(old) = alloc_of_job(tx, plan, &follow_up.alloc_id) else { continue };
        if old.followup_eval != Some(follow_up.eval_id) {
            let mut alloc = (*old).clone();
            alloc.followup_eval = Some(follow_up.eval_id);
            tx.put_alloc(alloc);
        }
    }
}

/// `named`, if it is the active deployment of the plan's job.
fn active_deployment(tx: &Tx<'_>, plan: &Plan, named: Option<DeploymentId>) -> Option<DeploymentId> {
    let active = tx.state.job_row(&plan.job.job).and_then(|row| row.active_deployment);
    named.filter(|id| active == Some(*id))
}

/// The stops of allocations that make way for a placement. Another plan may have taken its room.
fn conditional_stops<'p>(tx: &Tx<'_>, plan: &'p Plan) -> BTreeMap<AllocId, &'p Stop> {
    if tx.rules < RULES_WITH_CONDITIONAL_STOPS || plan.stops.is_empty() {
        return BTreeMap::new();
    }
    let replaced: BTreeSet<_> = plan.placements.iter().filter_map(|placement| placement.previous).collect();
    let makes_way = |stop: &&Stop| {
        matches!(stop.reason, StopReason::Updated | StopReason::Migrating | StopReason::Rescheduled)
            && stop.client_status.is_none()
            && replaced.contains(&stop.alloc_id)
    };
    plan.stops.iter().filter(makes_way).map(|stop| (stop.alloc_id, stop)).collect()
}

/// Carries out the stops of a plan, except for the `conditional` ones.
fn stop_allocs(tx: &mut Tx<'_>, plan: &Plan, conditional: &BTreeMap<AllocId, &Stop>) {
    for stop in &plan.stops {
        if !conditional.contains_key(&stop.alloc_id) {
            stop_alloc(tx, plan, stop);
        }
    }
    for stop in &plan.stops {
        if matches!(stop.reason, StopReason::Reconnected | StopReason::NotNeeded | StopReason::Lost) {
            tx.unlink_survivor(&stop.alloc_id);
        }
    }
}

fn stop_alloc(tx: &mut Tx<'_>, plan: &Plan, stop: &Stop) {
    let Some(old) = alloc_of_job(tx, plan, &stop.alloc_id) else { return };
    let mut alloc = (*old).clone();
    if !alloc.desired.is_stop() {
        alloc.desired = DesiredStatus::Stop;
        alloc.stop_reason = Some(stop.reason);
        alloc.transition.finishes_requests = super::release_allocs::finishes_requests(tx, &alloc);
    }
    // The client of a connected node reports the status itself.
    let has_client = || tx.state.node(&old.node_id).is_some_and(|node| is_connected(node));
    if let Some(status) = stop.client_status
        && alloc.client_status != status
        && alloc.client_status.can_become(status)
        && !alloc.is_client_terminal()
        && !has_client()
    {
        alloc.client_status = status;
    }
    if alloc.desired != old.desired || alloc.client_status != old.client_status {
        tx.put_alloc_and_notify(alloc);
    }
}

/// An allocation of the plan's job. A plan cannot change other jobs.
fn alloc_of_job(tx: &Tx<'_>, plan: &Plan, id: &AllocId) -> Option<Arc<Allocation>> {
    tx.state.alloc(id).filter(|alloc| alloc.job_key() == plan.job.job).cloned()
}

fn update_in_place(tx: &mut Tx<'_>, plan: &Plan, job: &Arc<Job>) {
    for update in &plan.in_place {
        let Some(old) = alloc_of_job(tx, plan, &update.alloc_id) else { continue };
        let updated = Allocation { job: Arc::clone(job), group: update.group, ..(*old).clone() };
        if !updated.host_volumes().eq(old.host_volumes()) || !updated.csi_volumes().eq(old.csi_volumes()) {
            // Free volumes are only checked for placements, so a change of volumes must replace the allocation.
            continue;
        }
        let wanted = if old.is_terminal() { tx.resume(&updated) } else { Some(updated) };
        let Some(mut alloc) = wanted else { continue };
        if tx.knows_disconnect() {
            alloc.placed_by = Some(alloc.placing_eval());
        }
        alloc.eval_id = plan.eval_id;
        let deployment = active_deployment(tx, plan, update.deployment);
        // Each deployment judges health anew, and canaries belong to the deployment that placed them.
        if alloc.deployment_id != deployment {
            alloc.deployment_id = deployment;
            alloc.canary = false;
            alloc.health = None;
        }
        tx.put_alloc_and_notify(alloc);
    }
}

impl State {
    /// The version that a placement runs, in a plan for the version `current`; `None` if it is gone.
    pub fn placed_version<'a>(&'a self, current: &'a Arc<Job>, placement: &Placement) -> Option<&'a Arc<Job>> {
        match (placement.serving_version, placement.version_of) {
            (Some(version), _) => self.earlier_version(current, version),
            (None, Some(model)) => self.alloc(&model).map(|model| &model.job),
            (None, None) => Some(current),
        }
    }
}

/// Makes a placement if it fits, and then also the `stop` of its predecessor.
fn place(
    tx: &mut Tx<'_>,
    plan: &Plan,
    job: &Arc<Job>,
    placement: &Placement,
    stop: Option<&Stop>,
) -> Result<(), Misfit> {
    if tx.state.alloc(&placement.alloc_id).is_some() {
        return Err(Misfit::IdTaken);
    }
    let job = &tx.state.placed_version(job, placement).cloned().ok_or(Misfit::VersionGone)?;
    let previous = placement.previous.and_then(|id| tx.state.alloc(&id).cloned());
    let leaving = stop.and_then(|stop| alloc_of_job(tx, plan, &stop.alloc_id));
    let stops =
        |old: &Allocation| old.desired.is_stop() || leaving.as_ref().is_some_and(|leaving| leaving.id == old.id);
    // If an older allocation still stands in for the predecessor, the stand-in is the one with resources to hand over.
    let stand_in = previous.as_ref().and_then(|previous| tx.state.stand_in_for(previous)).cloned();
    let handing_over = stand_in
        .as_ref()
        .or(previous.as_ref())
        .filter(|old| old.node_id == placement.node_id && stops(old) && old.holds_resources());
    let victims = victims(tx, placement);
    let group = job.task_groups.get(usize::from(placement.group));
    let volumes = group.map(|group| tx.state.volume_asks(&plan.job.job, group, placement.index)).unwrap_or_default();
    let taken_over = TakenOver::of(handing_over.into_iter().chain(&victims).map(Arc::as_ref));
    let demand = Demand::of(placement, &volumes, &taken_over);
    let row = tx.state.usage().row(&placement.node_id).ok_or(Misfit::NodeGone)?;
    fits(row, &demand)?;
    if let Some((group, node)) = group.filter(|group| group.has_csi_volumes()).zip(row.node.as_deref()) {
        let asks: Vec<_> = group.csi_volumes(&job.namespace, placement.index).collect();
        if !tx.state.fits_csi_volumes(node, &asks, placement.previous) {
            return Err(Misfit::Volume);
        }
    }
    if group.is_some_and(|group| !tx.state.quota_allows(&job.namespace, group, leaving.as_deref())) {
        return Err(Misfit::Quota);
    }
    // All checks come before the first write, so that a refused placement changes nothing.
    let hands_over = handing_over.is_some();
    if let Some(stop) = stop {
        stop_alloc(tx, plan, stop);
    }
    if let Some(stand_in) = stand_in.as_ref().filter(|_| hands_over) {
        tx.put_alloc(Allocation { handed_over: true, ..(**stand_in).clone() });
    }
    if let Some(previous) = placement.previous.and_then(|id| tx.state.alloc(&id)) {
        let mut old = (**previous).clone();
        // A preempted allocation has handed its resources to another job, and still needs a successor of its own.
        let lacks_successor = old.next.is_none() && tx.rules >= crate::RULES_WITH_SUCCESSION;
        if !old.handed_over || lacks_successor || !tx.knows_deployments() {
            old.next = Some(placement.alloc_id);
        }
        old.handed_over |= hands_over && stand_in.is_none();
        tx.put_alloc(old);
    }
    let mut alloc = new_alloc(plan, job, placement);
    alloc.deployment_id = active_deployment(tx, plan, placement.deployment);
    alloc.canary = placement.canary && alloc.deployment_id.is_some();
    if tx.state.rules() >= RULES_WITH_MESH && group.is_some_and(TaskGroup::has_mesh_address) {
        alloc.mesh_ip = tx.assign_mesh_ip(alloc.id);
    }
    alloc.inherits = tx.state.inheritance_of(&alloc);
    tx.claim_volumes(&alloc, &volumes);
    tx.put_alloc_and_notify(alloc);
    tx.changes.placed_priorities.insert(job.priority);
    evict(tx, placement, &victims);
    let needs_all = || {
        taken_over.usage.fits_in(placement.usage)
            && taken_over.ports == placement.ports
            && taken_over.cores == placement.cores
            && taken_over.devices[..] == placement.devices[..]
            && taken_over.volumes.iter().all(|old| volumes.iter().any(|new| new.source == old.source))
    };
    // Resources that were taken over but are not needed are free now, and may unblock other evaluations.
    let leaves_room = (hands_over || !victims.is_empty()) && !needs_all();
    if leaves_room && let Some(node) = tx.state.node(&placement.node_id) {
        tx.changes.freed.insert(node.id, node.computed_class);
    }
    Ok(())
}

/// The allocations to evict for a placement that still hold resources on its node.
fn victims(tx: &Tx<'_>, placement: &Placement) -> Vec<Arc<Allocation>> {
    let allocs = placement.preempts.iter().filter_map(|id| tx.state.alloc(id));
    allocs.filter(|victim| victim.node_id == placement.node_id && victim.holds_resources()).cloned().collect()
}

/// Evicts allocations, whose resources `placement` takes over, and has their jobs evaluated: they run elsewhere, or again
/// when there is room.
fn evict(tx: &mut Tx<'_>, placement: &Placement, victims: &[Arc<Allocation>]) {
    if victims.is_empty() {
        return;
    }
    let mut jobs = BTreeMap::new();
    for victim in victims {
        let mut alloc = (**victim).clone();
        if !alloc.desired.is_stop() {
            alloc.desired = DesiredStatus::Evict;
            alloc.stop_reason = Some(StopReason::Preempted);
            jobs.insert(alloc.job_key(), Trigger::Preemption);
            tx.await_placement(&alloc);
        }
        alloc.handed_over = true;
        alloc.preemption.get_or_insert_default().by = Some(placement.alloc_id);
        tx.put_alloc_and_notify(alloc);
    }
    // Plans in flight for these jobs still count the victims as running.
    jobs.keys().for_each(|key| tx.invalidate_plans(key));
    tx.add_evals(jobs, None, Seed::of(placement.alloc_id.as_uuid(), tx.index.0).next_u64());
}

fn new_alloc(plan: &Plan, job: &Arc<Job>, placement: &Placement) -> Allocation {
    Allocation {
        id: placement.alloc_id,
        job: Arc::clone(job),
        group: placement.group,
        index: placement.index,
        node_id: placement.node_id,
        eval_id: plan.eval_id,
        placed_by: None,
        usage: placement.usage,
        ports: placement.ports.clone(),
        cores: placement.cores.clone(),
        devices: Arc::clone(&placement.devices),
        oversubscribed: placement.oversubscribed,
        desired: DesiredStatus::Run,
        stop_reason: None,
        handed_over: false,
        transition: Transition::default(),
        client_status: ClientStatus::Pending,
        tasks: Arc::default(),
        services: None,
        mesh_ip: None,
        services_index: StateIndex::default(),
        previous: placement.previous,
        next: None,
        inherits: None,
        preemption: (!placement.preempts.is_empty())
            .then(|| Box::new(PreemptionLinks { victims: placement.preempts.clone(), by: None })),
        deployment_id: None,
        canary: false,
        health: None,
        reschedules: Arc::clone(&placement.reschedules),
        followup_eval: None,
        scores: Arc::clone(&placement.scores),
        create_index: StateIndex::default(),
        modify_index: StateIndex::default(),
        alloc_modify_index: StateIndex::default(),
        create_time: orch_model::Timestamp::NONE,
        modify_time: orch_model::Timestamp::NONE,
    }
}
