//! The effect that a drain would have on each group, in sentences.

use std::collections::{BTreeMap, BTreeSet};

use orch_api::drain_preview::{DrainMove, DrainOutcome, DrainPreview};
use orch_model::job::JobType;
use orch_model::node::DrainDeadline;
use orch_model::{Allocation, JobKey, Namespace};
use orch_scheduler::{DrainEffect, MovedVolume, SimulatedDrain};
use orch_state::State;

use crate::excluded_nodes::excluded_nodes;
use crate::job_why::drain::obstacle;
use crate::wording::{count, verb};

/// Allocations of a group with the same kind of effect.
struct SameEffect<'d> {
    first: &'d Allocation,
    effects: Vec<&'d DrainEffect>,
}

/// The allocations and volumes in the namespaces that `is_visible` accepts, by job, group and effect.
pub fn explain_drain(
    drain: &SimulatedDrain,
    deadline: DrainDeadline,
    is_visible: &dyn Fn(&Namespace) -> bool,
) -> DrainPreview {
    let mut groups: BTreeMap<(JobKey, &str, u8), SameEffect<'_>> = BTreeMap::new();
    for (alloc, effect) in drain.allocs.iter().filter(|(alloc, _)| is_visible(&alloc.job.namespace)) {
        let key = (alloc.job_key(), alloc.group_name(), position(effect));
        groups.entry(key).or_insert_with(|| SameEffect { first: alloc, effects: Vec::new() }).effects.push(effect);
    }
    let volumes = drain.volumes.iter().filter(|moved| is_visible(&moved.volume.namespace));
    DrainPreview {
        moves: groups.values().filter_map(|alike| alike.explain(drain, deadline)).collect(),
        volumes: volumes.map(|moved| explain_volume(&drain.state, moved)).collect(),
        left_behind: Vec::new(),
    }
}

fn explain_volume(state: &State, MovedVolume { volume, target, users }: &MovedVolume) -> String {
    let node = state.node(target).map_or("", |node| &node.described.name);
    let unused = if users.is_empty() { ", which nothing uses now," } else { "" };
    format!("Volume {:?}{unused} is copied to node {node:?}", volume.name)
}

/// The order of the effects within a group.
const fn position(effect: &DrainEffect) -> u8 {
    match effect {
        DrainEffect::Moves { .. } => 0,
        DrainEffect::NoRoom(_) => 1,
        DrainEffect::Held => 2,
        DrainEffect::Finishes => 3,
        DrainEffect::Stops => 4,
        DrainEffect::Stays => 5,
    }
}

impl SameEffect<'_> {
    fn explain(&self, drain: &SimulatedDrain, deadline: DrainDeadline) -> Option<DrainMove> {
        let state = &drain.state;
        let job = &self.first.job;
        let number = self.effects.len();
        let (nodes, preempts) = self.destinations(state);
        let word = |one, several| verb(number, one, several);
        let meanwhile = match deadline {
            DrainDeadline::Immediate => format!("{} at once", word("it stops", "they stop")),
            DrainDeadline::After(time) => format!("{} at the deadline, after {time}", word("it stops", "they stop")),
            DrainDeadline::Never => "the drain waits without a deadline".to_owned(),
        };
        let left_volume = self.left_volume(drain);
        let (outcome, text) = match self.effects.first()? {
            DrainEffect::Moves { .. } => {
                let evictions = if preempts { ", where less important allocations are evicted" } else { "" };
                let to = match &nodes[..] {
                    [node] => format!("node {node:?}"),
                    several => count(several.len(), "node"),
                };
                let has_volume = drain.volumes.iter().any(|moved| moved.users.contains(&self.first.id));
                let pause =
                    word(", and is down while its volume is copied", ", and are down while their volumes are copied");
                let pause = if has_volume { pause } else { "" };
                let other_data = left_volume.map_or_else(String::new, |name| {
                    format!(", onto another volume {name:?} that does not have the data of this one")
                });
                (DrainOutcome::Moves, format!("{} to {to}{evictions}{pause}{other_data}", word("moves", "move")))
            }
            DrainEffect::NoRoom(explanation) => {
                let cause = obstacle(state, self.first, &excluded_nodes(state, job, explanation));
                (DrainOutcome::NoRoom, format!("cannot move: {cause}; {meanwhile}"))
            }
            DrainEffect::Held if deadline == DrainDeadline::Immediate => {
                (DrainOutcome::Stops, format!("cannot move now; {meanwhile}"))
            }
            DrainEffect::Held => (DrainOutcome::RunsUntilDeadline, format!("cannot move now; {meanwhile}")),
            DrainEffect::Finishes => {
                let limit = if deadline == DrainDeadline::Never { meanwhile } else { format!("or else {meanwhile}") };
                (DrainOutcome::RunsUntilDeadline, format!("{} until the work is done; {limit}", word("runs", "run")))
            }
            DrainEffect::Stops => {
                let is_last = job.kind() == Some(JobType::System) && deadline != DrainDeadline::Immediate;
                let when = if is_last { "when all others have left" } else { "without a replacement" };
                (DrainOutcome::Stops, format!("{} {when}", word("stops", "stop")))
            }
            DrainEffect::Stays => {
                (DrainOutcome::Stays, format!("{}, because the drain ignores system jobs", word("stays", "stay")))
            }
        };
        Some(DrainMove {
            namespace: job.namespace.to_string(),
            job_id: job.id.to_string(),
            group: self.first.group_name().to_owned(),
            count: number as u64,
            outcome,
            nodes: Some(nodes),
            leaves_data: outcome == DrainOutcome::Moves && left_volume.is_some(),
            text: format!("{} {text}", count(number, "allocation")),
        })
    }

    /// The name of a volume of the allocations that stays on the node.
    fn left_volume<'a>(&'a self, drain: &'a SimulatedDrain) -> Option<&'a str> {
        // The volumes that move are on their new node in this state.
        drain.state.volumes_of_alloc(self.first).next().map(|volume| volume.name.as_str())
    }

    /// The sorted names of the nodes that take the allocations, and whether others are evicted there.
    fn destinations(&self, state: &State) -> (Vec<String>, bool) {
        let mut ids = BTreeSet::new();
        let mut any_preempts = false;
        for effect in &self.effects {
            if let DrainEffect::Moves { node, preempts } = effect {
                ids.insert(node);
                any_preempts |= *preempts;
            }
        }
        let nodes = ids.into_iter().filter_map(|id| state.node(id));
        let mut names: Vec<_> = nodes.map(|node| node.described.name.clone()).collect();
        names.sort();
        (names, any_preempts)
    }
}
