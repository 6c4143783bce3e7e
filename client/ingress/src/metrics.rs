//! Metrics of the proxy, recorded by the agent. A series ends with the version of the job that it counts.

use std::time::Duration;

use metrics::Unit;
use orch_catalog::Catalog;
use orch_telemetry::{Labels, TRAFFIC, TrafficMetric};

use crate::messages::Series;

const REQUESTS: &str = "nomad.client.ingress.requests";
const DURATION: &str = "nomad.client.ingress.request_duration";

const COUNTERS: &[(&str, Unit, &str)] =
    &[(REQUESTS, Unit::Count, "Requests, by namespace, service, route, version and status")];

const HISTOGRAMS: &[(&str, Unit, &str)] = &[(
    DURATION,
    Unit::Seconds,
    "Time from a request to the last byte of its response, by namespace, service, route and version",
)];

/// Time for a scraper to get the last requests of a version.
const LINGER: Duration = Duration::from_secs(60);

/// Adds the requests that the proxy has reported.
pub(crate) fn record(series: &Series) {
    let Series { namespace, service, route, group: _, version, status, durations } = series;
    let version = version.map(|version| version.to_string()).unwrap_or_default();
    let labels =
        Labels::new([("namespace", &**namespace), ("service", service), ("route", route), ("version", &version)]);
    let mut total = 0;
    for (seconds, count) in durations {
        TRAFFIC.observe(TrafficMetric::of(HISTOGRAMS, DURATION), &labels, *seconds, *count as u64);
        total += *count as u64;
    }
    TRAFFIC.count(TrafficMetric::of(COUNTERS, REQUESTS), &labels.and("status", &status.to_string()), total);
}

/// Drops the series of versions that have no instance, and of services that no job has.
pub(crate) fn forget_ended(catalog: &Catalog) {
    TRAFFIC.retain(LINGER, &|labels| {
        let service = labels.get("service").to_lowercase();
        let Ok(version) = labels.get("version").parse::<u64>() else {
            // Requests that no instance has answered, or that have matched no route.
            return service.is_empty() || (catalog.look_up(&service).is_some() && !catalog.is_withdrawn(&service));
        };
        let instances = catalog.look_up(&service).unwrap_or_default();
        instances
            .iter()
            .any(|instance| instance.job_version == version && instance.namespace.as_str() == labels.get("namespace"))
    });
}
