//! Autoscaling policies, and the history of the counts of a job's groups.

mod block;
mod parse;
mod policy;
mod query;
mod sizing_policy;
mod status;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub use self::block::PolicyError;
pub use self::policy::{ActivePeriods, Check, HISTORY, Policy, Source, StepLimits, Strategy, ThresholdAction};
pub use self::query::{Operation, Query, TrafficMetric, UsageMetric};
pub use self::sizing_policy::{SizingPolicy, Statistic};
pub use self::status::{AutoscalingStatus, CheckStatus, HistoryPoint};
use crate::ids::{EvalId, StateIndex};
use crate::time::{Nanos, Timestamp};

/// Time between two readings of the source `orch`.
pub const READING_INTERVAL: Nanos = Nanos::from_secs(5);

/// A change of the count of a group, or a note of the autoscaler.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ScalingEvent {
    pub time: Timestamp,
    /// Count before the change.
    pub previous_count: i64,
    /// New count; `None` for a note.
    pub count: Option<i64>,
    /// Reason or note.
    pub message: String,
    /// Whether the event is an error.
    pub error: bool,
    /// Details from the autoscaler.
    pub meta: BTreeMap<String, Value>,
    /// The evaluation that the change created.
    pub eval_id: Option<EvalId>,
    pub create_index: StateIndex,
}

impl ScalingEvent {
    /// Number of events that are kept per group.
    pub const MAX_EVENTS: usize = 20;

    /// The key in `meta` that only events of the built-in autoscaler have. Its value names the cause of the change.
    pub const CAUSE: &str = "orch.autoscaler";

    /// The cause of scaling to 0 for lack of requests.
    pub const IDLE: &str = "idle";
}

/// Scaling events of a job by group, newest first.
pub type ScalingEvents = BTreeMap<String, Vec<ScalingEvent>>;
