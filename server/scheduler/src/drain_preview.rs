//! The effect that the drain of a node would have, found by draining a copy of the state.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use orch_model::evaluation::Explanation;
use orch_model::job::JobType;
use orch_model::node::DrainDeadline;
use orch_model::seed::Seed;
use orch_model::{AllocId, Allocation, HostVolume, JobKey, NodeId};
use orch_state::commands::{ApplyPlans, DrainRequest, MigrateAllocs, SetDrain};
use orch_state::{Command, State};

use crate::memo::Memo;
use crate::request::Decision;
use crate::volume_moves::{PlannedMove, drained_volumes, plan_drain};
use crate::what_if::{commit, evaluate};

/// A drain that was carried out on a copy of the state.
#[derive(Debug, Clone)]
pub struct SimulatedDrain {
    /// The copy, with the replacements placed.
    pub state: State,
    /// The allocations that should run on the node before the drain.
    pub allocs: Vec<(Arc<Allocation>, DrainEffect)>,
    /// The host volumes that move, whether or not they are in use.
    pub volumes: Vec<MovedVolume>,
}

#[derive(Debug, Clone)]
pub struct MovedVolume {
    pub volume: Arc<HostVolume>,
    pub target: NodeId,
    /// The allocations that stop while it is copied.
    pub users: Vec<AllocId>,
}

/// The effect of a drain on one allocation.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DrainEffect {
    /// It is replaced on `node`. `preempts` says whether other allocations are evicted there.
    Moves { node: NodeId, preempts: bool },
    /// No node can take its replacement.
    NoRoom(Arc<Explanation>),
    /// It is batch work, which may go on until the deadline.
    Finishes,
    /// The scheduler leaves it where it is for now, for example because the node is disconnected.
    Held,
    /// It stops without a replacement.
    Stops,
    /// It belongs to a system job, and the drain ignores those.
    Stays,
}

/// Drains `node` on a copy of `state`.
///
/// All allocations move in one step, the most important job first. A real drain moves a few at a time, which needs the
/// same room in the end.
pub fn simulate_drain(state: &State, node: NodeId, drain: DrainRequest, mut seed: Seed) -> SimulatedDrain {
    let allocs: Vec<_> = state.allocs_of_node(&node).filter(|alloc| !alloc.is_terminal()).cloned().collect();
    let mut copy = state.clone();
    let set = SetDrain { node_id: node, drain: Some(drain), mark_eligible: false, meta: BTreeMap::new() };
    commit(&mut copy, Command::SetDrain(set));
    let volumes = move_volumes(&mut copy, node, Seed::new(seed.next_u64()));
    let mut effects = BTreeMap::new();
    for MovedVolume { target, users, .. } in &volumes {
        effects.extend(users.iter().map(|user| (*user, DrainEffect::Moves { node: *target, preempts: false })));
    }
    let followers: Vec<_> = effects.keys().copied().collect();
    let leaving =
        || allocs.iter().filter(|alloc| effect_in_place(alloc, drain).is_none() && !followers.contains(&alloc.id));
    let migrate = leaving().map(|alloc| alloc.id).collect();
    commit(&mut copy, Command::MigrateAllocs(MigrateAllocs { migrate, stop: Vec::new(), seed: seed.next_u64() }));
    let mut jobs: BTreeMap<(Reverse<i64>, JobKey), Vec<&Allocation>> = BTreeMap::new();
    for alloc in leaving() {
        let key = alloc.job_key();
        let priority = state.job(&key).unwrap_or(&alloc.job).priority;
        jobs.entry((Reverse(priority), key)).or_default().push(alloc);
    }
    let mut memo = Memo::new();
    for ((_, key), leaving) in jobs {
        let Some(decision) = evaluate(&copy, &key, Seed::new(seed.next_u64()), &mut memo) else { continue };
        effects.extend(effects_of(&decision, &leaving));
        // Later jobs must see the room that this job takes.
        commit(&mut copy, Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan] }));
    }
    let with_effect = |alloc: Arc<Allocation>| {
        // Only the allocations of a purged job have not been scheduled.
        let effect = effect_in_place(&alloc, drain).or_else(|| effects.remove(&alloc.id)).unwrap_or(DrainEffect::Stops);
        (alloc, effect)
    };
    SimulatedDrain { allocs: allocs.into_iter().map(with_effect).collect(), volumes, state: copy }
}

/// Moves the volumes that a drain takes along.
fn move_volumes(state: &mut State, node: NodeId, seed: Seed) -> Vec<MovedVolume> {
    let mut moved_volumes = Vec::new();
    for volumes in drained_volumes(state, node) {
        let Ok(PlannedMove { target, state: moved }) = plan_drain(state, &volumes, seed) else { continue };
        let users: Vec<_> = state.users_of_volumes(&volumes).iter().map(|user| user.id).collect();
        moved_volumes.extend(volumes.into_iter().map(|volume| MovedVolume { volume, target, users: users.clone() }));
        *state = moved;
    }
    moved_volumes
}

/// The effect on an allocation that needs no other node; `None` if it does. The rules are the same as in
/// [`DrainStep`](crate::DrainStep).
fn effect_in_place(alloc: &Allocation, drain: DrainRequest) -> Option<DrainEffect> {
    let may_finish = drain.deadline != DrainDeadline::Immediate;
    match alloc.job.kind()? {
        JobType::System | JobType::Sysbatch if drain.ignore_system_jobs => Some(DrainEffect::Stays),
        JobType::Batch | JobType::Sysbatch if may_finish => Some(DrainEffect::Finishes),
        JobType::System | JobType::Sysbatch => Some(DrainEffect::Stops),
        JobType::Service | JobType::Batch => None,
    }
}

fn effects_of(decision: &Decision, leaving: &[&Allocation]) -> Vec<(AllocId, DrainEffect)> {
    let plan = &decision.plan;
    let stops = plan.stops.iter().map(|stop| (stop.alloc_id, DrainEffect::Stops));
    let moves = plan.placements.iter().filter_map(|placement| {
        let effect = DrainEffect::Moves { node: placement.node_id, preempts: !placement.preempts.is_empty() };
        Some((placement.previous?, effect))
    });
    // An allocation that moves is among the stops, too.
    let mut planned: BTreeMap<AllocId, DrainEffect> = BTreeMap::new();
    planned.extend(stops.chain(moves));
    let failed = decision.eval.outcome.iter().flat_map(|outcome| &outcome.failed);
    let failed: BTreeMap<_, _> = failed.map(|(group, why)| (group.as_str(), Arc::new(why.clone()))).collect();
    let effect = |alloc: &Allocation| match (planned.get(&alloc.id), failed.get(alloc.group_name())) {
        (Some(effect), _) => effect.clone(),
        (None, Some(explanation)) => DrainEffect::NoRoom(Arc::clone(explanation)),
        (None, None) => DrainEffect::Held,
    };
    leaving.iter().map(|alloc| (alloc.id, effect(alloc))).collect()
}
