//! The resource usage of the machine and its allocations, and the proxy's traffic. Tasks are measured only on request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::{StreamExt as _, stream};
use orch_api::usage::{MeasuredAlloc, NodeUsageReport, RouteRequests, TRAFFIC_SECONDS};
use orch_api::{AllocResourceUsage, HostStats};
use orch_host::disk::DiskRoom;
use orch_model::sizing::JobHistory;
use orch_model::timeline::{NodeTimeline, TimelineQuery};
use orch_model::{AllocId, JobKey};
use orch_node_api::Error;
use orch_node_api::local::UsageReports;
use tokio::time::Instant;

use super::Handle;
use super::files::blocking;
use crate::alloc::registry::{AllocView, Registry};
use crate::alloc::usage::{TaskMeter, TaskUsage};

/// Shortest time that CPU usage is averaged over.
const MIN_INTERVAL: Duration = Duration::from_millis(300);
/// Longest such time. An older measurement says little about the present.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// Allocations that are measured at a time.
const CONCURRENT_ALLOCS: usize = 8;

#[async_trait]
impl UsageReports for Handle {
    async fn alloc_stats(&self, alloc: AllocId, task: Option<&str>) -> Result<AllocResourceUsage, Error> {
        Ok(self.task_meter.measure_alloc(&self.view(alloc)?, task).await?)
    }

    async fn host_stats(&self) -> Result<HostStats, Error> {
        let meter = Arc::clone(&self.host_meter);
        Ok(blocking(move || Ok(meter.measure())).await?)
    }

    async fn usage(&self) -> NodeUsageReport {
        let dir = self.context.config.alloc_dir.clone();
        let room = tokio::task::spawn_blocking(move || DiskRoom::of(&dir)).await.ok().flatten();
        NodeUsageReport { disk: room.map(|room| (room.size, room.free)), ..self.usage.report().await }
    }

    fn usage_history(&self, job: &JobKey) -> Option<JobHistory> {
        self.context.measurements.usage_history.of_job(job, self.context.clock.now())
    }

    fn timeline(&self, query: &TimelineQuery) -> NodeTimeline {
        self.context.measurements.timeline.answer(query)
    }
}

#[derive(Debug)]
pub(super) struct UsageReporter {
    meter: TaskMeter,
    registry: Registry,
    /// When the tasks were last measured. It is held during a measurement.
    measured: tokio::sync::Mutex<Option<Instant>>,
    pub(super) traffic: parking_lot::Mutex<RecentTraffic>,
}

impl UsageReporter {
    pub(super) fn new(meter: TaskMeter, registry: Registry) -> Self {
        Self { meter, registry, measured: tokio::sync::Mutex::default(), traffic: parking_lot::Mutex::default() }
    }

    pub(super) async fn report(&self) -> NodeUsageReport {
        let mut measured = self.measured.lock().await;
        let previous = match *measured {
            Some(previous) if previous.elapsed() < MAX_INTERVAL => previous,
            Some(_) | None => {
                self.measure_all().await;
                *measured.insert(Instant::now())
            }
        };
        tokio::time::sleep_until(previous + MIN_INTERVAL).await;
        let allocations = self.measure_all().await;
        *measured = Some(Instant::now());
        NodeUsageReport { allocations, routes: self.traffic.lock().list(Instant::now()), disk: None }
    }

    async fn measure_all(&self) -> Vec<MeasuredAlloc> {
        let each: Vec<_> = self.registry.running().into_iter().map(|view| self.measure(view)).collect();
        let measured: Vec<_> = stream::iter(each).buffer_unordered(CONCURRENT_ALLOCS).collect().await;
        measured.into_iter().flatten().collect()
    }

    /// `None` if the driver cannot measure the allocation.
    async fn measure(&self, view: AllocView) -> Option<MeasuredAlloc> {
        let tasks = self.meter.measure(&view, None).await.ok()?;
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a float cast saturates")]
        let mhz = tasks.iter().map(|task| task.usage.cpu_stats.total_ticks).sum::<f64>().round() as u64;
        Some(MeasuredAlloc {
            id: view.alloc.id.to_string(),
            mhz,
            bytes: tasks.iter().map(TaskUsage::resident_bytes).sum(),
        })
    }
}

/// The reports of the ingress proxy from the last [`TRAFFIC_SECONDS`], oldest first.
#[derive(Debug, Default)]
pub(super) struct RecentTraffic(VecDeque<(Instant, Vec<RouteRequests>)>);

impl RecentTraffic {
    pub(super) fn record(&mut self, now: Instant, requests: Vec<RouteRequests>) {
        self.expire(now);
        self.0.push_back((now, requests));
    }

    fn list(&mut self, now: Instant) -> Vec<RouteRequests> {
        self.expire(now);
        self.0.iter().flat_map(|(_, requests)| requests).cloned().collect()
    }

    fn expire(&mut self, now: Instant) {
        self.0.retain(|(time, _)| now.duration_since(*time).as_secs() < TRAFFIC_SECONDS.into());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_count_for_a_minute() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut traffic = RecentTraffic::default();
        for second in [0, 30] {
            traffic.record(at(second), vec![RouteRequests { errors: second, ..RouteRequests::default() }]);
        }
        let mut listed = |second| traffic.list(at(second)).iter().map(|service| service.errors).collect::<Vec<_>>();
        assert_eq!([listed(59), listed(60), listed(90)], [vec![0, 30], vec![30], vec![]]);
    }
}
