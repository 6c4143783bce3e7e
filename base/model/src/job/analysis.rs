//! The `analysis` block of `update`.

use orch_go_json::GoJson;

use crate::time::Nanos;

/// How canaries are judged by their traffic. Admission sets every field but `MaxLatencyP95`.
#[derive(Debug, Clone, PartialEq, GoJson)]
pub struct CanaryAnalysis {
    /// Shares of the requests that the canaries get, such as `10%`, each for `Interval`.
    pub steps: Vec<String>,
    /// Shortest duration of a step.
    pub interval: Option<Nanos>,
    /// Requests that the canaries must have got in each step.
    pub min_requests: Option<i64>,
    /// How far the canaries' share of errors may exceed that of the old version, such as `1%`.
    pub max_error_rate: String,
    /// Limit on the 95th percentile of the time until a response of the canaries begins.
    #[json(rename = "MaxLatencyP95")]
    pub max_latency_p95: Option<Nanos>,
}

impl CanaryAnalysis {
    pub const MAX_STEPS: usize = 20;

    /// The steps in percent; `None` unless all are whole numbers from 1 to 100.
    pub fn shares(&self) -> Option<Vec<u8>> {
        let share = |step: &String| step.strip_suffix('%')?.parse().ok().filter(|share| (1..=100).contains(share));
        self.steps.iter().map(share).collect()
    }

    /// `MaxErrorRate` as a fraction; `None` unless it is a percentage.
    pub fn error_tolerance(&self) -> Option<f64> {
        let percent: f64 = self.max_error_rate.strip_suffix('%')?.parse().ok()?;
        (0.0..=100.0).contains(&percent).then_some(percent / 100.0)
    }
}
