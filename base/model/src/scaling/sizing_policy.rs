//! The policy in a task's `scaling "cpu"` or `scaling "mem"` block.

use std::fmt;

use super::READING_INTERVAL;
use super::block::{Block, PolicyError};
use super::parse::MAX_CHECKS;
use crate::job::ScalingPolicy;
use crate::sizing::{Histogram, RETENTION, Resource};
use crate::time::Nanos;

const DEFAULT_PERCENTILE: f64 = 99.0;

/// How a reservation follows from a task's usage.
#[derive(Debug, Clone, PartialEq)]
pub struct SizingPolicy {
    pub min: u32,
    pub max: u32,
    pub evaluation_interval: Nanos,
    /// How long a task is measured before the first recommendation.
    pub evaluate_after: Nanos,
    /// Time for which a recommendation is not lowered.
    pub cooldown: Nanos,
    /// One for each check, and never empty. The highest result counts.
    pub statistics: Vec<Statistic>,
    pub warnings: Vec<String>,
}

/// The figure that a strategy takes from a histogram.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Statistic {
    Mean,
    Percentile(f64),
    Max,
}

impl Statistic {
    pub fn of(self, histogram: &Histogram) -> f64 {
        match self {
            Self::Mean => histogram.mean(),
            Self::Percentile(percent) => histogram.percentile(percent).into(),
            Self::Max => histogram.max().into(),
        }
    }
}

impl fmt::Display for Statistic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Mean => f.write_str("mean"),
            Self::Percentile(percent) => write!(f, "p{percent}"),
            Self::Max => f.write_str("max"),
        }
    }
}

impl SizingPolicy {
    /// The policy of an empty block.
    pub fn default_for(resource: Resource) -> Self {
        // Too little CPU slows a task down, but too little memory kills it.
        let statistic = match resource {
            Resource::Cpu => Statistic::Percentile(DEFAULT_PERCENTILE),
            Resource::Memory => Statistic::Max,
        };
        Self {
            min: 10,
            max: u32::MAX,
            evaluation_interval: Nanos::from_secs(60),
            evaluate_after: Nanos::from_secs(300),
            cooldown: Nanos::ZERO,
            statistics: vec![statistic],
            warnings: Vec::new(),
        }
    }

    pub fn parse(scaling: &ScalingPolicy, resource: Resource) -> Result<Self, PolicyError> {
        let mut block = Block::root(&scaling.policy);
        let default = Self::default_for(resource);
        let mut statistics = Vec::new();
        let mut warnings = Vec::new();
        for (_, check) in block.labelled("check", MAX_CHECKS)? {
            statistics.push(statistic(check, &mut warnings)?);
        }
        // Nomad's clients send 0 for a bound that the file leaves out.
        let bound =
            |bound: Option<i64>| bound.filter(|value| *value > 0).map(|value| u32::try_from(value).unwrap_or(u32::MAX));
        let max = bound(scaling.max).unwrap_or(default.max);
        let interval = block.duration("evaluation_interval")?.unwrap_or(default.evaluation_interval);
        let mut policy = Self {
            min: bound(scaling.min).unwrap_or(default.min).min(max),
            max,
            evaluation_interval: interval.max(READING_INTERVAL),
            evaluate_after: block.duration("evaluate_after")?.unwrap_or(default.evaluate_after),
            cooldown: block.duration("cooldown")?.unwrap_or(default.cooldown),
            statistics: if statistics.is_empty() { default.statistics } else { statistics },
            warnings,
        };
        if policy.evaluate_after > RETENTION {
            return Err(block.error("evaluate_after", &format!("must not exceed {RETENTION}")));
        }
        block.finish(&mut policy.warnings);
        Ok(policy)
    }
}

fn statistic(mut check: Block<'_>, warnings: &mut Vec<String>) -> Result<Statistic, PolicyError> {
    let Some((kind, mut strategy)) = check.labelled("strategy", 1)?.pop() else {
        return Err(check.error("", "needs a strategy, such as strategy \"app-sizing-max\" {}"));
    };
    let statistic = match kind.as_str() {
        "app-sizing-avg" => Statistic::Mean,
        "app-sizing-max" => Statistic::Max,
        "app-sizing-percentile" => {
            let percent = strategy.parsed("percentile", "a number above 0 and up to 100", |text| {
                text.parse().ok().filter(|percent: &f64| *percent > 0.0 && *percent <= 100.0)
            })?;
            Statistic::Percentile(percent.unwrap_or(DEFAULT_PERCENTILE))
        }
        _ => return Err(strategy.foreign("", "is none of app-sizing-percentile, app-sizing-max and app-sizing-avg")),
    };
    strategy.finish(warnings);
    for key in ["source", "query", "query_window"] {
        if check.text(key)?.is_some() {
            warnings.push(check.error(key, "has no effect: the nodes measure the task themselves").message);
        }
    }
    check.finish(warnings);
    Ok(statistic)
}
