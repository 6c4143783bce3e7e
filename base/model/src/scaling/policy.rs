//! The `policy` block of a group's `scaling`, in the dialect of nomad-autoscaler.

use super::query::Query;
use crate::job::Schedule;
use crate::time::{Nanos, Timestamp};

/// How far back the autoscaler keeps readings.
pub const HISTORY: Nanos = Nanos::from_secs(600);

/// A valid policy with at least one check.
#[derive(Debug)]
pub struct Policy {
    pub min: u32,
    pub max: u32,
    pub evaluation_interval: Nanos,
    /// Pause after a change. Without a cooldown, the autoscaler sets the pace.
    pub cooldown: Option<Nanos>,
    /// Pause after an increase; `cooldown` unless it is written.
    pub cooldown_on_scale_up: Option<Nanos>,
    pub schedule: Option<ActivePeriods>,
    /// Whether changes are only recorded as events.
    pub is_dry_run: bool,
    /// Time without requests after which the count becomes 0. Set if and only if the group scales to zero and back.
    pub idle_after: Option<Nanos>,
    pub checks: Vec<Check>,
    /// Advice for the submitter.
    pub warnings: Vec<String>,
}

impl Policy {
    /// Whether a check reads the traffic of the group's services.
    pub fn reads_traffic(&self) -> bool {
        self.checks.iter().filter_map(Check::query).any(Query::is_traffic)
    }

    /// Whether a check reads the CPU or memory of the group's allocations.
    pub fn reads_usage(&self) -> bool {
        self.checks.iter().filter_map(Check::query).any(|query| !query.is_traffic())
    }
}

/// One source of readings, and the count that follows from them.
#[derive(Debug)]
pub struct Check {
    pub name: String,
    /// Label of related checks; empty for none.
    pub group: String,
    pub source: Source,
    /// Length of the queried period; `None` for an instant query.
    pub window: Option<Nanos>,
    /// How long ago the queried period ends.
    pub offset: Nanos,
    pub strategy: Strategy,
    /// Whether an error of this check ends the evaluation.
    pub fails_on_error: bool,
    pub schedule: Option<ActivePeriods>,
}

impl Check {
    /// The query, if nodes measure it.
    pub const fn query(&self) -> Option<Query> {
        match self.source {
            Source::Latest(query) | Source::Series(query) => Some(query),
            Source::None | Source::External { .. } => None,
        }
    }
}

/// Where the readings of a check come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// The strategy needs no readings.
    None,
    /// `nomad-apm`: the newest reading.
    Latest(Query),
    /// `orch`: the readings of a window.
    Series(Query),
    /// An `apm` block in the configuration of the servers.
    External { name: String, query: String },
}

/// How readings become a count.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Strategy {
    /// Keeps the newest reading near `target`. `tolerance` is a fraction of `target`.
    TargetValue {
        target: f64,
        tolerance: Option<f64>,
        limits: StepLimits,
    },
    /// Acts if `trigger` readings are at least `lower` and below `upper`.
    Threshold {
        lower: f64,
        upper: f64,
        action: ThresholdAction,
        trigger: usize,
    },
    /// The newest reading is the count.
    PassThrough(StepLimits),
    FixedValue(u32),
}

/// The most instances that one change adds or removes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StepLimits {
    pub up: Option<u32>,
    pub down: Option<u32>,
}

/// What a threshold does to the count.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum ThresholdAction {
    Delta(f64),
    Percentage(f64),
    Value(u32),
}

/// The times at which a policy or check applies.
#[derive(Debug)]
pub struct ActivePeriods {
    pub(super) start: Schedule,
    pub(super) end: PeriodEnd,
}

#[derive(Debug)]
pub(super) enum PeriodEnd {
    At(Schedule),
    After(Nanos),
}

impl ActivePeriods {
    /// A period includes its start, but not its end.
    pub fn include(&self, now: Timestamp) -> bool {
        match &self.end {
            PeriodEnd::After(length) => self.start.next_after(now.plus(Nanos(-length.0))).is_some_and(|at| at <= now),
            PeriodEnd::At(end) => {
                end.next_after(now).is_some_and(|end| self.start.next_after(now).is_none_or(|start| end <= start))
            }
        }
    }
}
