//! Reports what a sink or a collector has not received.

use metrics::{Unit, counter, describe_counter};
use orch_failure::OutageLog;
use tracing::{info, warn};

const DROPPED: &str = "nomad.telemetry.dropped";

pub(crate) fn count_dropped(sink: &'static str, items: usize) {
    counter!(DROPPED, "sink" => sink).increment(u64::try_from(items).unwrap_or(u64::MAX));
}

/// Logs the beginning and the end of a sink's outage.
#[derive(Debug)]
pub(crate) struct SinkLog {
    sink: &'static str,
    outage: OutageLog,
}

impl SinkLog {
    pub(crate) fn new(sink: &'static str) -> Self {
        describe_counter!(DROPPED, Unit::Count, "Values and spans that could not be sent, by sink");
        Self { sink, outage: OutageLog::default() }
    }

    pub(crate) fn failed(&mut self, error: &dyn std::fmt::Display) {
        self.outage.failed(|| warn!(sink = self.sink, %error, "cannot send telemetry: retrying"));
    }

    pub(crate) fn succeeded(&mut self) {
        if self.outage.succeeded() {
            info!(sink = self.sink, "telemetry is sent again");
        }
    }
}
