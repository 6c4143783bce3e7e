//! Decides the size of one node pool. A state machine without I/O.
//!
//! Drains carry a mark in the replicated state, so a new leader finishes what an earlier one began.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use orch_api::scaling::{PoolScaling, PoolSizeRequest, PoolSizeRequestNode};
use orch_model::node::{DrainDeadline, DrainRecord, Eligibility, NodeDescription, NodeStatus};
use orch_model::seed::Seed;
use orch_model::{JobVersionKey, Nanos, Node, NodeId, Timestamp};
use orch_scheduler::pool_size::{SpareNodes, StayReason, lacking_nodes, spare_nodes};
use orch_scheduler::simulation::{typical, waiting_jobs};
use orch_state::commands::{DrainRequest, PurgeNode, SetDrain};
use orch_state::{Command, State};

use crate::config::PoolLimits;

/// Pause after a request that has failed.
const RETRY_DELAY: Nanos = Nanos::from_secs(10);

/// A node whose drain has timed out stays for so many times `drain_timeout`: each attempt moves work in vain.
const SLOW_DRAIN_PAUSE: i64 = 8;

/// The most nodes that one request adds.
const MAX_STEP: u32 = 100;

#[derive(Debug, Clone, PartialEq)]
pub enum PoolAction {
    /// Send this to the target, and pass its answer to [`PoolController::answered`].
    Request(PoolSizeRequest),
    Drain(Vec<NodeId>),
    /// Cancel the drains of these nodes, and make them eligible.
    Keep(Vec<NodeId>),
    Purge(Vec<NodeId>),
}

impl PoolAction {
    /// The commands that carry it out; none for a request.
    pub fn commands(&self, mut seed: Seed) -> Vec<Command> {
        let set = |node_id: NodeId, drain: Option<DrainRequest>| {
            let meta = DrainRecord::autoscaler_meta();
            Command::SetDrain(SetDrain { node_id, drain, mark_eligible: drain.is_none(), meta })
        };
        // Without a deadline: saving a node is no reason to stop work that cannot move.
        let drain = DrainRequest { deadline: DrainDeadline::Never, ignore_system_jobs: false };
        match self {
            Self::Request(_) => Vec::new(),
            Self::Drain(nodes) => nodes.iter().map(|node| set(*node, Some(drain))).collect(),
            // Only a running drain can be cancelled, and only that removes our mark from the node.
            Self::Keep(nodes) => nodes.iter().flat_map(|node| [set(*node, Some(drain)), set(*node, None)]).collect(),
            Self::Purge(nodes) => {
                nodes.iter().map(|&node_id| Command::PurgeNode(PurgeNode { node_id, seed: seed.next_u64() })).collect()
            }
        }
    }
}

#[derive(Debug)]
pub struct PoolController {
    pool: String,
    limits: PoolLimits,
    /// What a new node is like. It is remembered while the pool is empty.
    model: Option<Arc<NodeDescription>>,
    /// The jobs that waited when the pool last had a node. For others, `model` may be outdated.
    tried: BTreeSet<JobVersionKey>,
    /// The size that the pool has yet to reach, and when it was requested.
    growing_to: Option<(u32, Timestamp)>,
    /// Since when each node could be spared without a break.
    spare_since: BTreeMap<NodeId, Timestamp>,
    /// Until when each node stays because its drain has timed out.
    slow_until: BTreeMap<NodeId, Timestamp>,
    /// Names of the servers. The node of an agent with both roles has the same name.
    pub(super) servers: BTreeSet<String>,
    /// When the target has agreed to remove each node.
    released: BTreeMap<NodeId, Timestamp>,
    /// Whether the target has answered since the last step.
    has_answered: bool,
    /// When and why the last request has failed, if it has.
    failure: Option<(Timestamp, String)>,
    /// Why nodes that were asked for are missing.
    shortfall: String,
    size: u32,
    activity: String,
}

