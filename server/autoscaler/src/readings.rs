//! The newest reports of all nodes, and the readings that follow from them.

use std::collections::BTreeMap;

use orch_model::allocation::ClientStatus;
use orch_model::load::{AllocUsage, ProxyKind};
use orch_model::node::NodeStatus;
use orch_model::scaling::{HISTORY, Operation, Query, UsageMetric};
use orch_model::units::float;
use orch_model::{AllocId, Allocation, Nanos, Timestamp};
use orch_state::State;

use crate::group::GroupStatus;
use crate::traffic::{GroupTraffic, ProxyId, TrafficTotals};

/// Silence after which the reports of a node count as lost: three of its intervals.
pub(crate) const MAX_SILENCE: Nanos = Nanos::from_secs(15);

/// One value of a query.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Reading {
    pub(crate) time: Timestamp,
    pub(crate) value: f64,
    /// Instances of the count that the value describes.
    pub(crate) instances: u32,
    /// Placed instances that the value leaves out.
    pub(crate) missing: u32,
    /// Those of the `missing` that carry the load too, although their checks fail.
    pub(crate) failing: u32,
}

impl Reading {
    /// A value that describes the ready instances of a group.
    pub(crate) const fn of_ready(time: Timestamp, value: f64, group: &GroupStatus<'_>) -> Self {
        Self { failing: group.failing, ..Self::of(time, value, group.ready, group) }
    }

    /// A value that describes so many instances. Counting canaries would add their number to the count at each evaluation.
    const fn of(time: Timestamp, value: f64, measured: u32, group: &GroupStatus<'_>) -> Self {
        let instances = measured.saturating_sub(group.extra);
        let missing = group.count.saturating_sub(group.unplaced).saturating_sub(instances);
        Self { time, value, instances, missing, failing: 0 }
    }
}

/// The latest reports of the nodes.
#[derive(Debug, Default)]
pub(crate) struct NodeReports {
    pub(crate) usage: BTreeMap<AllocId, (Timestamp, AllocUsage)>,
    pub(crate) proxies: BTreeMap<ProxyId, Timestamp>,
    /// The newest time in `proxies`.
    pub(crate) any_proxy: Timestamp,
}

impl NodeReports {
    pub(crate) fn expire(&mut self, now: Timestamp) {
        self.usage.retain(|_, (time, _)| now.since(*time) <= MAX_SILENCE);
        self.proxies.retain(|_, time| now.since(*time) < HISTORY);
    }

    /// Why the traffic of a group may be higher than its proxies have reported.
    fn traffic_gap(&self, state: &State, now: Timestamp, traffic: &GroupTraffic) -> Option<String> {
        if now.since(self.any_proxy) > MAX_SILENCE {
            return Some("no proxy reports traffic: requests count only through an ingress or an upstream".to_owned());
        }
        let is_lost = |proxy: &&ProxyId| {
            let is_silent = self.proxies.get(*proxy).is_none_or(|heard| now.since(*heard) > MAX_SILENCE);
            // A relay ends with the last upstream of its node.
            let has_ended = || {
                proxy.1 == ProxyKind::Relay && state.node(&proxy.0).is_some_and(|node| node.status == NodeStatus::Ready)
            };
            is_silent && !has_ended()
        };
        let (node, _) = traffic.proxies().find(is_lost)?;
        let name = state.node(node).map_or_else(|| node.to_string(), |node| node.described.name.clone());
        Some(format!("the proxy of node {name} has stopped reporting"))
    }
}

/// The data about a group at the time of a reading.
#[derive(Debug)]
pub(crate) struct Sample<'a> {
    pub(crate) state: &'a State,
    pub(crate) now: Timestamp,
    pub(crate) group: &'a GroupStatus<'a>,
    pub(crate) reports: &'a NodeReports,
    pub(crate) traffic: &'a GroupTraffic,
    pub(crate) totals: TrafficTotals,
}

impl Sample<'_> {
    /// The reading if there is one, and why it is incomplete.
    pub(crate) fn read(&self, query: Query) -> (Option<Reading>, Option<String>) {
        let now = self.now;
        let group = self.group;
        let reading = match query {
            Query::Usage(operation, metric) => return self.usage(operation, metric),
            Query::Latency => Reading::of_ready(now, self.totals.p95_ms, group),
            Query::Traffic { metric, per_instance: false } => Reading::of_ready(now, self.totals.of(metric), group),
            // The total includes all requests, however many instances are ready.
            Query::Traffic { metric, per_instance: true } => {
                let instances = group.ready.saturating_sub(group.extra).max(1);
                Reading {
                    time: now,
                    value: self.totals.of(metric) / f64::from(instances),
                    instances,
                    missing: 0,
                    failing: 0,
                }
            }
        };
        let cut_off = group.allocs.iter().filter(|alloc| alloc.client_status == ClientStatus::Unknown).count();
        let gap = self.reports.traffic_gap(self.state, now, self.traffic);
        (Some(reading), gap.or_else(|| self.gap(cut_off, "are on disconnected nodes")))
    }

    fn usage(&self, operation: Operation, metric: UsageMetric) -> (Option<Reading>, Option<String>) {
        let value = |alloc: &&Allocation| {
            let (time, usage) = self.reports.usage.get(&alloc.id)?;
            // A program that starts is busy without any load.
            (self.now.since(*time) <= MAX_SILENCE && alloc.is_ready()).then(|| value_of(metric, usage, alloc))
        };
        let values: Vec<f64> = self.group.allocs.iter().filter_map(value).collect();
        let instances = u32::try_from(values.len()).unwrap_or(u32::MAX);
        if instances == 0 {
            return (None, Some("no ready instance has reported its usage".to_owned()));
        }
        let all = values.iter().copied();
        let value = match operation {
            Operation::Average => all.sum::<f64>() / f64::from(instances),
            Operation::Sum => all.sum(),
            Operation::Min => all.fold(f64::INFINITY, f64::min),
            Operation::Max => all.fold(0.0, f64::max),
        };
        let reading = Reading::of(self.now, value, instances, self.group);
        (Some(reading), self.gap(self.group.allocs.len() - values.len(), "have no reading"))
    }

    /// A gap if a tenth of the instances is unknown.
    fn gap(&self, unknown: usize, what: &str) -> Option<String> {
        let all = self.group.allocs.len();
        (unknown > 0 && unknown * 10 >= all).then(|| format!("{unknown} of {all} instances {what}"))
    }
}

fn value_of(metric: UsageMetric, usage: &AllocUsage, alloc: &Allocation) -> f64 {
    match metric {
        UsageMetric::Cpu => float(usage.microcores) / 1e4,
        UsageMetric::CpuAllocated => float(usage.khz) / 10.0 / f64::from(alloc.usage.cpu.0.max(1)),
        UsageMetric::Memory => float(usage.bytes),
        UsageMetric::MemoryAllocated => {
            100.0 * float(usage.bytes) / f64::from(1 << 20) / float(alloc.usage.memory.0.max(1))
        }
    }
}
