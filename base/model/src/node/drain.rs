//! Draining a node: moving its allocations elsewhere, for maintenance.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::time::{Nanos, Timestamp};

/// A drain in progress.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Drain {
    pub started_at: Timestamp,
    pub deadline: DrainDeadline,
    /// Time from which the remaining allocations stop at once, regardless of their `migrate` limits.
    pub force_at: Option<Timestamp>,
    /// Whether `system` and `sysbatch` allocations stay on the node.
    pub ignore_system_jobs: bool,
}

/// How long a drain waits for other allocations to take over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DrainDeadline {
    /// Not at all: every allocation stops at once.
    Immediate,
    /// So long after the start. Then the remaining allocations stop at once.
    After(Nanos),
    /// Without limit.
    Never,
}

impl DrainDeadline {
    /// Reads a deadline as the API writes it: negative for immediate, 0 for none.
    pub const fn from_nanos(deadline: Nanos) -> Self {
        match deadline.0 {
            ..0 => Self::Immediate,
            0 => Self::Never,
            1.. => Self::After(deadline),
        }
    }

    /// The deadline as the API writes it.
    pub const fn to_nanos(self) -> Nanos {
        match self {
            Self::Immediate => Nanos(-1),
            Self::After(deadline) => deadline,
            Self::Never => Nanos::ZERO,
        }
    }

    /// The time of the deadline, if it is set at `now`.
    pub const fn from(self, now: Timestamp) -> Option<Timestamp> {
        match self {
            Self::Immediate => Some(now),
            Self::After(deadline) => Some(now.plus(deadline)),
            Self::Never => None,
        }
    }
}

/// The latest drain of a node, running or ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainRecord {
    pub started_at: Timestamp,
    /// Time at which `status` last changed.
    pub updated_at: Timestamp,
    pub status: DrainStatus,
    /// Free texts of the user who started or cancelled it.
    pub meta: BTreeMap<String, String>,
}

impl DrainRecord {
    const BY_AUTOSCALER: (&str, &str) = ("drained_by", "orch-autoscaler");

    /// The `meta` of a drain by which the autoscaler shrinks a pool.
    pub fn autoscaler_meta() -> BTreeMap<String, String> {
        let (key, value) = Self::BY_AUTOSCALER;
        BTreeMap::from([(key.to_owned(), value.to_owned())])
    }

    /// Whether the autoscaler has begun it, and it was not cancelled.
    pub fn shrinks_pool(&self) -> bool {
        let (key, value) = Self::BY_AUTOSCALER;
        self.status != DrainStatus::Canceled && self.meta.get(key).is_some_and(|by| by == value)
    }
}

/// Status of a drain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrainStatus {
    /// Allocations are being moved.
    Draining,
    /// No allocation is left that had to move.
    Complete,
    /// A user ended it early.
    Canceled,
}

impl DrainStatus {
    /// The name in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Draining => "draining",
            Self::Complete => "complete",
            Self::Canceled => "canceled",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_are_read_and_written_as_in_the_api() {
        for (nanos, deadline) in [
            (-1, DrainDeadline::Immediate),
            (0, DrainDeadline::Never),
            (3_600_000_000_000, DrainDeadline::After(Nanos::from_secs(3600))),
        ] {
            assert_eq!(DrainDeadline::from_nanos(Nanos(nanos)), deadline);
            assert_eq!(deadline.to_nanos(), Nanos(nanos));
        }
    }

    #[test]
    fn a_deadline_counts_from_the_request() {
        assert_eq!(DrainDeadline::Immediate.from(Timestamp(5)), Some(Timestamp(5)));
        assert_eq!(DrainDeadline::After(Nanos(7)).from(Timestamp(5)), Some(Timestamp(12)));
        assert_eq!(DrainDeadline::Never.from(Timestamp(5)), None);
    }
}
