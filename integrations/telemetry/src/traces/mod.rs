//! OpenTelemetry traces of evaluations, over OTLP/HTTP.
//!
//! A trace has the ID of its evaluation, and the IDs of spans are derived from those of evaluations and allocations.
//! So each agent exports its own spans, and no context travels between agents or is stored.

mod exporter;
mod otlp;
mod span;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::OnceLock;

pub use orch_http_client::InvalidSettings;
use orch_model::EvalId;
use orch_model::ids::Secret;
use tokio::sync::mpsc;

pub use self::exporter::Exporter;
pub use self::span::{Span, SpanContext, SpanKind, is_requested};
use crate::losses::count_dropped;

/// Number of spans that may wait for the collector. Further spans are dropped.
const QUEUED_SPANS: usize = 4096;

/// Name of the collector in logs and metrics.
const SINK: &str = "traces";

static TRACER: OnceLock<Tracer> = OnceLock::new();

#[derive(Debug, Clone)]
pub struct TraceSettings {
    /// URL of the collector, with or without `/v1/traces`.
    pub endpoint: String,
    pub headers: BTreeMap<String, Secret<String>>,
    /// `None` trusts the CAs of the system.
    pub ca_file: Option<PathBuf>,
    /// Share of the evaluations that are traced, from 0 to 100.
    pub sample_percent: f64,
}

/// Takes finished spans.
#[derive(Debug)]
pub struct Tracer {
    queue: mpsc::Sender<Span>,
    sample_percent: f64,
}

impl Tracer {
    /// Reads the files of the settings, and sends nothing. `resource` has the attributes of this agent.
    pub fn new(
        settings: &TraceSettings,
        resource: Vec<(&'static str, String)>,
    ) -> Result<(Self, Exporter), InvalidSettings> {
        let (queue, spans) = mpsc::channel(QUEUED_SPANS);
        Ok((Self { queue, sample_percent: settings.sample_percent }, Exporter::new(settings, resource, spans)?))
    }

    /// Makes this the tracer of the process. Only the first call has an effect.
    pub fn install(self) {
        let _already_set = TRACER.set(self);
    }

    /// Never waits.
    pub fn record(&self, span: Span) {
        if self.queue.try_send(span).is_err() {
            count_dropped(SINK, 1);
        }
    }

    /// Decides by the ID alone, so that all agents agree.
    fn samples(&self, eval: EvalId) -> bool {
        let [.., a, b, c, d] = eval.as_uuid().into_bytes();
        f64::from(u32::from_be_bytes([a, b, c, d])) < self.sample_percent / 100.0 * (f64::from(u32::MAX) + 1.0)
    }
}

/// The tracer of the process, if there is one and it traces this evaluation.
pub fn tracer_for(eval: EvalId) -> Option<&'static Tracer> {
    TRACER.get().filter(|tracer| tracer.samples(eval))
}

/// Whether the process has a tracer.
pub fn is_enabled() -> bool {
    TRACER.get().is_some()
}

#[cfg(test)]
mod tests;
