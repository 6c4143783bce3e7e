//! Metrics of the calls in the mesh, recorded by the caller's agent.

use std::collections::BTreeSet;
use std::time::Duration;

use metrics::{Unit, counter, describe_counter, describe_histogram, histogram};

use crate::traffic::{CallResult, EdgeKey, EdgeReport, has_room, other_edge};

const CONNECTIONS: &str = "nomad.client.mesh.connections";
const BYTES: &str = "nomad.client.mesh.bytes";
const REQUESTS: &str = "nomad.client.mesh.requests";
const DURATION: &str = "nomad.client.mesh.request_duration";

/// The pairs that have series. The recorder never drops one, so their number is limited.
#[derive(Debug)]
pub(crate) struct MeshMetrics(BTreeSet<EdgeKey>);

impl MeshMetrics {
    /// Registers the descriptions with the installed recorder.
    pub(crate) fn new() -> Self {
        describe_counter!(
            CONNECTIONS,
            Unit::Count,
            "Connections and UDP flows, by namespace, source, destination and result"
        );
        describe_counter!(BYTES, Unit::Bytes, "Bytes in both directions, by namespace, source and destination");
        describe_counter!(
            REQUESTS,
            Unit::Count,
            "Requests with `orch_protocol`, by namespace, source, destination and status"
        );
        describe_histogram!(
            DURATION,
            Unit::Seconds,
            "Time until the head of their responses, by namespace, source and destination"
        );
        Self(BTreeSet::new())
    }

    pub(crate) fn record(&mut self, EdgeReport { key, counts, bytes }: &EdgeReport) {
        if !self.0.contains(key) && has_room(self.0.iter(), key) {
            self.0.insert(key.clone());
        }
        let (source, destination) = self.0.get(key).cloned().unwrap_or_else(other_edge);
        // The namespace is the destination's, as in intentions.
        let source = if source.namespace == destination.namespace { source.name } else { source.to_string() };
        let labels = [("namespace", destination.namespace), ("source", source), ("destination", destination.name)];
        let with = |name, value: String| [&labels[..], &[(name, value)]].concat();
        counter!(BYTES, &labels).increment(*bytes);
        for (result, count) in &counts.connections {
            let result = match result {
                CallResult::Connected => "connected",
                CallResult::Failed => "failed",
                CallResult::Denied => "denied",
            };
            counter!(CONNECTIONS, &with("result", result.to_owned())).increment(*count);
        }
        for (status, count) in &counts.requests {
            counter!(REQUESTS, &with("status", status.to_string())).increment(*count);
        }
        for (micros, count) in &counts.durations {
            histogram!(DURATION, &labels).record_many(Duration::from_micros(*micros).as_secs_f64(), *count);
        }
    }
}

#[cfg(test)]
mod tests {
    use orch_model::mesh::{MAX_EDGES, MeshName};

    use super::*;

    #[test]
    fn pairs_beyond_the_limit_get_no_series() {
        let mut metrics = MeshMetrics::new();
        for number in 0..=MAX_EDGES {
            let name = MeshName::new("default", &number.to_string());
            metrics.record(&EdgeReport { key: (name.clone(), name), counts: Default::default(), bytes: 1 });
        }
        assert_eq!(metrics.0.len(), MAX_EDGES);
    }
}
