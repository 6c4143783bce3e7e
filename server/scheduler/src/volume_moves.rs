//! Chooses the node that host volumes move to, by moving them on a copy of the state and placing their users again.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use orch_model::allocation::StopReason;
use orch_model::node::{NodeDescription, NodeVolume};
use orch_model::seed::Seed;
use orch_model::volume::VolumeAsk;
use orch_model::{Allocation, HostVolume, Node, NodeId};
use orch_state::commands::{
    ApplyPlans, DescribeNode, MoveStep, MoveVolumes, UpdateAllocs, must_finish, volume_obstacle,
};
use orch_state::{Command, Reply, State};

use crate::memo::Memo;
use crate::volume_node::{VolumeRequirements, rejection_of};
use crate::volume_users::idle_users;
use crate::what_if::{commit, completion, evaluate};

/// Maximum number of nodes that a refusal names.
const MAX_NAMED: usize = 3;

/// A move that was carried out on a copy of the state.
#[derive(Debug, Clone)]
pub struct PlannedMove {
    pub target: NodeId,
    /// The copy, with the users placed on the target.
    pub state: State,
}

/// A volume, followed by the volumes that have to move with it because a group uses them together, running or not.
pub fn companions(state: &State, volume: &Arc<HostVolume>) -> Vec<Arc<HostVolume>> {
    let mut all = vec![Arc::clone(volume)];
    loop {
        let users = users(state, &all);
        let idle = idle_users(state, &all);
        let used = users.iter().flat_map(|user| state.volumes_of_alloc(user));
        let named =
            state.host_volumes_of_node(&volume.node_id).filter(|other| idle.iter().any(|user| user.needs(other)));
        match used.chain(named).find(|other| all.iter().all(|known| known.id != other.id)) {
            Some(other) => all.push(Arc::clone(other)),
            None => return all,
        }
    }
}

/// The sets of volumes that a drain of `node` has to move.
pub fn drained_volumes(state: &State, node: NodeId) -> Vec<Vec<Arc<HostVolume>>> {
    let mut sets = Vec::new();
    let mut seen = BTreeSet::new();
    for volume in
        state.host_volumes_of_node(&node).filter(|volume| volume.mobility.migrate && volume.mobility.moving.is_none())
    {
        if !seen.contains(&volume.id) {
            let set = companions(state, volume);
            seen.extend(set.iter().map(|volume| volume.id));
            sets.push(set);
        }
    }
    sets
}

/// Like [`plan_move`] for a drain, which takes only volumes that allow it.
pub fn plan_drain(state: &State, volumes: &[Arc<HostVolume>], seed: Seed) -> Result<PlannedMove, String> {
    match volumes.iter().find(|volume| !volume.mobility.migrate) {
        Some(fixed) => Err(format!("its users also need volume {}, which lacks `migrate = true`", fixed.name)),
        None => plan_move(state, volumes, None, seed),
    }
}

/// Finds a node for [`companions`] where their users fit: `wanted`, or else the one with the most free disk.
/// The error is the end of a sentence.
pub fn plan_move(
    state: &State,
    volumes: &[Arc<HostVolume>],
    wanted: Option<NodeId>,
    seed: Seed,
) -> Result<PlannedMove, String> {
    let users = users(state, volumes);
    let of_volume = |volume: &Arc<HostVolume>| volume_obstacle(volume).or_else(|| rival(state, volume, &users));
    volumes.iter().find_map(of_volume).map_or(Ok(()), Err)?;
    let is_candidate =
        |node: &&Arc<Node>| wanted.map_or(volumes.iter().all(|volume| volume.node_id != node.id), |id| id == node.id);
    let mut nodes: Vec<_> = state.nodes().filter(is_candidate).collect();
    let targets: Vec<_> = state.host_volumes().filter_map(|volume| Some(volume.mobility.moving?.target)).collect();
    nodes.sort_by_cached_key(|node| {
        let has_failed =
            volumes.iter().flat_map(|volume| &volume.mobility.failure).any(|failure| failure.target == Some(node.id));
        let free = state.usage().row(&node.id).map(|row| row.capacity.disk.saturating_sub(row.used.disk).0 >> 10);
        // The volumes of one drain spread over nodes with equal disks.
        let coming = targets.iter().filter(|target| **target == node.id).count();
        (!node.is_ready(), has_failed, coming, Reverse(free), seed.rank(node.id.as_uuid()))
    });
    let mut refusals = Vec::new();
    for node in nodes {
        match try_node(state, volumes, &users, node, seed) {
            Ok(state) => return Ok(PlannedMove { target: node.id, state }),
            Err(why) => refusals.push(format!("node {:?}: {why}", node.described.name)),
        }
    }
    let more = refusals.len().saturating_sub(MAX_NAMED);
    refusals.truncate(MAX_NAMED);
    refusals.extend((more > 0).then(|| format!("and {more} more")));
    Err(if refusals.is_empty() {
        "there is no other node".into()
    } else {
        format!("no node can take it: {}", refusals.join("; "))
    })
}

