//! How many nodes a pool lacks, and which it can spare. Both are found by simulation.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use orch_model::job::TaskGroup;
use orch_model::node::NodeDescription;
use orch_model::seed::Seed;
use orch_model::{Allocation, Node, NodeId};
use orch_state::State;

use crate::simulation::{Scenario, Simulation, simulate, simulate_shrinking};

/// The most drains that one search for spare nodes simulates.
const MAX_TRIALS: usize = 5;

/// The fewest nodes like `model` that place as many waiting allocations as `limit` such nodes would.
pub fn lacking_nodes(state: &State, model: &Arc<NodeDescription>, limit: u32, seed: Seed) -> u32 {
    let started = |count| {
        let scenario = Scenario { added: vec![(Arc::clone(model), count)], ..Scenario::default() };
        simulate(state, scenario, seed).map_or(0, |outcome| placed(&outcome))
    };
    // Some allocations may fit already, on a node that has only just joined.
    let most = started(limit);
    let anyway = started(0);
    if most <= anyway {
        return 0;
    }
    // Counting the nodes in use would overestimate for jobs that spread.
    let mut too_few = 0;
    let mut enough = limit.min(most - anyway);
    while enough - too_few > 1 {
        let middle = too_few.midpoint(enough);
        if started(middle) >= most { enough = middle } else { too_few = middle }
    }
    enough
}

/// Waiting allocations that have got a node, except allocations of system and sysbatch jobs, which would use any number
/// of nodes.
fn placed(outcome: &Simulation) -> u32 {
    let is_counted = |job| outcome.state.job(job).is_some_and(|job| !job.runs_on_every_node());
    let groups = outcome.groups.iter().filter(|((job, _), _)| is_counted(job));
    groups.map(|(_, effect)| effect.no_room_before.saturating_sub(effect.no_room)).sum()
}

/// Why a node is not given up.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum StayReason {
    Server,
    SlowDrain,
    Ineligible,
    Data,
    BatchWork,
    ExclusiveService,
    Deployment,
    NoRoom,
}

/// The words after a node's name.
impl fmt::Display for StayReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Server => "is also a server",
            Self::SlowDrain => "could not be drained within drain_timeout",
            Self::Ineligible => "was made ineligible",
            Self::Data => "holds a volume or a sticky disk",
            Self::BatchWork => "runs batch work",
            Self::ExclusiveService => "runs a service whose instance cannot move without an interruption",
            Self::Deployment => "runs a job that is being deployed",
            Self::NoRoom => "has work that fits nowhere else",
        })
    }
}

/// The result of a search for nodes to give up. Nodes that the search did not reach are in neither list.
#[derive(Debug, Default)]
pub struct SpareNodes<'n> {
    /// Nodes that can be drained together without leaving work behind; the least busy first.
    pub spare: Vec<NodeId>,
    pub staying: BTreeMap<StayReason, Vec<&'n Node>>,
}

/// Finds at most `limit` spare nodes among `candidates`. `protects` gives the reasons that the state does not show.
pub fn spare_nodes<'n>(
    state: &State,
    candidates: &[&'n Arc<Node>],
    protects: &dyn Fn(&Node) -> Option<StayReason>,
    limit: usize,
    seed: Seed,
) -> SpareNodes<'n> {
    let mut candidates = candidates.to_vec();
    let reserved = |node: &Node| work(state, node).map(|alloc| alloc.usage.memory.0 + 1).sum::<u64>();
    candidates.sort_by_cached_key(|node| (reserved(node), std::cmp::Reverse(node.create_index)));
    let mut found = SpareNodes::default();
    let mut trials = 0;
    for node in candidates {
        if found.spare.len() >= limit || trials >= MAX_TRIALS {
            break;
        }
        let lacks_room = || {
            work(state, node).next()?;
            trials += 1;
            (!can_drain(state, found.spare.iter().copied().chain([node.id]).collect(), seed))
                .then_some(StayReason::NoRoom)
        };
        match protects(node).or_else(|| binding(state, node)).or_else(lacks_room) {
            Some(reason) => found.staying.entry(reason).or_default().push(node),
            None => found.spare.push(node.id),
        }
    }
    found
}

/// The allocations of a node that would have to move or finish.
fn work<'s>(state: &'s State, node: &Node) -> impl Iterator<Item = &'s Arc<Allocation>> {
    let allocs = state.allocs_of_node(&node.id).filter(|alloc| !alloc.is_client_terminal());
    allocs.filter(|alloc| alloc.job.is_batch() || !alloc.job.runs_on_every_node())
}

/// The data or work of a node that a move would harm.
fn binding(state: &State, node: &Node) -> Option<StayReason> {
    if !node.is_ready() {
        return Some(StayReason::Ineligible);
    }
    if node.described.host_volumes.values().any(|volume| !volume.read_only)
        || state.host_volumes_of_node(&node.id).next().is_some()
    {
        return Some(StayReason::Data);
    }
    work(state, node).find_map(|alloc| {
        let disk = alloc.task_group().and_then(|group| group.ephemeral_disk.as_ref());
        if disk.is_some_and(|disk| disk.sticky && !disk.migrate) {
            Some(StayReason::Data)
        } else if alloc.job.is_batch() {
            Some(StayReason::BatchWork)
        } else if alloc.task_group().is_some_and(TaskGroup::has_services) && !alloc.can_run_beside_successor() {
            Some(StayReason::ExclusiveService)
        } else {
            state.active_deployment(&alloc.job_key()).map(|_| StayReason::Deployment)
        }
    })
}

fn can_drain(state: &State, drained: BTreeSet<NodeId>, seed: Seed) -> bool {
    let outcome = simulate_shrinking(state, drained, seed);
    outcome.is_ok_and(|outcome| outcome.groups.values().all(|effect| effect.stranded == 0 && effect.evicted == 0))
}
