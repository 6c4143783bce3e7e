//! The traffic of a group, summed over its services and all proxies.

use std::collections::BTreeMap;

use orch_model::load::{Outcomes, ProxyKind, ServiceTraffic};
use orch_model::scaling::{HISTORY, TrafficMetric};
use orch_model::units::float;
use orch_model::{Nanos, NodeId, Timestamp};

/// Age up to which the report of a proxy describes the present.
const CURRENT: Nanos = Nanos::from_millis(2_500);
/// How much of a period its reports may leave uncovered, because reports arrive once a second.
const REPORT_JITTER: Nanos = Nanos::from_secs(1);

pub(crate) type ProxyId = (NodeId, ProxyKind);

#[derive(Debug, Default)]
pub(crate) struct GroupTraffic {
    /// By proxy and name of the service.
    streams: BTreeMap<(ProxyId, String), Stream>,
    outcomes: Outcomes,
    /// When a request was last open.
    pub(crate) last_active: Timestamp,
    /// When a removed instance last had an open request.
    pub(crate) last_finishing: Option<Timestamp>,
}

/// The reports of one proxy about one service.
#[derive(Debug, Default)]
struct Stream {
    heard: Timestamp,
    held: u32,
    newest: Rates,
    /// The report before `newest`, if it followed without a gap.
    previous: Rates,
    /// Sums since the last reading.
    period: Nanos,
    busy: Nanos,
    requests: u64,
}

#[derive(Debug, Clone, Copy, Default)]
struct Rates {
    requests: f64,
    concurrency: f64,
}

impl Rates {
    fn over(period: Nanos, requests: u64, busy: Nanos) -> Self {
        Self { requests: float(requests) / seconds(period), concurrency: seconds(busy) / seconds(period) }
    }

    const fn of(self, metric: TrafficMetric) -> f64 {
        match metric {
            TrafficMetric::Requests => self.requests,
            TrafficMetric::Concurrency => self.concurrency,
            TrafficMetric::Held | TrafficMetric::Errors => 0.0,
        }
    }
}

/// The traffic of one period.
#[derive(Debug, Default)]
pub(crate) struct TrafficTotals {
    rates: Rates,
    held: u32,
    errors_per_second: f64,
    pub(crate) p95_ms: f64,
}

impl TrafficTotals {
    pub(crate) fn of(&self, metric: TrafficMetric) -> f64 {
        match metric {
            TrafficMetric::Requests | TrafficMetric::Concurrency => self.rates.of(metric),
            TrafficMetric::Held => self.held.into(),
            TrafficMetric::Errors => self.errors_per_second,
        }
    }
}

fn seconds(duration: Nanos) -> f64 {
    duration.to_std().as_secs_f64()
}

impl GroupTraffic {
    /// `finishing` of the open requests belong to removed instances. They are no load on the remaining instances, and
    /// are left out.
    pub(crate) fn record(&mut self, now: Timestamp, proxy: ProxyId, report: &ServiceTraffic, finishing: u32) {
        if finishing > 0 {
            self.last_finishing = Some(now);
        }
        let stream = self.streams.entry((proxy, report.service.name.clone())).or_default();
        if now.since(stream.heard) > CURRENT {
            (stream.newest, stream.previous) = Default::default();
        }
        (stream.heard, stream.held, self.last_active) = (now, report.held, now);
        if report.period > Nanos::ZERO {
            let busy = Nanos(report.busy.0.saturating_sub(report.period.0.saturating_mul(finishing.into())).max(0));
            let rates = Rates::over(report.period, report.requests, busy);
            stream.previous = std::mem::replace(&mut stream.newest, rates);
            stream.period = Nanos(stream.period.0.saturating_add(report.period.0));
            stream.busy = Nanos(stream.busy.0.saturating_add(busy.0));
            stream.requests = stream.requests.saturating_add(report.requests);
        }
        report.canaries.values().chain([&report.outcomes]).for_each(|outcomes| self.outcomes.add(outcomes));
    }

    fn current(&self, now: Timestamp) -> impl Iterator<Item = &Stream> {
        self.streams.values().filter(move |stream| now.since(stream.heard) <= CURRENT)
    }

    pub(crate) fn held(&self, now: Timestamp) -> u32 {
        self.current(now).fold(0, |sum, stream| sum.saturating_add(stream.held))
    }

    /// The level that the last two seconds have both reached, and the level of the last second.
    pub(crate) fn sustained_and_newest(&self, now: Timestamp, metric: TrafficMetric) -> (f64, f64) {
        self.current(now).fold((0.0, 0.0), |(sustained, newest), stream| {
            let last = stream.newest.of(metric);
            (sustained + last.min(stream.previous.of(metric)), newest + last)
        })
    }

    /// The proxies that have carried requests lately.
    pub(crate) fn proxies(&self) -> impl Iterator<Item = &ProxyId> {
        self.streams.keys().map(|(proxy, _)| proxy)
    }

    /// Ends a period of the length `elapsed`.
    pub(crate) fn take(&mut self, now: Timestamp, elapsed: Nanos) -> TrafficTotals {
        self.streams.retain(|_, stream| now.since(stream.heard) < HISTORY);
        let outcomes = std::mem::take(&mut self.outcomes);
        let mut totals = TrafficTotals {
            held: self.held(now),
            errors_per_second: float(outcomes.errors) / seconds(elapsed.max(REPORT_JITTER)),
            p95_ms: outcomes.p95_ms(),
            ..TrafficTotals::default()
        };
        for stream in self.streams.values_mut().filter(|stream| stream.period > Nanos::ZERO) {
            // Proxies leave out the seconds without requests.
            let period = stream.period.max(Nanos(elapsed.0 - REPORT_JITTER.0));
            let Rates { requests, concurrency } = Rates::over(period, stream.requests, stream.busy);
            totals.rates.requests += requests;
            totals.rates.concurrency += concurrency;
            (stream.period, stream.busy, stream.requests) = Default::default();
        }
        totals
    }
}
