//! Metrics of the proxy, recorded by the agent.

use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};

use crate::messages::Series;

const REQUESTS: &str = "nomad.client.ingress.requests";
const DURATION: &str = "nomad.client.ingress.request_duration";

/// Registers the descriptions with the installed recorder.
pub(crate) fn describe() {
    describe_counter!(REQUESTS, Unit::Count, "Requests, by namespace, service, route, version and status");
    describe_histogram!(
        DURATION,
        Unit::Seconds,
        "Time from a request to the last byte of its response, by namespace, service, route and version"
    );
}

/// Adds the requests that the proxy has reported.
pub(crate) fn record(series: &Series) {
    let Series { namespace, service, route, group: _, version, status, durations } = series;
    let labels = [("namespace", namespace.clone()), ("service", service.clone()), ("route", route.clone())];
    let mut version_labels = labels.to_vec();
    version_labels.push(("version", version.map(|version| version.to_string()).unwrap_or_default()));
    let duration = histogram!(DURATION, &version_labels);
    version_labels.push(("status", status.to_string()));
    let mut total = 0;
    for (seconds, count) in durations {
        duration.record_many(*seconds, *count);
        total += u64::try_from(*count).unwrap_or(0);
    }
    counter!(REQUESTS, &version_labels).increment(total);
}