/// The nodes of a pool that are not down.
struct Members<'s> {
    /// Nodes that count towards the pool's size.
    staying: Vec<&'s Arc<Node>>,
    /// Nodes that the autoscaler drains, or has drained.
    leaving: Vec<&'s Arc<Node>>,
}

impl PoolController {
    pub fn new(pool: String, limits: PoolLimits) -> Self {
        Self {
            pool,
            limits,
            model: None,
            tried: BTreeSet::new(),
            growing_to: None,
            spare_since: BTreeMap::new(),
            slow_until: BTreeMap::new(),
            servers: BTreeSet::new(),
            released: BTreeMap::new(),
            has_answered: false,
            failure: None,
            shortfall: String::new(),
            size: 0,
            activity: String::new(),
        }
    }

    pub fn status(&self) -> PoolScaling {
        PoolScaling {
            min: self.limits.min.into(),
            max: self.limits.max.into(),
            size: self.size.into(),
            activity: self.activity.clone(),
            problem: self.failure.as_ref().map_or(&self.shortfall, |(_, problem)| problem).clone(),
        }
    }

    /// The next action, if one is due.
    pub fn step(&mut self, state: &State, now: Timestamp, seed: Seed) -> Option<PoolAction> {
        let has_answered = std::mem::take(&mut self.has_answered);
        let nodes: Vec<_> = state.nodes().filter(|node| node.described.node_pool == self.pool).collect();
        self.model = typical(nodes.iter().copied()).or_else(|| self.model.take());
        self.released.retain(|id, _| state.node(id).is_some_and(|node| is_leaving(state, node)));
        let (down, up): (Vec<_>, Vec<_>) = nodes.into_iter().partition(|node| node.status == NodeStatus::Down);
        let gone = ids(down.into_iter().filter(|node| is_leaving(state, node) && node.drain.is_none()));
        if !gone.is_empty() {
            return Some(PoolAction::Purge(gone));
        }
        let (leaving, staying) = up.into_iter().partition(|node| is_leaving(state, node));
        let members = Members { staying, leaving };
        self.size = u32::try_from(members.staying.len()).unwrap_or(u32::MAX);
        self.follow_growth(now);
        let wanted = self.wanted_size(state, seed);
        if let Some(kept) = self.nodes_to_keep(&members, wanted, now) {
            self.spare_since.clear();
            return Some(PoolAction::Keep(kept));
        }
        if self.failure.as_ref().is_some_and(|(at, _)| now.since(*at) < RETRY_DELAY) {
            self.activity = "The last request has failed, and is repeated".to_owned();
            return None;
        }
        if wanted > self.size || self.growing_to.is_some() {
            self.spare_since.clear();
            return self.grow(&members, wanted);
        }
        self.shortfall.clear();
        self.release(&members, now).or_else(|| self.shrink(state, &members, (now, seed), has_answered))
    }

    /// Takes the target's answer to `request`.
    pub fn answered(&mut self, request: &PoolSizeRequest, answer: Result<(), String>, now: Timestamp) {
        self.has_answered = answer.is_ok();
        self.failure = answer.err().map(|problem| (now, problem));
        if self.has_answered {
            let size = u32::try_from(request.size).unwrap_or(u32::MAX);
            self.growing_to = (size > self.size).then_some((size, now));
            self.released.extend(request.remove.iter().filter_map(|node| Some((node.id.parse().ok()?, now))));
        }
    }

    fn follow_growth(&mut self, now: Timestamp) {
        match self.growing_to {
            Some((size, _)) if self.size >= size => (self.growing_to, self.shortfall) = (None, String::new()),
            Some((size, since)) if now.since(since) >= self.limits.join_timeout => {
                let has = self.size;
                let timeout = self.limits.join_timeout;
                self.shortfall = format!("{size} nodes were asked for, but the pool has {has} after {timeout}");
                self.growing_to = None;
            }
            Some(_) | None => {}
        }
    }

