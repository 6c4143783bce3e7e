//! Records of requests: for metrics, and for the access log.

use std::sync::Arc;
use std::time::Duration;

use orch_model::timeline::GroupId;
use orch_proxy::FastMap;
use orch_proxy::dispatch::InFlight;
use orch_proxy::meter::MeteredRequest;
use orch_proxy::response::RequestRecord;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::access_log::{AccessLog, LoggedRequest};
use crate::messages::Series;
use crate::table::RouteName;

/// Status of requests whose client has gone before the response.
const CLIENT_GONE: u16 = 499;

/// Resolution of the histogram of durations.
const BUCKETS_PER_DOUBLING: f64 = 4.0;

/// Counts requests since the last report.
#[derive(Debug)]
pub(crate) struct Traffic {
    series: Mutex<FastMap<SeriesKey, FastMap<i32, usize>>>,
    log: Option<AccessLog>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SeriesKey {
    name: Arc<RouteName>,
    /// The group that has answered, if it is not the route's. Threads would contend for the count of references otherwise.
    other_group: Option<Arc<GroupId>>,
    version: Option<u64>,
    status: u16,
}

/// One request with its response, or a whole stream. It is recorded when it is dropped.
pub(crate) struct Exchange {
    traffic: Arc<Traffic>,
    began: Instant,
    request: Option<Box<LoggedRequest>>,
    pub(crate) name: Option<Arc<RouteName>>,
    pub(crate) in_flight: InFlight,
    /// Permits of the route's limits on open requests.
    pub(crate) permits: Vec<OwnedSemaphorePermit>,
    pub(crate) status: u16,
    pub(crate) bytes: u64,
}

impl Traffic {
    pub(crate) fn new(log: Option<AccessLog>) -> Self {
        Self { series: Mutex::default(), log }
    }

    pub(crate) fn begin(self: &Arc<Self>, describe: impl FnOnce() -> LoggedRequest) -> Exchange {
        Exchange {
            traffic: Arc::clone(self),
            began: Instant::now(),
            request: self.log.as_ref().map(|_| Box::new(describe())),
            name: None,
            in_flight: InFlight::default(),
            permits: Vec::new(),
            status: CLIENT_GONE,
            bytes: 0,
        }
    }

    /// The requests since the last call.
    pub(crate) fn take(&self) -> Vec<Series> {
        let series = std::mem::take(&mut *self.series.lock());
        let report =
            |(SeriesKey { name, other_group, version, status }, buckets): (SeriesKey, FastMap<i32, usize>)| Series {
                namespace: name.namespace.clone(),
                service: name.service.clone(),
                route: name.route.clone(),
                group: other_group.as_deref().unwrap_or(&name.group).clone(),
                version,
                status,
                durations: buckets.into_iter().map(|(bucket, count)| (upper_bound(bucket), count)).collect(),
            };
        series.into_iter().map(report).collect()
    }

    fn record(&self, exchange: &Exchange, name: Option<Arc<RouteName>>, request: Option<Box<LoggedRequest>>) {
        let took = exchange.began.elapsed();
        let backend = exchange.in_flight.backend();
        if let (Some(log), Some(request)) = (&self.log, request) {
            log.write(*request, exchange.status, exchange.bytes, took, name.as_deref(), backend);
        }
        let name = name.unwrap_or_default();
        let other_group = backend.map(|backend| &backend.group).filter(|group| ***group != name.group).cloned();
        let key =
            SeriesKey { name, other_group, version: backend.map(|backend| backend.version), status: exchange.status };
        *self.series.lock().entry(key).or_default().entry(bucket_of(took)).or_default() += 1;
    }
}

impl RequestRecord for Exchange {
    fn metered(&mut self) -> &mut MeteredRequest {
        &mut self.in_flight.metered
    }

    fn add_bytes(&mut self, count: u64) {
        self.bytes += count;
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let request = self.request.take();
        let name = self.name.take();
        self.traffic.record(self, name, request);
    }
}

/// The bucket of a logarithmic scale that a duration belongs to, rounded up.
fn bucket_of(duration: Duration) -> i32 {
    #[expect(clippy::cast_possible_truncation, reason = "the logarithm of a duration is small")]
    let bucket = (duration.as_secs_f64().max(1e-6).log2() * BUCKETS_PER_DOUBLING).ceil() as i32;
    bucket
}

fn upper_bound(bucket: i32) -> f64 {
    (f64::from(bucket) / BUCKETS_PER_DOUBLING).exp2()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_rounded_up_by_a_fifth_at_most() {
        for milliseconds in [0.01, 1.0, 1.3, 250.0, 30_000.0] {
            let seconds = milliseconds / 1000.0;
            let rounded = upper_bound(bucket_of(Duration::from_secs_f64(seconds)));
            assert!((seconds..=seconds * 1.2).contains(&rounded), "{seconds} {rounded}");
        }
    }
}
