//! Nodes on which batch work fails while it works on others.
//!
//! A node that fails each task at once always has room, and would get the whole queue.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::ids::NodeId;
use crate::time::{Nanos, Timestamp};

/// Failures in a row after which a node is avoided.
const FAILURES_TO_AVOID: u32 = 3;

/// The first period of avoidance. Each further one is twice as long.
const FIRST_PERIOD: Nanos = Nanos::from_secs(60);
const MAX_PERIOD: Nanos = Nanos::from_secs(3600);

/// Work that fails on more nodes than this has a fault of its own.
const MAX_FAILING_NODES: usize = 256;

const MAX_WORKING_NODES: usize = 3;

/// How the allocations of a batch job, or of all children of a job, have fared on nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeFailures {
    failing: BTreeMap<NodeId, FailureStreak>,
    /// Some nodes that are not suspect, on which the work has started, with whether it has succeeded there.
    working: BTreeMap<NodeId, bool>,
}

/// The failures on a node since the last success there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
struct FailureStreak {
    failures: u32,
    /// The start and the length of the latest period of avoidance.
    since: Timestamp,
    period: Nanos,
}

/// A node that gets no more of the work for a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Avoidance {
    pub node: NodeId,
    /// Failures in a row.
    pub failures: u32,
    /// From then on, new work tries the node again.
    pub until: Timestamp,
    /// Work that has failed before may be at its last attempt, so new work tries the node first.
    pub retries_until: Timestamp,
}

impl NodeFailures {
    pub fn record_start(&mut self, node: NodeId) {
        if self.suspects().all(|suspect| suspect != node) && self.working.len() < MAX_WORKING_NODES {
            self.working.entry(node).or_insert(false);
        }
    }

    pub fn record_success(&mut self, node: NodeId) {
        self.failing.remove(&node);
        self.working.insert(node, true);
        if self.working.len() <= MAX_WORKING_NODES {
            return;
        }
        // The newest success is the best evidence, because other nodes may have left the cluster.
        let others = self.working.iter().filter(|(other, _)| **other != node);
        if let Some((weakest, _)) = others.min_by_key(|(_, has_succeeded)| **has_succeeded) {
            self.working.remove(&weakest.clone());
        }
    }

    pub fn record_failure(&mut self, node: NodeId, now: Timestamp) {
        if self.failing.len() >= MAX_FAILING_NODES && !self.failing.contains_key(&node) {
            self.working.remove(&node);
            return;
        }
        let streak = self.failing.entry(node).or_default();
        streak.failures = streak.failures.saturating_add(1);
        // Single failures are the work's own, on any node.
        if streak.failures >= FAILURES_TO_AVOID {
            self.working.remove(&node);
        }
        // Allocations that were placed before the period began do not lengthen it.
        if streak.failures >= FAILURES_TO_AVOID && now >= streak.since.plus(streak.period) {
            streak.since = now;
            streak.period = Nanos(streak.period.0.saturating_mul(2)).clamp(FIRST_PERIOD, MAX_PERIOD);
        }
    }

    /// The nodes on which the work has failed several times in a row, whether or not it runs on others.
    pub fn suspects(&self) -> impl Iterator<Item = NodeId> {
        self.failing.iter().filter(|(_, streak)| streak.failures >= FAILURES_TO_AVOID).map(|(node, _)| *node)
    }

    /// The nodes that are avoided, or have been. None are, unless the work runs on a node for which `is_ready` holds.
    pub fn avoidances(&self, is_ready: &dyn Fn(&NodeId) -> bool) -> Vec<Avoidance> {
        if !self.working.keys().any(is_ready) {
            return Vec::new();
        }
        let mut avoidances = Vec::new();
        for (node, streak) in self.failing.iter().filter(|(_, streak)| streak.failures >= FAILURES_TO_AVOID) {
            let until = streak.since.plus(streak.period);
            let retries_until = until.plus(streak.period);
            avoidances.push(Avoidance { node: *node, failures: streak.failures, until, retries_until });
        }
        avoidances
    }

    /// Whether the work has succeeded on a node, and not failed there since.
    pub fn has_succeeded_elsewhere(&self) -> bool {
        self.working.iter().any(|(node, has_succeeded)| *has_succeeded && !self.failing.contains_key(node))
    }

    /// The starts of the periods, for a step of the clock.
    pub fn timers(&mut self) -> impl Iterator<Item = &mut Timestamp> {
        self.failing.values_mut().map(|streak| &mut streak.since)
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    const BROKEN: NodeId = NodeId::from_uuid(Uuid::from_u128(1));
    const SOUND: NodeId = NodeId::from_uuid(Uuid::from_u128(2));

    fn at(secs: i64) -> Timestamp {
        Timestamp::NONE.plus(Nanos::from_secs(secs))
    }

    fn avoided(record: &NodeFailures) -> Vec<(NodeId, Timestamp)> {
        record.avoidances(&|_| true).iter().map(|avoidance| (avoidance.node, avoidance.until)).collect()
    }

    fn fail(record: &mut NodeFailures, node: NodeId, times: usize, secs: i64) {
        for _ in 0..times {
            record.record_start(node);
            record.record_failure(node, at(secs));
        }
    }

    #[test]
    fn a_node_is_avoided_for_a_growing_time_until_work_succeeds_there() {
        let mut record = NodeFailures::default();
        record.record_start(SOUND);
        fail(&mut record, BROKEN, 2, 1000);
        assert_eq!(avoided(&record), []);
        fail(&mut record, BROKEN, 20, 1000);
        assert_eq!(avoided(&record), [(BROKEN, at(1060))]);
        fail(&mut record, BROKEN, 1, 1070);
        assert_eq!(avoided(&record), [(BROKEN, at(1190))]);
        record.record_success(BROKEN);
        assert_eq!(avoided(&record), []);
    }

    #[test]
    fn work_that_fails_everywhere_avoids_no_node() {
        let mut record = NodeFailures::default();
        record.record_success(SOUND);
        fail(&mut record, BROKEN, 5, 1000);
        fail(&mut record, SOUND, 2, 1000);
        assert_eq!(avoided(&record), [(BROKEN, at(1060))], "a single failure is no evidence against a node");
        assert!(!record.has_succeeded_elsewhere());
        fail(&mut record, SOUND, 1, 1000);
        record.record_start(SOUND);
        assert_eq!(avoided(&record), []);
    }

    #[test]
    fn a_node_that_has_left_is_no_evidence() {
        let mut record = NodeFailures::default();
        record.record_success(SOUND);
        fail(&mut record, BROKEN, 5, 1000);
        assert_eq!(record.avoidances(&|node| *node != SOUND), []);
    }
}
