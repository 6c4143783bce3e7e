//! The metrics of an agent as JSON.

use std::collections::BTreeMap;

use orch_model::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// All metrics of an agent. Counters and samples accumulate from its start, not per interval.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct MetricsSummary {
    /// Time of the measurement, such as `2030-01-01 00:00:00 +0000 UTC`.
    pub timestamp: String,
    /// Gauges: values that go up and down.
    pub gauges: Vec<GaugeValue>,
    /// Always empty.
    pub points: Vec<PointValue>,
    /// Counters: values that only grow.
    pub counters: Vec<SampledValue>,
    /// Distributions of measured values, such as durations.
    pub samples: Vec<SampledValue>,
}

/// A gauge.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct GaugeValue {
    /// Name of the metric.
    pub name: String,
    /// The value.
    pub value: f64,
    /// Labels.
    pub labels: BTreeMap<String, String>,
}

/// Individual values of a metric.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PointValue {
    /// Name of the metric.
    pub name: String,
    /// The values.
    pub points: Vec<f64>,
}

/// Summary of the values of a counter or distribution.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct SampledValue {
    /// Name of the metric.
    pub name: String,
    /// Number of values.
    pub count: u64,
    /// Sum per second since the agent started.
    pub rate: f64,
    /// Sum of the values.
    pub sum: f64,
    /// Smallest recent value.
    pub min: f64,
    /// Largest recent value.
    pub max: f64,
    /// Mean of the values.
    pub mean: f64,
    /// Always 0: it is not calculated.
    pub stddev: f64,
    /// Labels.
    pub labels: BTreeMap<String, String>,
}

impl MetricsSummary {
    /// Formats `time` for `timestamp`, without fractions of a second.
    pub fn timestamp_of(time: Timestamp) -> String {
        let time = jiff::Timestamp::from_nanosecond(i128::from(time.0)).unwrap_or_default();
        time.strftime("%Y-%m-%d %H:%M:%S +0000 UTC").to_string()
    }
}