    /// The size with which the waiting allocations have room, within the limits; never less than the present one.
    fn wanted_size(&mut self, state: &State, seed: Seed) -> u32 {
        let pools: Vec<_> = waiting_jobs(state).map(|job| job.node_pool.as_str()).collect();
        let is_named = pools.contains(&self.pool.as_str());
        let room = self.limits.max.saturating_sub(self.size);
        let mut waiting = waiting_jobs(state).filter(|job| job.node_pool == self.pool).map(|job| job.version_key());
        let has_untried =
            if state.nodes().any(|node| node.described.node_pool == self.pool && node.status != NodeStatus::Down) {
                self.tried = waiting.collect();
                false
            } else {
                waiting.any(|job| !self.tried.contains(&job))
            };
        let lacking = match &self.model {
            _ if !is_named && !pools.contains(&"all") => 0,
            Some(model) => lacking_nodes(state, model, room.clamp(1, MAX_STEP), seed).max(has_untried.into()),
            // The first node shows what the others are like.
            None => u32::from(is_named),
        };
        self.activity = match lacking {
            0 if is_named => "Allocations wait for room, but another node like the others would not give them any",
            0 => "No allocation waits for room",
            _ if room == 0 => "Allocations wait for room, but the pool is at its maximum",
            _ => "Allocations wait for room",
        }
        .to_owned();
        self.size.saturating_add(lacking.min(room)).max(self.limits.min)
    }

    /// The nodes that were about to leave, and are needed again or cannot be given up.
    fn nodes_to_keep(&mut self, members: &Members<'_>, wanted: u32, now: Timestamp) -> Option<Vec<NodeId>> {
        let is_stuck =
            |node: &Node| node.drain.is_some_and(|drain| now.since(drain.started_at) >= self.limits.drain_timeout);
        let until = now.plus(Nanos(self.limits.drain_timeout.0.saturating_mul(SLOW_DRAIN_PAUSE)));
        self.slow_until.retain(|_, until| *until > now);
        self.slow_until.extend(members.leaving.iter().filter(|node| is_stuck(node)).map(|node| (node.id, until)));
        let unreleased = members.leaving.iter().copied().filter(|node| !self.released.contains_key(&node.id));
        let kept = unreleased.filter(|node| wanted > self.size || self.failure.is_some() || is_stuck(node));
        // A node that the target has shut down for an earlier leader is of no use.
        Some(ids(kept.filter(|node| node.status == NodeStatus::Ready))).filter(|kept| !kept.is_empty())
    }

    fn grow(&mut self, members: &Members<'_>, wanted: u32) -> Option<PoolAction> {
        if let Some((size, _)) = self.growing_to.filter(|(size, _)| *size >= wanted) {
            self.activity = format!("Waiting for nodes to join: {} of {size} are there", self.size);
            return None;
        }
        // A silent node that is being drained cannot be kept, but is still a machine of the pool.
        let draining = members.leaving.iter().filter(|node| node.drain.is_some()).count();
        if wanted as usize + draining > self.limits.max as usize {
            self.activity = "The pool grows once its drained nodes are gone".to_owned();
            return None;
        }
        let reason =
            if wanted == self.limits.min { "the pool is below its minimum" } else { "allocations wait for room" };
        Some(self.request(wanted, members, reason))
    }

    /// Gives up the drained nodes, once no other is being drained.
    fn release(&mut self, members: &Members<'_>, now: Timestamp) -> Option<PoolAction> {
        let is_due = |node: &&Arc<Node>| {
            self.released.get(&node.id).is_none_or(|since| now.since(*since) >= self.limits.join_timeout)
        };
        let is_drained = members.leaving.iter().all(|node| node.drain.is_none());
        (is_drained && members.leaving.iter().any(is_due))
            .then(|| self.request(self.size, members, "nodes were drained"))
    }

