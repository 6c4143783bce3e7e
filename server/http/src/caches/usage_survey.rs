//! Collects from all nodes what their allocations use, and the traffic of their proxies.
//!
//! Nodes are asked only while a user asks, so an unwatched cluster sends nothing but heartbeats. All requests to a server
//! share one survey.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt as _, stream};
use http::Method;
use orch_api::usage::{MeasuredAlloc, NodeUsageReport, RouteRequests, TRAFFIC_SECONDS, TrafficRow};
use orch_model::node::NodeStatus;
use orch_model::units::float;
use orch_model::{AllocId, JobKey, Namespace, NodeId};
use orch_node_api::calls::report::{self, CONCURRENT_NODES};
use orch_state::State;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::Body;
use crate::control::{Consistency, ControlPlane};
use crate::error::{Error, Kind};

pub(crate) const NODE_PATH: &str = "/v1/client/usage";

/// Shortest time between two surveys.
const MIN_LIFETIME: Duration = Duration::from_secs(4);
/// Time between two surveys for each node, so that a server asks at most 100 nodes a second.
const LIFETIME_PER_NODE: Duration = Duration::from_millis(10);
/// An expired survey stands in for a slow new one until it is this many lifetimes old.
const STALE_LIFETIMES: u32 = 5;
/// Time that a request waits for a new survey, if an expired one can stand in.
const REFRESH_TIMEOUT: Duration = Duration::from_millis(200);
const NODE_TIMEOUT: Duration = Duration::from_secs(3);
/// Nodes that have not answered by then are left out.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(15);

/// The latest survey of this server.
#[derive(Debug)]
pub(crate) struct UsageSurveys {
    latest: watch::Sender<Option<Arc<Survey>>>,
    /// Held while nodes are being asked.
    turn: Arc<Semaphore>,
}

impl UsageSurveys {
    pub(crate) fn new() -> Self {
        Self { latest: watch::Sender::new(None), turn: Arc::new(Semaphore::new(1)) }
    }

    /// A recent survey. Starts a new one if the last has expired.
    pub(crate) async fn current(&self, control: &Arc<dyn ControlPlane>) -> Result<Arc<Survey>, Error> {
        let mut latest = self.latest.subscribe();
        let last = latest.borrow_and_update().clone();
        let younger_than = |lifetimes| last.clone().filter(|last| last.ended.elapsed() < last.lifetime * lifetimes);
        if let Some(fresh) = younger_than(1) {
            return Ok(fresh);
        }
        let state = control.view(Consistency::Stale).await?.state;
        if let Ok(turn) = Arc::clone(&self.turn).try_acquire_owned() {
            let control = Arc::clone(control);
            let publisher = self.latest.clone();
            // In a task of its own, because other requests wait for it even if this one is dropped.
            tokio::spawn(async move {
                publisher.send_replace(Some(Arc::new(Survey::take(&*control, &state).await)));
                drop(turn);
            });
        }
        let stand_in = younger_than(STALE_LIFETIMES);
        let longest_wait = if stand_in.is_some() { REFRESH_TIMEOUT } else { SURVEY_TIMEOUT * 2 };
        let has_ended = timeout(longest_wait, latest.changed()).await.is_ok();
        let survey = if has_ended { latest.borrow().clone() } else { stand_in };
        survey.ok_or_else(|| Error::new(Kind::Unavailable, "the nodes have not reported their usage in time"))
    }
}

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
#[derive(Debug)]
pub(crate) struct Survey {
    ended: Instant,
    lifetime: Duration,
    pub(crate) allocs: HashMap<AllocId, (Namespace, Used)>,
    /// Children count towards their parent, too.
    pub(crate) jobs: BTreeMap<JobKey, Used>,
    pub(crate) nodes: BTreeMap<NodeId, BTreeMap<Namespace, Used>>,
    /// By namespace, service and route.
    pub(crate) traffic: Vec<TrafficRow>,
}

impl Survey {
    async fn take(control: &dyn ControlPlane, state: &State) -> Self {
        let ready = state.nodes().filter(|node| node.status == NodeStatus::Ready);
        let questions: Vec<_> = ready.map(|node| ask(control, node.id)).collect();
        let mut survey = Self {
            ended: Instant::now(),
            lifetime: MIN_LIFETIME.max(LIFETIME_PER_NODE * u32::try_from(questions.len()).unwrap_or(u32::MAX)),
            allocs: HashMap::new(),
            jobs: BTreeMap::new(),
            nodes: BTreeMap::new(),
            traffic: Vec::new(),
        };
        let mut traffic = TrafficSums::default();
        let deadline = Instant::now() + SURVEY_TIMEOUT;
        let mut answers = stream::iter(questions).buffer_unordered(CONCURRENT_NODES);
        while let Ok(Some(answer)) = timeout_at(deadline, answers.next()).await {
            if let Some((node, NodeUsageReport { allocations, routes })) = answer {
                survey.add(state, node, allocations);
                routes.into_iter().for_each(|requests| traffic.add(requests));
            }
        }
        Self { ended: Instant::now(), traffic: traffic.rows(), ..survey }
    }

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

async fn ask(control: &dyn ControlPlane, node: NodeId) -> Option<(NodeId, NodeUsageReport)> {
    Some((node, report::ask_node(control, node, Method::GET, NODE_PATH, Body::empty(), NODE_TIMEOUT).await?))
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
