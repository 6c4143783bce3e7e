//! How many nodes a pool lacks, and which it can spare. Both are found by simulation.

use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::node::NodeDescription;
use orch_model::seed::Seed;
use orch_model::{Allocation, Node, NodeId};
use orch_state::State;

use crate::every_node::runs_on_every_node;
use crate::simulation::{Scenario, Simulation, simulate};

/// The most drains that one search for spare nodes simulates.
const MAX_TRIALS: usize = 5;

/// The fewest nodes like `model` that give as many waiting allocations a node as `limit` of them would.
pub fn lacking_nodes(state: &State, model: &Arc<NodeDescription>, limit: u32, seed: Seed) -> u32 {
    let started = |count| {
        let scenario = Scenario { added: vec![(Arc::clone(model), count)], ..Scenario::default() };
        simulate(state, scenario, seed).map_or(0, |outcome| placed(&outcome))
    };
    // Some may fit already, on a node that has only just joined.
    let (most, anyway) = (started(limit), started(0));
    if most <= anyway {
        return 0;
    }
    // Counting the nodes in use would overestimate for jobs that spread.
    let (mut too_few, mut enough) = (0, limit.min(most - anyway));
    while enough - too_few > 1 {
        let middle = too_few.midpoint(enough);
        if started(middle) >= most { enough = middle } else { too_few = middle }
    }
    enough
}

/// Waiting allocations that have got a node, except those of jobs for every node, which would use any number of nodes.
fn placed(outcome: &Simulation) -> u32 {
    let is_counted = |job| outcome.state.job(job).is_some_and(|job| !runs_on_every_node(job));
    let groups = outcome.groups.iter().filter(|((job, _), _)| is_counted(job));
    groups.map(|(_, effect)| effect.no_room_before.saturating_sub(effect.no_room)).sum()
}

/// At most `limit` of `candidates` that can be drained together without leaving work behind; the least busy first.
pub fn spare_nodes(state: &State, candidates: &[&Arc<Node>], limit: usize, seed: Seed) -> Vec<NodeId> {
    let mut candidates: Vec<&Node> =
        candidates.iter().map(|node| &***node).filter(|node| may_leave(state, node)).collect();
    let reserved = |node: &Node| work(state, node).map(|alloc| alloc.usage.memory.0 + 1).sum::<u64>();
    candidates.sort_by_cached_key(|node| (reserved(node), std::cmp::Reverse(node.create_index)));
    let (mut spare, mut trials) = (Vec::new(), 0);
    for node in candidates {
        if spare.len() >= limit || trials >= MAX_TRIALS {
            break;
        }
        let is_empty = work(state, node).next().is_none();
        trials += usize::from(!is_empty);
        if is_empty || can_drain(state, spare.iter().copied().chain([node.id]).collect(), seed) {
            spare.push(node.id);
        }
    }
    spare
}

/// The allocations of a node that would have to move or finish.
fn work<'s>(state: &'s State, node: &Node) -> impl Iterator<Item = &'s Arc<Allocation>> {
    let allocs = state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_client_terminal());
    allocs.filter(|alloc| alloc.job.is_batch() || !runs_on_every_node(&alloc.job))
}

/// Whether a node holds neither data nor work that a move would harm.
fn may_leave(state: &State, node: &Node) -> bool {
    let is_bound = |alloc: &Arc<Allocation>| {
        let group = alloc.task_group();
        let disk = group.and_then(|group| group.ephemeral_disk.as_ref());
        alloc.job.is_batch()
            || disk.is_some_and(|disk| disk.sticky && !disk.migrate)
            || state.active_deployment(&alloc.job_key()).is_some()
    };
    node.is_ready()
        && node.described.host_volumes.values().all(|volume| volume.read_only)
        && state.host_volumes_of_node(&node.id).next().is_none()
        && !work(state, node).any(is_bound)
}

fn can_drain(state: &State, drained: BTreeSet<NodeId>, seed: Seed) -> bool {
    let outcome = simulate(state, Scenario { drained, ..Scenario::default() }, seed);
    outcome.is_ok_and(|outcome| outcome.groups.values().all(|effect| effect.stranded == 0 && effect.evicted == 0))
}
