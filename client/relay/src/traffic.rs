//! Counts the calls between each caller and callee, for metrics and for the graph.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use orch_model::mesh::{MAX_EDGES, MeshEdge, MeshName, OTHER};
use orch_model::service::ServiceRegistration;
use orch_model::timeline::{GroupId, GroupRequests, Latencies};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

/// Caller and callee.
pub(crate) type EdgeKey = (MeshName, MeshName);

/// Stands for all pairs beyond [`MAX_EDGES`].
pub(crate) fn other_edge() -> EdgeKey {
    (MeshName::new("", OTHER), MeshName::new("", OTHER))
}

/// Beyond [`MAX_EDGES`], each namespace may still have this many pairs, so that one tenant cannot hide the calls of all.
const RESERVED_EDGES: usize = 100;

/// Whether `new` may be listed beside `listed`.
pub(crate) fn has_room<'a>(listed: impl ExactSizeIterator<Item = &'a EdgeKey>, new: &EdgeKey) -> bool {
    listed.len() < MAX_EDGES || listed.filter(|key| tenant_of(key) == tenant_of(new)).count() < RESERVED_EDGES
}

/// The caller's namespace. The ingress has none, and calls for the callee's.
fn tenant_of((source, destination): &EdgeKey) -> &str {
    if source.namespace.is_empty() { &destination.namespace } else { &source.namespace }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum CallResult {
    Connected,
    Failed,
    Denied,
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct EdgeCounts {
    pub(crate) connections: BTreeMap<CallResult, u64>,
    /// By status.
    pub(crate) requests: BTreeMap<u16, u64>,
    denied_requests: u64,
    /// Requests by the microseconds until the head of their response, rounded to three significant bits.
    pub(crate) durations: BTreeMap<u64, usize>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct EdgeReport {
    pub(crate) key: EdgeKey,
    pub(crate) counts: EdgeCounts,
    pub(crate) bytes: u64,
}

impl EdgeReport {
    /// Its requests, for the group that offers the callee among `instances`. If several do, the oldest job gets them all.
    pub(crate) fn group_requests(&self, instances: &[ServiceRegistration]) -> Option<GroupRequests> {
        let of_callee = instances.iter().filter(|instance| instance.namespace == self.key.1.namespace);
        let group = GroupId::of_instance(of_callee.min_by_key(|instance| instance.job_create_index)?);
        let mut latencies = Latencies::default();
        for (micros, count) in &self.counts.durations {
            latencies.record(Duration::from_micros(*micros).as_secs_f64(), *count as u64);
        }
        let errors: u64 = self.counts.requests.range(500..).map(|(_, count)| count).sum();
        Some(GroupRequests { group, version: None, errors: errors.try_into().unwrap_or(u32::MAX), latencies })
    }

    pub(crate) fn into_edge(self) -> MeshEdge {
        let Self { key: (source, destination), counts, bytes } = self;
        let connections = |result| counts.connections.get(&result).copied().unwrap_or(0);
        MeshEdge {
            source,
            destination,
            connections: counts.connections.values().sum(),
            requests: counts.requests.values().sum(),
            errors: connections(CallResult::Failed) + counts.requests.range(500..).map(|(_, count)| count).sum::<u64>(),
            denials: connections(CallResult::Denied) + counts.denied_requests,
            bytes,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct EdgeCounter {
    counts: Mutex<EdgeCounts>,
    pub(crate) bytes: AtomicU64,
    /// Each open connection has a clone, so that an idle pool stays in the graph.
    pub(crate) open: Arc<()>,
}

impl EdgeCounter {
    pub(crate) fn count_connection(&self, result: CallResult) {
        *self.counts.lock().connections.entry(result).or_default() += 1;
    }

    pub(crate) fn count_request(&self, status: u16, duration: Duration) {
        let micros = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX).max(1);
        let dropped_bits = micros.ilog2().saturating_sub(3);
        let mut counts = self.counts.lock();
        *counts.requests.entry(status).or_default() += 1;
        *counts.durations.entry(micros >> dropped_bits << dropped_bits).or_default() += 1;
    }

    pub(crate) fn count_denied_request(&self) {
        self.counts.lock().denied_requests += 1;
    }
}

#[derive(Debug, Default)]
pub(crate) struct Traffic(Mutex<BTreeMap<EdgeKey, Arc<EdgeCounter>>>);

impl Traffic {
    pub(crate) fn edge(&self, key: EdgeKey) -> Arc<EdgeCounter> {
        let mut edges = self.0.lock();
        let key = if edges.contains_key(&key) || has_room(edges.keys(), &key) { key } else { other_edge() };
        Arc::clone(edges.entry(key).or_default())
    }

    /// The counts since the last call. Forgets the pairs that no route or connection has any more.
    pub(crate) fn take(&self) -> Vec<EdgeReport> {
        let mut reports = Vec::new();
        self.0.lock().retain(|key, counter| {
            let is_used = Arc::strong_count(counter) > 1;
            let counts = std::mem::take(&mut *counter.counts.lock());
            let bytes = counter.bytes.swap(0, Ordering::Relaxed);
            if bytes > 0 || counts != EdgeCounts::default() || Arc::strong_count(&counter.open) > 1 {
                reports.push(EdgeReport { key: key.clone(), counts, bytes });
            }
            is_used
        });
        reports
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_that_fills_the_list_leaves_room_for_another() {
        let pair =
            |namespace, number: usize| (MeshName::new(namespace, "web"), MeshName::new(namespace, &number.to_string()));
        let listed: Vec<_> = (0..MAX_EDGES).map(|number| pair("greedy", number)).collect();
        assert_eq!(
            ["greedy", "modest"].map(|namespace| has_room(listed.iter(), &pair(namespace, MAX_EDGES))),
            [false, true]
        );
    }

    #[test]
    fn a_pair_is_reported_while_a_connection_is_open() {
        let traffic = Traffic::default();
        let edge = traffic.edge(other_edge());
        let open = Arc::clone(&edge.open);
        assert_eq!(traffic.take().len(), 1);
        drop(open);
        assert!(traffic.take().is_empty());
    }

    #[test]
    fn requests_count_for_the_group_in_the_namespace_of_the_callee() {
        let traffic = Traffic::default();
        let edge = traffic.edge((MeshName::new("shop", "web"), MeshName::new("shop", "api")));
        [200, 200, 503].into_iter().for_each(|status| edge.count_request(status, Duration::from_millis(8)));
        let instances = ["other", "shop"]
            .map(|namespace| ServiceRegistration { namespace: namespace.into(), ..ServiceRegistration::default() });
        let counted = traffic.take()[0].group_requests(&instances).unwrap();
        assert_eq!((counted.group.namespace.as_str(), counted.latencies.requests(), counted.errors), ("shop", 3, 1));
    }

    #[test]
    fn pairs_beyond_the_limit_are_counted_together() {
        let traffic = Traffic::default();
        for number in 0..MAX_EDGES + 7 {
            let name = MeshName::new("default", &number.to_string());
            traffic.edge((name.clone(), name)).count_connection(CallResult::Denied);
        }
        let edges: Vec<_> = traffic.take().into_iter().map(EdgeReport::into_edge).collect();
        assert_eq!((edges.len(), edges[0].source.name.as_str(), edges[0].denials), (MAX_EDGES + 1, OTHER, 7));
        assert!(traffic.take().is_empty());
    }
}
