//! Queries for what nodes measure, such as `avg_cpu`.

use std::fmt;

/// A metric of a group, and how the values of its instances are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Query {
    Usage(Operation, UsageMetric),
    /// The total of all proxies, divided by the ready instances if `per_instance` is set.
    Traffic {
        metric: TrafficMetric,
        per_instance: bool,
    },
    /// The 95th percentile of the time until a response begins, in milliseconds.
    Latency,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    Average,
    Sum,
    Min,
    Max,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UsageMetric {
    /// Percent of a core.
    Cpu,
    /// Percent of the tasks' `cpu`.
    CpuAllocated,
    /// Bytes.
    Memory,
    /// Percent of the tasks' `memory`.
    MemoryAllocated,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TrafficMetric {
    /// Per second.
    Requests,
    /// Open requests, including held ones.
    Concurrency,
    /// Requests that wait for an instance.
    Held,
    /// Per second.
    Errors,
}

const OPERATIONS: [(&str, Operation); 4] =
    [("avg", Operation::Average), ("sum", Operation::Sum), ("min", Operation::Min), ("max", Operation::Max)];

const USAGE: [(&str, UsageMetric); 4] = [
    ("cpu", UsageMetric::Cpu),
    ("cpu-allocated", UsageMetric::CpuAllocated),
    ("memory", UsageMetric::Memory),
    ("memory-allocated", UsageMetric::MemoryAllocated),
];

const TRAFFIC: [(&str, TrafficMetric); 4] = [
    ("requests", TrafficMetric::Requests),
    ("concurrency", TrafficMetric::Concurrency),
    ("held", TrafficMetric::Held),
    ("errors", TrafficMetric::Errors),
];

const LATENCY: &str = "latency-p95";

fn named<T: Copy>(table: &[(&str, T)], name: &str) -> Option<T> {
    table.iter().find(|(known, _)| *known == name).map(|(_, value)| *value)
}

fn name_of<T: PartialEq>(table: &[(&'static str, T)], value: &T) -> &'static str {
    table.iter().find(|(_, known)| known == value).map_or("", |(name, _)| name)
}

impl Query {
    pub fn parse(text: &str) -> Option<Self> {
        if text == LATENCY {
            return Some(Self::Latency);
        }
        let (operation, metric) = text.split_once('_')?;
        let operation = named(&OPERATIONS, operation)?;
        if let Some(metric) = named(&USAGE, metric) {
            return Some(Self::Usage(operation, metric));
        }
        let per_instance = match operation {
            Operation::Average => true,
            Operation::Sum => false,
            // Proxies count by service, not by instance.
            Operation::Min | Operation::Max => return None,
        };
        Some(Self::Traffic { metric: named(&TRAFFIC, metric)?, per_instance })
    }

    /// Whether proxies measure it.
    pub const fn is_traffic(self) -> bool {
        match self {
            Self::Traffic { .. } | Self::Latency => true,
            Self::Usage(..) => false,
        }
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage(operation, metric) => {
                write!(f, "{}_{}", name_of(&OPERATIONS, operation), name_of(&USAGE, metric))
            }
            Self::Traffic { metric, per_instance } => {
                write!(f, "{}_{}", if *per_instance { "avg" } else { "sum" }, name_of(&TRAFFIC, metric))
            }
            Self::Latency => f.write_str(LATENCY),
        }
    }
}
