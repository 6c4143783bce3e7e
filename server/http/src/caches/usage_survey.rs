//! Collects from all nodes what their allocations use, and the traffic of their proxies.

use std::collections::{BTreeMap, HashMap};

use orch_api::usage::{MeasuredAlloc, NodeUsageReport, RouteRequests, TRAFFIC_SECONDS, TrafficRow};
use orch_model::units::float;
use orch_model::{AllocId, JobKey, Namespace, NodeId};
use orch_state::State;

use super::survey::{NodeSurvey, ask_nodes, ready_nodes};
use crate::control::ControlPlane;

pub(crate) const NODE_PATH: &str = "/v1/client/usage";

/// CPU and memory in use.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Used {
    pub(crate) mhz: u64,
    pub(crate) bytes: u64,
}

impl std::ops::AddAssign for Used {
    fn add_assign(&mut self, other: Self) {
        *self = Self { mhz: self.mhz.saturating_add(other.mhz), bytes: self.bytes.saturating_add(other.bytes) };
    }
}

/// The sums of the answers of all nodes. Nodes that did not answer are missing, with their allocations.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    pub(crate) allocs: HashMap<AllocId, (Namespace, Used)>,
    /// Children count towards their parent, too.
    pub(crate) jobs: BTreeMap<JobKey, Used>,
    pub(crate) nodes: BTreeMap<NodeId, BTreeMap<Namespace, Used>>,
    /// Size and free room in bytes.
    pub(crate) disks: HashMap<NodeId, (u64, u64)>,
    /// By namespace, service and route.
    pub(crate) traffic: Vec<TrafficRow>,
}

impl NodeSurvey for Survey {
    async fn take(control: &dyn ControlPlane, state: &State) -> Self {
        let mut survey = Self::default();
        let mut traffic = TrafficSums::default();
        let nodes = ready_nodes(state).map(|node| node.id).collect();
        ask_nodes(control, nodes, NODE_PATH, |node, report: NodeUsageReport| {
            survey.add(state, node, report.allocations);
            survey.disks.extend(report.disk.map(|disk| (node, disk)));
            report.routes.into_iter().for_each(|requests| traffic.add(requests));
        })
        .await;
        Self { traffic: traffic.rows(), ..survey }
    }
}

impl Survey {
    fn add(&mut self, state: &State, node: NodeId, allocations: Vec<MeasuredAlloc>) {
        let of_node = self.nodes.entry(node).or_default();
        for MeasuredAlloc { id, mhz, bytes } in allocations {
            let found = id.parse::<AllocId>().ok().and_then(|id| state.alloc(&id));
            let Some(alloc) = found.filter(|alloc| alloc.node_id == node) else { continue };
            let job = &alloc.job;
            let used = Used { mhz, bytes };
            self.allocs.insert(alloc.id, (job.namespace.clone(), used));
            *of_node.entry(job.namespace.clone()).or_default() += used;
            *self.jobs.entry(job.key()).or_default() += used;
            if !job.parent_id.is_empty() {
                *self.jobs.entry(JobKey::new(&job.namespace, &job.parent_id.as_str().into())).or_default() += used;
            }
        }
    }
}

/// Requests by namespace, service and route. The empty route stands for the whole service.
#[derive(Debug, Default)]
struct TrafficSums(BTreeMap<[String; 3], RequestCounts>);

#[derive(Debug, Default)]
struct RequestCounts {
    errors: u64,
    /// Number of requests by duration in microseconds.
    durations: BTreeMap<u64, u64>,
}

impl TrafficSums {
    fn add(&mut self, RouteRequests { namespace, service, route, errors, durations }: RouteRequests) {
        for route in [route, String::new()] {
            let counts = self.0.entry([namespace.clone(), service.clone(), route]).or_default();
            counts.errors = counts.errors.saturating_add(errors);
            for (micros, requests) in &durations {
                let sum = counts.durations.entry(*micros).or_default();
                *sum = sum.saturating_add(*requests);
            }
        }
    }

    fn rows(self) -> Vec<TrafficRow> {
        let row = |([namespace, service, route], counts): ([String; 3], RequestCounts)| TrafficRow {
            namespace,
            service,
            route,
            requests_per_second: counts.requests() / f64::from(TRAFFIC_SECONDS),
            errors_per_second: float(counts.errors) / f64::from(TRAFFIC_SECONDS),
            median_ms: counts.quantile_ms(0.5),
            p99_ms: counts.quantile_ms(0.99),
        };
        self.0.into_iter().map(row).collect()
    }
}

impl RequestCounts {
    fn requests(&self) -> f64 {
        self.durations.values().copied().map(float).sum()
    }

    fn quantile_ms(&self, share: f64) -> f64 {
        let mut missing = self.requests() * share;
        let found = self.durations.iter().find(|(_, requests)| {
            missing -= float(**requests);
            missing <= 0.0
        });
        found.map_or(0.0, |(micros, _)| float(*micros) / 1000.0)
    }
}
