//! What keeps the allocations of a group on a draining node.

use std::collections::BTreeMap;

use orch_api::why::{ExcludedNodes, Reason, ReasonCode};
use orch_model::job::JobType;
use orch_model::node::Drain;
use orch_model::{Allocation, NodeId, Timestamp};
use orch_scheduler::drain::{AwaitedAlloc, awaited_by_drain, follows_volume};
use orch_state::State;

use super::group::Group;
use crate::alloc_why::cause::problem_of;
use crate::command::short_id;
use crate::excluded_nodes::DRAINING;
use crate::reasons::Weight;
use crate::volumes::moves::move_of;
use crate::wording::{count, verb};

/// The drains in progress. Few nodes have one, so a lookup here is cheaper than one among all nodes.
pub(crate) type Drains = BTreeMap<NodeId, Drain>;

pub(crate) fn drains(state: &State) -> Drains {
    state.nodes().filter_map(|node| Some((node.id, node.drain?))).collect()
}

/// The state of a group's allocations on draining nodes.
pub(super) struct Draining {
    pub(super) weight: Weight,
    pub(super) reason: Reason,
    /// Whether the drain waits for something other than the end of tasks that are stopping.
    pub(super) is_held: bool,
}

impl Group<'_> {
    pub(super) fn draining(&self) -> Option<Draining> {
        let drain_of = |alloc: &Allocation| {
            let drain = self.drains.get(&alloc.node_id).filter(|_| !alloc.is_client_terminal());
            drain.filter(|drain| !(drain.ignore_system_jobs && self.runs_on_every_node()))
        };
        let leaving: Vec<&Allocation> =
            self.allocs.iter().map(|alloc| &***alloc).filter(|alloc| drain_of(alloc).is_some()).collect();
        let until = leaving.iter().filter_map(|alloc| drain_of(alloc)?.force_at).max().unwrap_or(Timestamp::NONE);
        let reason = |text: String| Reason {
            code: ReasonCode::Draining,
            text,
            until: until.into(),
            command: String::new(),
            remedy: None,
        };
        let number = std::num::NonZero::new(leaving.len())?.get();
        let allocations = count(number, "allocation");
        let staying: Vec<_> = leaving.into_iter().filter(|alloc| !alloc.desired.is_stop()).collect();
        if let Some(stuck) = staying.iter().find(|alloc| alloc.transition.migrate && self.unplaced.is_some()) {
            let then = if until.is_none() { "the drain has no deadline" } else { "it runs to the drain's deadline" };
            let cause = obstacle(self.state, stuck, &self.excluded);
            let text = format!("Allocation {} cannot move: {cause}; {then}", short_id(&stuck.id));
            let command = cancel_command(stuck);
            return Some(Draining { weight: Weight::Stuck, reason: Reason { command, ..reason(text) }, is_held: true });
        }
        let of_volumes = |alloc: &Allocation| {
            let mut volumes = self.state.volumes_of_alloc(alloc).filter(|_| follows_volume(self.state, alloc));
            Some((short_id(&alloc.id), volumes.find_map(|volume| move_of(self.state, volume))?))
        };
        if let Some((alloc, (weight, cause))) = staying.iter().find_map(|alloc| of_volumes(alloc)) {
            let text = format!("Allocation {alloc} leaves a node that is drained with its data: {}", cause.text);
            return Some(Draining { weight, reason: Reason { command: cause.command, ..reason(text) }, is_held: true });
        }
        let is_moving = staying.is_empty() || staying.iter().any(|alloc| alloc.transition.migrate);
        let leave = format!("{allocations} {} a node that is drained", verb(number, "leaves", "leave"));
        let overlaps = staying.iter().any(|alloc| self.state.moves_with_overlap(alloc));
        let held = match (self.job.kind(), staying.first().filter(|_| !is_moving)) {
            _ if overlaps => Some(reason(format!("{leave} when a replacement is ready, because the pool shrinks"))),
            (_, None) | (Some(JobType::System), _) => None,
            (Some(JobType::Batch | JobType::Sysbatch), _) => Some(reason(format!("{leave} when the work is done"))),
            (Some(JobType::Service) | None, Some(first)) => Some(self.wait_for_health(&leave, first, until)),
        };
        Some(Draining {
            weight: Weight::Waiting,
            is_held: held.is_some(),
            reason: held.unwrap_or_else(|| reason(leave)),
        })
    }

    /// Completes `leave` with the health that `staying` waits for. `deadline` is the drain's.
    fn wait_for_health(&self, leave: &str, staying: &Allocation, deadline: Timestamp) -> Reason {
        let awaited = awaited_by_drain(self.state, self.spec, &self.allocs, self.now);
        let ends = awaited.map(|awaited| awaited.until).into_iter().chain((!deadline.is_none()).then_some(deadline));
        let (wait, cause) = match awaited.filter(|awaited| !awaited.is_healthy) {
            Some(AwaitedAlloc { alloc, .. }) => (
                format!("when allocation {} is healthy, or else after migrate.healthy_deadline", short_id(&alloc.id)),
                problem_of(alloc, self.audience, self.now).map(|problem| problem.cause.text),
            ),
            // A replacement that has failed is not awaited, but its successor will be.
            None => (
                "when the other allocations have been healthy for long enough".to_owned(),
                self.failures().into_iter().find_map(|failure| failure.problem).map(|problem| problem.cause.text),
            ),
        };
        Reason {
            code: ReasonCode::Draining,
            command: cause.as_ref().map(|_| cancel_command(staying)).unwrap_or_default(),
            text: format!("{leave} {wait}{}", cause.map(|cause| format!(". {cause}")).unwrap_or_default()),
            until: ends.min().unwrap_or(Timestamp::NONE).into(),
            remedy: None,
        }
    }
}

/// Why no other node takes an allocation of a draining node.
pub(crate) fn obstacle(state: &State, alloc: &Allocation, excluded: &[ExcludedNodes]) -> String {
    let others = || state.nodes().filter(|node| node.id != alloc.node_id);
    let is_elsewhere = |name: &str| others().any(|node| node.described.host_volumes.contains_key(name));
    if let Some(volume) = alloc.host_volumes().find(|volume| !is_elsewhere(&volume.source)) {
        return format!("volume {} is only on this node", volume.source);
    }
    let is_own = |reason: &str, nodes: u64| reason == DRAINING && nodes == 1;
    match excluded.iter().find(|excluded| !is_own(&excluded.reason, excluded.nodes)) {
        Some(most) => format!("{} on {}", most.reason, count(usize::try_from(most.nodes).unwrap_or(0), "node")),
        None => "there is no other node".to_owned(),
    }
}

fn cancel_command(alloc: &Allocation) -> String {
    format!("orch node drain -disable {}", short_id(&alloc.node_id))
}
