//! The order in which lines get their turn.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use orch_model::queue::Level;
use orch_model::{Namespace, StateIndex};
use orch_state::State;
use orch_state::queue::LineKey;

/// A share of one is this many parts.
const WHOLE: u128 = 1_000_000_000_000;

/// The resources of all ready nodes.
#[derive(Debug, Clone, Copy, Default)]
struct ClusterSize {
    cpu: u64,
    memory: u64,
    devices: u64,
}

impl ClusterSize {
    fn of(state: &State) -> Self {
        let has_device_users = state.loads().any(|(_, load)| load.devices > 0);
        let mut size = Self::default();
        for (_, row) in state.usage().rows().filter(|(_, row)| row.ready) {
            size.cpu += u64::from(row.capacity.cpu.0);
            size.memory += row.capacity.memory.0;
            // Reading each node costs a cache miss.
            if has_device_users {
                size.devices += row.device_groups().iter().map(|group| group.instances.len() as u64).sum::<u64>();
            }
        }
        size
    }

    /// The largest part that a namespace holds of any resource: its dominant share.
    fn share_of(self, state: &State, namespace: &Namespace) -> u128 {
        let Some(load) = state.load_of(namespace) else { return 0 };
        let parts = [(load.cpu, self.cpu), (load.memory, self.memory), (load.devices, self.devices)];
        parts.into_iter().map(|(held, all)| u128::from(held) * WHOLE / u128::from(all.max(1))).max().unwrap_or(0)
    }
}

/// The dominant share of a namespace, in thousandths of the cluster.
pub fn share_permille(state: &State, namespace: &Namespace) -> u32 {
    let share = ClusterSize::of(state).share_of(state, namespace);
    u32::try_from((share * 1000 + WHOLE / 2) / WHOLE).unwrap_or(u32::MAX).min(1000)
}

/// A line's place in the order. The smallest goes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    level: Reverse<Level>,
    /// A holder goes first on its level. The room that it has waited for is of no use to others.
    lacks_reservation: bool,
    /// The share of its namespace, divided by its weight.
    share: u128,
    submitted: StateIndex,
    line: LineKey,
}

/// The lines that have yet to get their turn in a pass.
#[derive(Debug, Default)]
pub(super) struct Order {
    ranks: BTreeSet<Rank>,
    /// `None` if only one namespace waits, so that shares decide nothing.
    size: Option<ClusterSize>,
    shares: BTreeMap<Namespace, u128>,
}

impl Order {
    pub(super) fn of(state: &State) -> Self {
        let mut namespaces = state.lines().map(|(key, _)| &key.namespace);
        let first = namespaces.next();
        let has_rivals = namespaces.any(|other| Some(other) != first);
        let mut order = Self { size: has_rivals.then(|| ClusterSize::of(state)), ..Self::default() };
        for (key, _) in state.lines() {
            order.push(state, key);
        }
        order
    }

    /// Gives a line another turn, unless it is empty.
    pub(super) fn push(&mut self, state: &State, key: &LineKey) {
        let Some((submitted, first)) = state.line(key).and_then(|line| line.tickets.get_min()) else { return };
        let lacks_reservation = state.eval(first).is_none_or(|eval| eval.reservation().is_none());
        let share = self.share_of(state, &key.namespace);
        let level = Reverse(key.level);
        self.ranks.insert(Rank { level, lacks_reservation, share, submitted: *submitted, line: key.clone() });
    }

    /// Removes the line whose turn it is.
    pub(super) fn pop(&mut self, state: &State) -> Option<LineKey> {
        loop {
            let rank = self.ranks.pop_first()?;
            // Shares only grow during a pass, so an outdated rank is never too late.
            let share = self.share_of(state, &rank.line.namespace);
            if share <= rank.share {
                return Some(rank.line);
            }
            self.ranks.insert(Rank { share, ..rank });
        }
    }

    /// Follows a plan that has placed allocations of a namespace.
    pub(super) fn forget_share(&mut self, namespace: &Namespace) {
        self.shares.remove(namespace);
    }

    fn share_of(&mut self, state: &State, namespace: &Namespace) -> u128 {
        let Some(size) = self.size else { return 0 };
        let weighted = || size.share_of(state, namespace) / u128::from(state.namespace_queue(namespace).weight());
        *self.shares.entry(namespace.clone()).or_insert_with(weighted)
    }
}