    fn shrink(
        &mut self,
        state: &State,
        members: &Members<'_>,
        (now, seed): (Timestamp, Seed),
        has_answered: bool,
    ) -> Option<PoolAction> {
        if let Some(obstacle) = self.obstacle(members) {
            self.activity = obstacle;
            self.spare_since.clear();
            return None;
        }
        let limit = self.size.saturating_sub(self.limits.min) as usize;
        let protects = |node: &Node| {
            let server = self.servers.contains(&node.described.name).then_some(StayReason::Server);
            server.or_else(|| self.slow_until.get(&node.id).map(|_| StayReason::SlowDrain))
        };
        let SpareNodes { spare, staying } = spare_nodes(state, &members.staying, &protects, limit, seed);
        self.spare_since =
            spare.into_iter().map(|id| (id, self.spare_since.get(&id).copied().unwrap_or(now))).collect();
        let Some(first) = self.spare_since.values().min() else {
            self.activity.extend(staying.iter().map(|(reason, nodes)| match nodes.len() - 1 {
                0 => format!("; node {:?} {reason}", nodes[0].described.name),
                others => format!("; node {:?} {reason}, like {others} more", nodes[0].described.name),
            }));
            return self.failure.is_some().then(|| self.request(self.size, members, "the last request has failed"));
        };
        let due = self.spare_since.iter().filter(|(_, since)| now.since(**since) >= self.limits.idle_after);
        let due: Vec<_> = due.map(|(id, _)| *id).collect();
        if due.is_empty() {
            let left = Nanos::from_secs(first.plus(self.limits.idle_after).since(now).0 / 1_000_000_000 + 1);
            self.activity =
                format!("{} of the nodes can be spared; the first is drained in {left}", self.spare_since.len());
            None
        } else if has_answered {
            Some(PoolAction::Drain(due))
        } else {
            // Work is not moved for a target that could not remove the nodes afterwards.
            Some(self.request(self.size, members, "nodes are about to be drained"))
        }
    }

    /// Why no further node is drained now.
    fn obstacle(&self, members: &Members<'_>) -> Option<String> {
        if let Some(node) = members.leaving.iter().find(|node| node.drain.is_some()) {
            return Some(format!("Draining node {:?}", node.described.name));
        }
        let unsettled = members.staying.iter().find(|node| node.status != NodeStatus::Ready || node.drain.is_some())?;
        Some(format!("No node is given up while node {:?} is away or being drained", unsettled.described.name))
    }

    /// Nodes that are still being drained count towards the size, so that the target has no reason to stop them.
    fn request(&self, size: u32, members: &Members<'_>, reason: &str) -> PoolAction {
        let named = |node: &&Arc<Node>| PoolSizeRequestNode {
            id: node.id.to_string(),
            name: node.described.name.clone(),
            address: node.described.attributes.get("unique.network.ip-address").cloned().unwrap_or_default(),
        };
        let (drained, draining): (Vec<_>, Vec<_>) =
            members.leaving.iter().copied().partition(|node| node.drain.is_none());
        PoolAction::Request(PoolSizeRequest {
            pool: self.pool.clone(),
            size: u64::from(size) + draining.len() as u64,
            keep: members.staying.iter().chain(&draining).map(named).collect(),
            remove: drained.iter().map(named).collect(),
            reason: reason.to_owned(),
        })
    }
}

/// Whether we drain a node or have drained it, and no user has taken it back since.
fn is_leaving(state: &State, node: &Node) -> bool {
    node.eligibility == Eligibility::Ineligible
        && node.last_drain.as_ref().is_some_and(DrainRecord::shrinks_pool)
        && (node.drain.is_some() || state.allocs_of_node(&node.id).all(|alloc| alloc.is_terminal()))
}

fn ids<'n>(nodes: impl Iterator<Item = &'n Arc<Node>>) -> Vec<NodeId> {
    nodes.map(|node| node.id).collect()
}