/// The allocations that need the volumes, including those that a drain or a failed move has stopped without a replacement.
fn users(state: &State, volumes: &[Arc<HostVolume>]) -> Vec<Arc<Allocation>> {
    let is_wanted = |alloc: &Allocation| {
        let waits = alloc.stop_reason == Some(StopReason::Migrating) && state.is_latest(alloc);
        !alloc.is_terminal() || waits && state.job(&alloc.job_key()).is_some_and(|job| !job.is_stopped())
    };
    let uses = |alloc: &Allocation| {
        state.volumes_of_alloc(alloc).any(|used| volumes.iter().any(|volume| volume.id == used.id))
    };
    let on_node = volumes.first().into_iter().flat_map(|volume| state.allocs_of_node(&volume.node_id));
    on_node.filter(|alloc| is_wanted(alloc) && uses(alloc)).cloned().collect()
}

/// While the volume is closed, the replacement of a user could take another volume of that name, with other data.
fn rival(state: &State, volume: &HostVolume, users: &[Arc<Allocation>]) -> Option<String> {
    let is_loose = |ask: VolumeAsk| ask.source == volume.name && !ask.sticky;
    let user = users.iter().find(|user| !user.job.runs_on_every_node() && user.host_volumes().any(is_loose))?;
    let is_rival = |listed: &NodeVolume| {
        listed.id.is_none_or(|id| {
            id != volume.id && state.host_volume(&id).is_some_and(|other| other.namespace == volume.namespace)
        })
    };
    let other = state.nodes().find(|node| node.described.host_volumes.get(&volume.name).is_some_and(is_rival))?;
    let job = user.job.id.as_str();
    let name = &volume.name;
    let node = &other.described.name;
    Some(format!(
        "job {job:?} could start on the other volume {name}, of node {node:?}, as it will at a drain's deadline: set \
         `sticky = true` in its `volume` block"
    ))
}

fn try_node(
    state: &State,
    volumes: &[Arc<HostVolume>],
    users: &[Arc<Allocation>],
    node: &Node,
    mut seed: Seed,
) -> Result<State, String> {
    if volumes.iter().any(|volume| volume.node_id == node.id) {
        return Err("it is there already".into());
    }
    if node.described.has_full_disk() {
        return Err("its disk is full".into());
    }
    let refusal = volumes.iter().find_map(|volume| rejection_of(state, &VolumeRequirements::of(volume, None), node));
    refusal.map_or(Ok(()), Err)?;
    let mut copy = state.clone();
    relocate(&mut copy, volumes, node, &mut seed)?;
    let jobs: BTreeSet<_> = users.iter().map(|user| (Reverse(user.job.priority), user.job_key())).collect();
    let mut memo = Memo::new();
    for (_, key) in &jobs {
        let Some(decision) = evaluate(&copy, key, Seed::new(seed.next_u64()), &mut memo) else { continue };
        let is_placed = |user: &Allocation| {
            decision.plan.placements.iter().any(|placement| {
                placement.node_id == node.id && (placement.previous == Some(user.id) || placement.index == user.index)
            })
        };
        let has_failed = |user: &Allocation| {
            decision.eval.outcome.iter().any(|outcome| outcome.failed.contains_key(user.group_name()))
        };
        let mut own = users.iter().filter(|user| user.job_key() == *key && !user.job.runs_on_every_node());
        if own.any(|user| has_failed(user) && !is_placed(user)) {
            return Err(format!("job {:?} has no room there, or its constraints exclude it", key.job_id.as_str()));
        }
        commit(&mut copy, Command::ApplyPlans(ApplyPlans { plans: vec![decision.plan] }));
    }
    for idle in idle_users(state, volumes) {
        if idle.prospect(&copy) < idle.prospect(state) {
            let job = idle.job.id.as_str();
            return Err(format!(
                "job {job:?} would have no room there at its next start, or its constraints exclude it"
            ));
        }
    }
    Ok(copy)
}

/// Does at once what the leader and both nodes do in a move.
fn relocate(state: &mut State, volumes: &[Arc<HostVolume>], node: &Node, seed: &mut Seed) -> Result<(), String> {
    let ids = volumes.iter().map(|volume| volume.id);
    let begin = MoveVolumes::Begin { volumes: ids.clone().collect(), target: node.id, is_of_drain: false };
    if let Reply::Rejected(rejection) = commit(state, Command::MoveVolumes(begin)) {
        return Err(rejection.message);
    }
    let id = state.last_index();
    let users = state.users_of_volumes(volumes);
    // The move waits for these.
    let awaited = users.iter().filter(|user| must_finish(user)).map(|user| completion(user)).collect();
    let updates = users.iter().map(|user| completion(user)).collect();
    let mut description = NodeDescription::clone(&node.described);
    let listed = |volume: &Arc<HostVolume>| {
        (volume.name.clone(), NodeVolume { path: String::new(), read_only: false, id: Some(volume.id) })
    };
    description.host_volumes.extend(volumes.iter().map(listed));
    let advance = |step| Command::MoveVolumes(MoveVolumes::Advance { id, step });
    for command in [
        Command::UpdateAllocs(UpdateAllocs { updates: awaited, seed: seed.next_u64() }),
        advance(MoveStep::Stop { seed: seed.next_u64() }),
        Command::UpdateAllocs(UpdateAllocs { updates, seed: seed.next_u64() }),
        Command::DescribeNode(DescribeNode {
            node_id: node.id,
            epoch: node.session.epoch,
            description: description.into(),
        }),
        advance(MoveStep::Switch { paths: ids.map(|id| (id, String::new())).collect() }),
    ] {
        commit(state, command);
    }
    Ok(())
}
